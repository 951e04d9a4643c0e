//! TCP dialer for names with several addresses ("Happy Eyeballs", RFC 8305).

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;

/// Head start of one address before the next one is tried as well. Go waits as long before it tries
/// the other address family.
const ATTEMPT_DELAY: Duration = Duration::from_millis(300);

/// Connects to the first address of `host` that accepts, from the local address `from` if one is
/// given. Attempts overlap, so that a silent address cannot use up the caller's timeout.
///
/// If all fail, the error is a refusal if there was one, because only that shows that the host was
/// reached.
pub async fn connect(host: &str, port: u16, from: Option<IpAddr>) -> io::Result<TcpStream> {
    let mut addresses = crate::addresses(host, port).await?;
    addresses.retain(|to| from.is_none_or(|from| from.is_ipv4() == to.is_ipv4()));
    first_success(alternate_families(addresses), |to| attempt(from, to)).await
}

async fn attempt(from: Option<IpAddr>, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = if to.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    if let Some(from) = from {
        socket.bind(SocketAddr::new(from, 0))?;
    }
    socket.connect(to).await
}

/// Interleaves IPv4 and IPv6, because a routing fault usually affects a whole family.
fn alternate_families(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let mut counts = [0_usize; 2];
    let rank = |address: SocketAddr| {
        let count = &mut counts[usize::from(address.is_ipv6())];
        *count += 1;
        (*count, address)
    };
    let mut ranked: Vec<_> = addresses.into_iter().map(rank).collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, address)| address).collect()
}

/// Starts each attempt when an earlier one fails, or after [`ATTEMPT_DELAY`].
async fn first_success<A, T, F>(targets: Vec<A>, attempt: impl Fn(A) -> F) -> io::Result<T>
where
    T: Send + 'static,
    F: Future<Output = io::Result<T>> + Send + 'static,
{
    let mut targets = targets.into_iter();
    // Dropping the set aborts the remaining attempts.
    let mut running = JoinSet::new();
    let mut failure = io::Error::new(io::ErrorKind::AddrNotAvailable, "no suitable address found");
    loop {
        if let Some(target) = targets.next() {
            running.spawn(threads::task(attempt(target)));
        }
        let finished = tokio::select! {
            finished = running.join_next() => finished,
            () = tokio::time::sleep(ATTEMPT_DELAY), if targets.len() > 0 => continue,
        };
        match finished.transpose()? {
            Some(Ok(connected)) => return Ok(connected),
            Some(Err(_)) if failure.kind() == io::ErrorKind::ConnectionRefused => {}
            Some(Err(error)) => failure = error,
            None => return Err(failure),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn dial(target: &'static str) -> io::Result<&'static str> {
        match target {
            "silent" => std::future::pending().await,
            "refuses" => Err(io::ErrorKind::ConnectionRefused.into()),
            "no route" => Err(io::ErrorKind::NetworkUnreachable.into()),
            "slow" => {
                tokio::time::sleep(2 * ATTEMPT_DELAY).await;
                Ok(target)
            }
            _ => Ok(target),
        }
    }

    #[tokio::test]
    async fn silent_address_does_not_hide_a_working_one() {
        let connected = first_success(vec!["silent", "refuses", "member"], dial).await;
        assert_eq!(connected.unwrap(), "member");
    }

    #[tokio::test]
    async fn slow_address_is_not_abandoned() {
        let connected = first_success(vec!["slow", "refuses"], dial).await;
        assert_eq!(connected.unwrap(), "slow");
    }

    #[tokio::test]
    async fn refusal_is_reported_in_preference_to_other_errors() {
        let failed = first_success(vec!["no route", "refuses", "no route"], dial).await;
        assert_eq!(failed.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
    }

    #[test]
    fn second_attempt_uses_the_other_family() {
        let found = [
            "[::1]:1",
            "[::1]:2",
            "[::1]:3",
            "127.0.0.1:4",
            "127.0.0.1:5",
        ];
        let ordered = alternate_families(found.iter().map(|it| it.parse().unwrap()).collect());
        let ports: Vec<u16> = ordered.iter().map(SocketAddr::port).collect();
        assert_eq!(ports, [1, 4, 2, 5, 3]);
    }
}
