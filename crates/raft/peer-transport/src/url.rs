//! Peer URL parsing.

use std::fmt;
use std::path::{Path, PathBuf};

use go_compat::{Url, UrlError};

/// A peer URL that can be dialled: `http`, `https`, `unix` or `unixs`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PeerUrl {
    text: String,
    address: PeerAddress,
    tls: bool,
}

/// The address that a peer URL refers to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum PeerAddress {
    /// A host (without brackets) and a port.
    Tcp {
        /// Host name or IP address.
        host: String,
        /// Port.
        port: u16,
    },
    /// The path of a Unix domain socket.
    Unix(PathBuf),
}

impl PeerUrl {
    /// Parses a URL. It checks only what dialling needs, because URL lists are validated when they
    /// are configured.
    pub fn parse(text: &str) -> Result<Self, String> {
        let url = Url::parse(text).map_err(|error: UrlError| error.to_string())?;
        let tls = url.is_tls();
        let address = if url.is_unix() {
            // As in etcd, the authority is the socket's file name and the path is ignored.
            PeerAddress::Unix(PathBuf::from(&url.host))
        } else {
            let default = match url.scheme.as_str() {
                "http" => 80,
                "https" => 443,
                other => return Err(format!("unsupported protocol scheme \"{other}\"")),
            };
            let port = match url.port() {
                "" => default,
                port => port
                    .parse()
                    .map_err(|_| format!("invalid port \"{port}\" in {text}"))?,
            };
            let host = url.hostname().to_owned();
            PeerAddress::Tcp { host, port }
        };
        let empty = match &address {
            PeerAddress::Tcp { host, .. } => host.is_empty(),
            PeerAddress::Unix(path) => path.as_os_str().is_empty(),
        };
        if empty {
            return Err(format!("no host in {text}"));
        }
        let text = text.trim_end_matches('/').to_owned();
        Ok(Self { text, address, tls })
    }

    /// Returns the URL as configured, without a trailing slash.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns whether the scheme requires TLS.
    pub fn is_tls(&self) -> bool {
        self.tls
    }

    /// Returns the address to connect to.
    pub fn address(&self) -> &PeerAddress {
        &self.address
    }

    /// Returns the host name or IP address, which the peer's certificate must match.
    pub fn host(&self) -> &str {
        match &self.address {
            PeerAddress::Tcp { host, .. } => host,
            PeerAddress::Unix(path) => {
                let name = path.to_str().unwrap_or_default();
                go_compat::split_host_port(name).map_or(name, |(host, _)| host)
            }
        }
    }

    /// Returns the value of the `Host` header.
    pub(crate) fn authority(&self) -> String {
        match &self.address {
            PeerAddress::Tcp { host, port } => go_compat::join_host_port(host, &port.to_string()),
            PeerAddress::Unix(path) => path_as_host(path),
        }
    }
}

/// Returns a socket path as a host name, or `localhost` if it is not valid as one.
fn path_as_host(path: &Path) -> String {
    let text = path.to_string_lossy();
    let plain = text
        .bytes()
        .all(|b| b.is_ascii_alphanumeric() || b".-_:".contains(&b));
    if plain {
        text.into_owned()
    } else {
        "localhost".to_owned()
    }
}

impl fmt::Display for PeerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_urls_into_addresses() {
        let url = PeerUrl::parse("http://10.0.0.1:2380").unwrap();
        assert_eq!(
            url.address(),
            &PeerAddress::Tcp {
                host: "10.0.0.1".into(),
                port: 2380
            }
        );
        assert_eq!(
            (url.is_tls(), url.authority().as_str()),
            (false, "10.0.0.1:2380")
        );
        let url = PeerUrl::parse("https://[::1]:2380/").unwrap();
        assert_eq!(
            (url.is_tls(), url.host(), url.authority().as_str()),
            (true, "::1", "[::1]:2380")
        );
        assert_eq!(url.as_str(), "https://[::1]:2380");
        let url = PeerUrl::parse("unix://m1.sock:0/ignored").unwrap();
        assert_eq!(url.address(), &PeerAddress::Unix("m1.sock:0".into()));
        assert_eq!(url.host(), "m1.sock");
        for bad in [
            "",
            "h:1",
            "ftp://h:1",
            "http://:1",
            "http://h:99999",
            "unix://",
        ] {
            assert!(PeerUrl::parse(bad).is_err(), "{bad}");
        }
    }
}
