//! Forward and reverse lookups, one per name at a time.
//!
//! The system resolver blocks and cannot be canceled. While DNS is silent, callers time out and
//! retry much faster than it returns, so they share the lookup that is in flight.

use std::collections::HashMap;
use std::hash::Hash;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

use hickory_resolver::Hosts;
use hickory_resolver::proto::op::Query;
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use primitives::Mutex;
use tokio::sync::watch;

use crate::records::{Dns, pointer};

/// Maximum number of concurrent lookups of one kind, each of which has a thread. More fail at once.
const MAX_LOOKUPS: usize = 256;
/// Maximum wait for a reverse lookup. A forward lookup must still fit into the 10 s of a TLS
/// handshake.
const REVERSE_TIMEOUT: Duration = Duration::from_secs(7);

/// Returns the addresses of a host name or IP literal, with `port`.
pub async fn addresses(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = host.parse() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    let look_up = |host: &String| all_addresses(host).map_err(|error| error.to_string());
    let found = threads::local::<InFlight<_, _>>().join(host.to_owned(), look_up)?;
    let mut found = outcome(found).await?.map_err(io::Error::other)?;
    for address in &mut found {
        address.set_port(port);
    }
    Ok(found)
}

/// Returns the addresses of a host name or IP literal, with port 0. Blocks.
///
/// Go finds a name with a final dot in the hosts file, whereas the system resolver does not.
pub(crate) fn all_addresses(host: &str) -> io::Result<Vec<SocketAddr>> {
    if host.ends_with('.')
        && let Ok(name) = host.parse::<Name>()
    {
        let records = in_hosts_file(&name, &[RecordType::A, RecordType::AAAA]);
        let listed: Vec<IpAddr> = records.iter().filter_map(RData::ip_addr).collect();
        if !listed.is_empty() {
            return Ok(listed.into_iter().map(|ip| (ip, 0).into()).collect());
        }
    }
    (host, 0).to_socket_addrs().map(Vec::from_iter)
}

/// Returns the records of these kinds that the hosts file has for a name. Blocks.
fn in_hosts_file(name: &Name, kinds: &[RecordType]) -> Vec<RData> {
    let file = std::fs::read("/etc/hosts").unwrap_or_default();
    let mut hosts = Hosts::default();
    // Only invalid UTF-8 fails, and a comment in another encoding must not hide the entries.
    let _ = hosts.read_hosts_conf(String::from_utf8_lossy(&file).as_bytes());
    let look_up = |kind: &RecordType| hosts.lookup_static_host(&Query::query(name.clone(), *kind));
    let found = kinds.iter().filter_map(look_up);
    let records = found.flat_map(|lookup| lookup.answers().to_vec());
    records.map(|record| record.data).collect()
}

/// Returns all names of an address. As in Go, these are its names in the hosts file, or else its
/// PTR records.
pub async fn names(address: IpAddr) -> io::Result<Vec<String>> {
    let found = threads::local::<InFlight<_, _>>().join(address, |address| all_names(*address))?;
    tokio::time::timeout(REVERSE_TIMEOUT, outcome(found)).await?
}

fn all_names(address: IpAddr) -> Vec<String> {
    let listed = in_hosts_file(&address.into(), &[RecordType::PTR]);
    let mut names: Vec<String> = listed.iter().filter_map(pointer).collect();
    if names.is_empty()
        && let Ok(runtime) = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
    {
        match runtime.block_on(Dns::system().pointers(address)) {
            Some(found) if found.is_empty() => {}
            // After a failure, the system would only wait for the same servers again.
            found => return found.unwrap_or_default(),
        }
    }
    // The system may have other sources. Without a name, it returns the address itself.
    let name = dns_lookup::lookup_addr(&address).ok();
    names.extend(name.filter(|name| name.parse::<IpAddr>().is_err()));
    names
}

/// The result of a lookup; `None` while it runs.
type Pending<T> = watch::Receiver<Option<T>>;

async fn outcome<T: Clone>(mut pending: Pending<T>) -> io::Result<T> {
    let result = pending.wait_for(Option::is_some).await.ok();
    let result = result.and_then(|result| result.clone());
    result.ok_or_else(|| io::Error::other("the lookup was aborted"))
}

/// The lookups in flight, by their key.
struct InFlight<K, T>(Mutex<HashMap<K, Pending<T>>>);

impl<K, T> Default for InFlight<K, T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Clone + Eq + Hash + Send + 'static, T: Send + Sync + 'static> InFlight<K, T> {
    /// Joins the lookup of `key`, and starts it if there is none.
    fn join(
        self: Arc<Self>,
        key: K,
        look_up: impl FnOnce(&K) -> T + Send + 'static,
    ) -> io::Result<Pending<T>> {
        let mut lookups = self.0.lock();
        if let Some(pending) = lookups.get(&key) {
            return Ok(pending.clone());
        }
        if lookups.len() >= MAX_LOOKUPS {
            return Err(io::Error::other("too many concurrent lookups"));
        }
        let (sender, pending) = watch::channel(None);
        let this = Arc::clone(&self);
        let own_key = key.clone();
        // The thread is in no group, so that a stopping server does not wait for DNS.
        let thread = std::thread::Builder::new().name("lookup".to_owned());
        thread.spawn(move || {
            let result = look_up(&own_key);
            this.0.lock().remove(&own_key);
            sender.send_replace(Some(result));
        })?;
        lookups.insert(key, pending.clone());
        Ok(pending)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn callers_share_a_lookup_until_it_returns() {
        let in_flight = Arc::<InFlight<&str, u32>>::default();
        let join = |key, result| Arc::clone(&in_flight).join(key, move |_| result).unwrap();
        let (respond, response) = std::sync::mpsc::channel();
        // The first caller times out.
        drop(Arc::clone(&in_flight).join("a", move |_| response.recv().unwrap()));
        let second = join("a", 2);
        assert_eq!(outcome(join("b", 3)).await.unwrap(), 3);
        respond.send(1).unwrap();
        assert_eq!(outcome(second).await.unwrap(), 1);
        assert_eq!(outcome(join("a", 4)).await.unwrap(), 4);
    }
}
