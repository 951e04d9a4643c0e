//! Host name lookups, one per name at a time.
//!
//! The system resolver blocks and cannot be canceled. While DNS is silent, connection attempts time
//! out and are retried before it returns, so they share the lookup that is in flight.

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs as _};

use primitives::{Mutex, MutexGuard};
use tokio::sync::watch;

/// The result of a lookup; `None` while it runs.
type Pending = watch::Receiver<Option<Vec<SocketAddr>>>;

fn in_flight() -> MutexGuard<'static, BTreeMap<String, Pending>> {
    static IN_FLIGHT: Mutex<BTreeMap<String, Pending>> = Mutex::new(BTreeMap::new());
    IN_FLIGHT.lock()
}

/// Returns the addresses of a host name or IP literal, with `port`; none if the lookup fails.
pub(crate) async fn addresses(host: &str, port: u16) -> Vec<SocketAddr> {
    if let Ok(address) = host.parse() {
        return vec![SocketAddr::new(address, port)];
    }
    let mut found = outcome(join(host, look_up)).await;
    for address in &mut found {
        address.set_port(port);
    }
    found
}

/// Resolves a name, and blocks. Go finds a name with a final dot in the hosts file, whereas the
/// system resolver does not.
fn look_up(host: &str) -> Vec<SocketAddr> {
    let listed = host.strip_suffix('.').map(in_hosts_file);
    let listed = listed.filter(|found| !found.is_empty());
    listed.unwrap_or_else(|| (host, 0).to_socket_addrs().into_iter().flatten().collect())
}

fn in_hosts_file(name: &str) -> Vec<SocketAddr> {
    let address = |line: &str| {
        let mut words = line.split('#').next()?.split_whitespace();
        let address = SocketAddr::new(words.next()?.parse().ok()?, 0);
        let is_listed = words.any(|word| word.trim_end_matches('.').eq_ignore_ascii_case(name));
        is_listed.then_some(address)
    };
    let file = std::fs::read("/etc/hosts").unwrap_or_default();
    let text = String::from_utf8_lossy(&file);
    text.lines().filter_map(address).collect()
}

async fn outcome(mut pending: Pending) -> Vec<SocketAddr> {
    let result = pending.wait_for(Option::is_some).await.ok();
    result.and_then(|found| found.clone()).unwrap_or_default()
}

/// Joins the lookup of `host`, and starts it if there is none.
fn join(host: &str, look_up: impl FnOnce(&str) -> Vec<SocketAddr> + Send + 'static) -> Pending {
    let mut lookups = in_flight();
    if let Some(pending) = lookups.get(host) {
        return pending.clone();
    }
    let (sender, pending) = watch::channel(None);
    let name = host.to_owned();
    // A runtime that shuts down would wait for a blocking task.
    let thread = std::thread::Builder::new().name("lookup".to_owned());
    let spawned = thread.spawn(move || {
        let found = look_up(&name);
        in_flight().remove(&name);
        sender.send_replace(Some(found));
    });
    if spawned.is_ok() {
        lookups.insert(host.to_owned(), pending.clone());
    }
    pending
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connection_attempts_share_a_lookup_until_it_returns() {
        let found = |last| vec![SocketAddr::from(([127, 0, 0, last], 0))];
        let (respond, response) = std::sync::mpsc::channel();
        // The first attempt times out.
        drop(join("a.test", move |_| response.recv().unwrap()));
        let second = join("a.test", move |_| found(2));
        assert_eq!(outcome(join("b.test", move |_| found(3))).await, found(3));
        respond.send(found(1)).unwrap();
        assert_eq!(outcome(second).await, found(1));
        assert_eq!(outcome(join("a.test", move |_| found(4))).await, found(4));
    }
}
