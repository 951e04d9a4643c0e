//! Forward and reverse DNS lookups.

use std::future::Future;
use std::net::IpAddr;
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

/// The system resolver, using `getnameinfo` and `getaddrinfo`.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemResolver;

impl Resolver for SystemResolver {
    fn names(&self, address: IpAddr) -> LookupFuture<Vec<String>> {
        Box::pin(async move {
            // The call blocks.
            let name = tokio::task::spawn_blocking(move || dns_lookup::lookup_addr(&address))
                .await
                .map_err(|error| error.to_string())?
                .map_err(|_| format!("lookup {address}: no such host"))?;
            // If the address has no name, `getnameinfo` returns the address itself.
            if name.parse::<IpAddr>().is_ok() {
                return Err(format!("lookup {address}: no such host"));
            }
            Ok(vec![name])
        })
    }

    fn addresses(&self, name: String) -> LookupFuture<Vec<IpAddr>> {
        Box::pin(async move {
            let found = tokio::net::lookup_host((name.as_str(), 0))
                .await
                .map_err(|_| format!("lookup {name}: no such host"))?;
            Ok(found.map(|address| address.ip()).collect())
        })
    }
}
