//! Binding of listen addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::path::Path;

use go_compat::{Url, os_error, parse_host_port};
use rustix::io::Errno;

use super::{Listener, UnixSocket};

/// Returns the listen address of a URL: `host:port` or a socket file. In etcd, the URL's path is
/// part of the file name for client URLs (`with_path`), but not for others.
pub fn address(url: &Url, with_path: bool) -> String {
    if url.is_unix() && with_path {
        format!("{}{}", url.host, url.path)
    } else {
        url.host.clone()
    }
}

/// Like [`bind`], followed by [`Listener::listen`].
pub fn listen(url: &Url, address: &str, reuse_port: bool) -> Result<Listener, String> {
    let listener = bind(url, address, reuse_port)?;
    listener.listen()?;
    Ok(listener)
}

/// Binds `address`, the listen address of `url`. The socket refuses connections until it listens.
/// Errors use Go's wording, which operators search for. `reuse_port` lets other processes bind the
/// same port.
pub fn bind(url: &Url, address: &str, reuse_port: bool) -> Result<Listener, String> {
    if url.is_unix() {
        return UnixSocket::bind(Path::new(address))
            .map(Listener::Unix)
            .map_err(|e| format!("listen unix {address}: bind: {}", os_error(&e)));
    }
    tcp(address, reuse_port).map(Listener::Tcp)
}

fn tcp(host_port: &str, reuse_port: bool) -> Result<TcpListener, String> {
    let address = resolve(host_port)?;
    if !address.ip().is_unspecified() {
        return bind_tcp(address, reuse_port).map_err(|e| bind_error(&address, &e));
    }
    let port = address.port();
    // Go's message omits the host if none was given.
    let host = if host_port.starts_with(':') {
        ""
    } else {
        "0.0.0.0"
    };
    bind_dual_stack(port, reuse_port).map_err(|e| bind_error(&format_args!("{host}:{port}"), &e))
}

/// Resolves an address as Go's listener does: the first IPv4 address of a name, or all addresses if
/// there is no host.
fn resolve(host_port: &str) -> Result<SocketAddr, String> {
    let (host, port) = parse_host_port(host_port).map_err(|e| format!("listen tcp: {e}"))?;
    let host = if host.is_empty() { "0.0.0.0" } else { host };
    let addresses: Vec<SocketAddr> = (host, port)
        .to_socket_addrs()
        .map_err(|e| format!("listen tcp: lookup {host_port}: {}", os_error(&e)))?
        .collect();
    let mut address = *addresses
        .iter()
        .find(|a| a.is_ipv4())
        .or(addresses.first())
        .ok_or_else(|| format!("listen tcp: lookup {host_port}: no such host"))?;
    // Unmap `::ffff:10.0.0.1` to `10.0.0.1`. Other addresses keep their form, including the zone.
    if let IpAddr::V4(ip) = address.ip().to_canonical() {
        address.set_ip(ip.into());
    }
    Ok(address)
}

/// Binds all IPv4 and IPv6 addresses. Go treats `0.0.0.0` and `[::]` alike, and clients of
/// `localhost` may use either family.
fn bind_dual_stack(port: u16, reuse_port: bool) -> std::io::Result<TcpListener> {
    bind_tcp((Ipv6Addr::UNSPECIFIED, port).into(), reuse_port).or_else(|error| {
        match Errno::from_io_error(&error) {
            // This machine has no IPv6.
            Some(
                Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL | Errno::PROTONOSUPPORT | Errno::PERM,
            ) => bind_tcp((Ipv4Addr::UNSPECIFIED, port).into(), reuse_port),
            _ => Err(error),
        }
    })
}

pub(super) fn bind_error(address: &dyn std::fmt::Display, error: &std::io::Error) -> String {
    format!("listen tcp {address}: bind: {}", os_error(error))
}

