//! Forward and reverse DNS lookups.

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;

/// The future result of a lookup.
pub type LookupFuture<T> = Pin<Box<dyn Future<Output = Result<T, String>> + Send>>;

/// Resolves names, for checking a certificate against the remote address. Errors are messages for
/// the log.
pub trait Resolver: Send + Sync + 'static {
    /// Returns the names of an address (reverse lookup).
    fn names(&self, address: IpAddr) -> LookupFuture<Vec<String>>;
    /// Returns the addresses of a name (forward lookup).
    fn addresses(&self, name: String) -> LookupFuture<Vec<IpAddr>>;
}

/// The resolver of the system's hosts file and name servers.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemResolver;

impl Resolver for SystemResolver {
    fn names(&self, address: IpAddr) -> LookupFuture<Vec<String>> {
        Box::pin(async move {
            let found = resolve::names(address).await;
            found.map_err(|error| format!("lookup {address}: {error}"))
        })
    }

    fn addresses(&self, name: String) -> LookupFuture<Vec<IpAddr>> {
        Box::pin(async move {
            let found = resolve::addresses(&name, 0)
                .await
                .map_err(|_| format!("lookup {name}: no such host"))?;
            Ok(found.iter().map(SocketAddr::ip).collect())
        })
    }
}