fn bind_tcp(address: SocketAddr, reuse_port: bool) -> std::io::Result<TcpListener> {
    let domain = socket2::Domain::for_address(address);
    let socket = socket2::Socket::new(domain, socket2::Type::STREAM, None)?;
    if address.is_ipv6() {
        // Like Go, ignore the system's default.
        socket.set_only_v6(!address.ip().is_unspecified())?;
    }
    if reuse_port {
        socket.set_reuse_port(true)?;
    }
    // A socket that does not listen keeps others off its port only without SO_REUSEADDR. The option
    // is needed if connections of an earlier process linger. Go always sets it, so
    // `--socket-reuse-address` changes nothing.
    if socket.bind(&address.into()).is_err() {
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        socket.set_reuse_address(false)?;
    }
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(text: &str) -> Url {
        Url::parse(text).unwrap()
    }

    fn tcp(address: &str, reuse_port: bool) -> Result<TcpListener, String> {
        match listen(&Url::default(), address, reuse_port)? {
            Listener::Tcp(socket) => Ok(socket),
            Listener::Unix(_) => panic!("not a TCP socket"),
        }
    }

    #[test]
    fn bound_port_refuses_connections_and_other_servers_until_it_listens() {
        let listener = bind(&Url::default(), "127.0.0.1:0", false).unwrap();
        let address = listener.to_string();
        let error = std::net::TcpStream::connect(&address).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused);
        assert!(bind(&Url::default(), &address, false).is_err());
        listener.listen().unwrap();
        std::net::TcpStream::connect(&address).unwrap();
    }

    #[test]
    fn bound_unix_socket_refuses_connections_until_it_listens() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.sock");
        let listener = bind(&url("unix://ignored"), path.to_str().unwrap(), false).unwrap();
        let error = std::os::unix::net::UnixStream::connect(&path).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused);
        listener.listen().unwrap();
        std::os::unix::net::UnixStream::connect(&path).unwrap();
    }

    #[test]
    fn port_in_use_error_matches_go() {
        let first = tcp("127.0.0.1:0", false).unwrap();
        let address = first.local_addr().unwrap();
        let error = tcp(&address.to_string(), false).unwrap_err();
        assert_eq!(
            error,
            format!("listen tcp {address}: bind: address already in use")
        );
    }

    #[test]
    fn invalid_address_errors_match_go() {
        for (address, expected) in [
            ("bad", "address bad: missing port in address"),
            ("", "address : missing port in address"),
            ("::1", "address ::1: too many colons in address"),
            ("127.0.0.1:99999", "address 99999: invalid port"),
            ("127.0.0.1:-1", "address -1: invalid port"),
            ("127.0.0.1:abc", "lookup tcp/abc: unknown port"),
        ] {
            let error = tcp(address, false).unwrap_err();
            assert_eq!(error, format!("listen tcp: {expected}"));
        }
    }

    #[test]
    fn accepts_non_canonical_addresses() {
        for host in ["[::ffff:127.0.0.1]", "[::ffff:7f00:1]"] {
            let address = tcp(&format!("{host}:0"), false).unwrap().local_addr();
            assert_eq!(address.unwrap().ip(), Ipv4Addr::LOCALHOST);
        }
        if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok() {
            let address = tcp("[0:0:0:0:0:0:0:1]:0", false).unwrap().local_addr();
            assert_eq!(address.unwrap().ip(), Ipv6Addr::LOCALHOST);
        }
    }

    #[test]
    fn no_host_means_all_addresses() {
        let wildcard = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 23790));
        assert_eq!(resolve(":23790"), Ok(wildcard));
        // The form that `--metrics-addr` uses.
        let url = url("http://:23790");
        assert_eq!(resolve(&address(&url, false)), Ok(wildcard));
    }

    #[test]
    fn port_is_shared_only_if_both_set_reuse_port() {
        let first = tcp("127.0.0.1:0", true).unwrap();
        let address = first.local_addr().unwrap().to_string();
        assert!(tcp(&address, true).is_ok());
        assert!(tcp(&address, false).is_err());
    }

    #[test]
    fn wildcard_binds_ipv4_and_ipv6() {
        for host in ["0.0.0.0", "[::]"] {
            let listener = tcp(&format!("{host}:0"), false).unwrap();
            let address = listener.local_addr().unwrap();
            let port = address.port();
            assert!(std::net::TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok());
            if address.is_ipv6() && TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok() {
                assert!(std::net::TcpStream::connect((Ipv6Addr::LOCALHOST, port)).is_ok());
            }
            assert_eq!(
                tcp(&format!("{host}:{port}"), false).unwrap_err(),
                format!("listen tcp 0.0.0.0:{port}: bind: address already in use")
            );
        }
    }

    #[test]
    fn unix_socket_paths_match_etcd() {
        let client = url("unix://dir/a.sock");
        assert_eq!(address(&client, true), "dir/a.sock");
        assert_eq!(address(&client, false), "dir");
        assert_eq!(address(&url("http://h:1"), true), "h:1");
    }

    #[test]
    fn replaces_stale_socket_but_not_regular_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.sock");
        let name = path.to_str().unwrap();
        let url = url("unix://ignored");
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        assert!(path.exists());
        let listener = listen(&url, name, false).unwrap();
        assert!(std::os::unix::net::UnixStream::connect(&path).is_ok());
        drop(listener);
        assert!(!path.exists());
        std::fs::write(&path, "precious").unwrap();
        assert_eq!(
            listen(&url, name, false).unwrap_err(),
            format!("listen unix {name}: bind: address already in use")
        );
        assert_eq!(std::fs::read(&path).unwrap(), b"precious");
    }
}
