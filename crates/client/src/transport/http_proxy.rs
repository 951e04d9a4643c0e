//! HTTP `CONNECT` proxy support, following Go's rules. `HTTPS_PROXY` names the proxy, with or
//! without TLS on the connection, and `NO_PROXY` lists the exceptions. The lowercase names also
//! work.

use std::net::IpAddr;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use go_compat::{Url, split_host_port};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::transport::dial::connect_tcp;

/// The port used if the proxy's URL has none.
const DEFAULT_PORT: &str = "443";
/// Maximum size of the proxy's response headers.
const MAX_HEADER_BYTES: u64 = 64 << 10;

/// An HTTP proxy that supports `CONNECT`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct HttpProxy {
    /// `host:port`.
    address: String,
    /// The value of the `Proxy-Authorization` header.
    authorization: Option<String>,
}

impl HttpProxy {
    /// Returns the proxy to use for `host:port`, if any.
    pub(crate) fn for_address(address: &str) -> Option<Self> {
        let proxy = Self::parse(&variable("HTTPS_PROXY")?)?;
        let exceptions = variable("NO_PROXY").unwrap_or_default();
        is_used(address, &exceptions).then_some(proxy)
    }

    /// Parses a proxy URL, whose scheme is optional and ignored. Returns `None` if it is invalid.
    fn parse(text: &str) -> Option<Self> {
        let url = Url::parse(text).ok();
        let url = url.filter(|url| !url.scheme.is_empty() && !url.host.is_empty());
        let url = url.or_else(|| Url::parse(&format!("http://{text}")).ok())?;
        let authorization = url.credentials().map(|(name, password)| {
            let encoded = BASE64_STANDARD.encode(format!("{name}:{password}"));
            format!("Basic {encoded}")
        });
        let address = match url.port() {
            "" => go_compat::join_host_port(url.hostname(), DEFAULT_PORT),
            _ => url.host,
        };
        Some(Self {
            address,
            authorization,
        })
    }

    /// Opens a tunnel to `address`. The proxy resolves the name.
    pub(crate) async fn connect(&self, address: &str) -> Result<BufReader<TcpStream>, String> {
        // Bytes after the response headers belong to the tunnel and stay in the buffer.
        let mut stream = BufReader::new(connect_tcp(&self.address).await?);
        let failed = |error| {
            let error = go_compat::os_error(&error);
            format!("failed to do connect handshake: {error}")
        };
        let mut request = format!(
            "CONNECT {address} HTTP/1.1\r\nHost: {address}\r\nUser-Agent: {}\r\n",
            crate::USER_AGENT
        );
        if let Some(authorization) = &self.authorization {
            request.extend(["Proxy-Authorization: ", authorization, "\r\n"]);
        }
        request += "\r\n";
        stream.write_all(request.as_bytes()).await.map_err(failed)?;
        let head = read_head(&mut stream).await.map_err(failed)?;
        match head.split_ascii_whitespace().nth(1) {
            Some("200") => Ok(stream),
            _ => Err(format!(
                "failed to do connect handshake, response: {}",
                go_compat::quote(&head)
            )),
        }
    }
}

/// Reads the response headers up to the empty line.
async fn read_head(stream: &mut BufReader<TcpStream>) -> std::io::Result<String> {
    let mut stream = stream.take(MAX_HEADER_BYTES);
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") && !head.ends_with(b"\n\n") {
        if stream.read_until(b'\n', &mut head).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(String::from_utf8_lossy(&head).into_owned())
}

fn variable(name: &str) -> Option<String> {
    [name.to_owned(), name.to_lowercase()]
        .into_iter()
        .filter_map(|name| std::env::var(name).ok())
        .find(|value| !value.is_empty())
}

/// Whether `host:port` is reached through the proxy. Loopback addresses never are.
fn is_used(address: &str, exceptions: &str) -> bool {
    let Some((host, port)) = split_host_port(address) else {
        return false;
    };
    let host = host.to_ascii_lowercase();
    let ip = host.parse().ok().map(|ip: IpAddr| ip.to_canonical());
    if host.is_empty() || host == "localhost" || ip.is_some_and(|ip| ip.is_loopback()) {
        return false;
    }
    let exceptions = exceptions.to_lowercase();
    !exceptions
        .split(',')
        .any(|exception| covers(exception.trim(), &host, port, ip))
}

/// Whether a `NO_PROXY` item matches a destination. An item is `*`, a CIDR network, or an address
/// or domain with an optional port. A domain also matches its subdomains; with a leading dot it
/// matches only those.
fn covers(exception: &str, host: &str, port: &str, ip: Option<IpAddr>) -> bool {
    if exception == "*" {
        return true;
    }
    if let Some((network, length)) = exception.split_once('/')
        && let (Ok(network), Ok(length)) = (network.parse(), length.parse())
    {
        return ip.is_some_and(|ip| is_within(ip, network, length));
    }
    let (name, only_port) = split_host_port(exception).unwrap_or((exception, ""));
    if name.is_empty() || !(only_port.is_empty() || only_port == port) {
        return false;
    }
    if let Ok(address) = name.parse::<IpAddr>() {
        return ip == Some(address.to_canonical());
    }
    let name = name
        .strip_prefix('*')
        .filter(|rest| rest.starts_with('.'))
        .unwrap_or(name);
    match name.strip_prefix('.') {
        Some(_) => host.ends_with(name),
        None => host
            .strip_suffix(name)
            .is_some_and(|before| before.is_empty() || before.ends_with('.')),
    }
}

/// Whether the first `length` bits of both addresses are equal.
fn is_within(ip: IpAddr, network: IpAddr, length: u32) -> bool {
    let (difference, bits) = match (ip, network) {
        (IpAddr::V4(ip), IpAddr::V4(network)) => {
            (u128::from(ip.to_bits() ^ network.to_bits()), u32::BITS)
        }
        (IpAddr::V6(ip), IpAddr::V6(network)) => (ip.to_bits() ^ network.to_bits(), u128::BITS),
        _ => return false,
    };
    length <= bits && difference.checked_shr(bits - length).unwrap_or(0) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_follows_go_rules() {
        for (exceptions, address, expected) in [
            ("", "etcd.example:2379", true),
            ("", "localhost:2379", false),
            ("", "LOCALHOST:2379", false),
            ("", "127.0.0.9:2379", false),
            ("", "[::1]:2379", false),
            ("", "[::ffff:127.0.0.1]:2379", false),
            ("", ":2379", false),
            ("", "no-port", false),
            ("*", "10.0.0.1:2379", false),
            ("a, ETCD.example ,b", "etcd.Example:2379", false),
            ("example", "etcd.example:2379", false),
            ("example", "anotherexample:2379", true),
            (".example", "etcd.example:2379", false),
            (".example", "example:2379", true),
            ("*.example", "etcd.example:2379", false),
            ("*.example", "example:2379", true),
            ("example:2379", "etcd.example:2379", false),
            ("example:2380", "etcd.example:2379", true),
            ("10.0.0.1", "10.0.0.1:2379", false),
            ("10.0.0.1", "10.0.0.11:2379", true),
            ("0.1", "10.0.0.1:2379", false),
            ("10.0.0.1:2380", "10.0.0.1:2379", true),
            ("10.0.0.0/8", "10.9.8.7:2379", false),
            ("10.0.0.0/8", "11.9.8.7:2379", true),
            ("0.0.0.0/0", "11.9.8.7:2379", false),
            ("0.0.0.0/0", "[2001:db8::1]:2379", true),
            ("2001:db8::/32", "[2001:db8::1]:2379", false),
            ("2001:db8::1", "[2001:db8::1]:2379", false),
            ("[2001:db8::1]:2379", "[2001:db8::1]:2379", false),
            ("10.0.0.0/99", "10.0.0.1:2379", true),
            (",", "etcd.example:2379", true),
        ] {
            assert_eq!(
                is_used(address, exceptions),
                expected,
                "{exceptions:?} {address}"
            );
        }
    }

    #[test]
    fn a_proxy_needs_neither_scheme_nor_port() {
        let proxy = |address: &str, authorization: Option<&str>| {
            Some(HttpProxy {
                address: address.to_owned(),
                authorization: authorization.map(str::to_owned),
            })
        };
        for (text, expected) in [
            (
                "http://proxy.example:3128",
                proxy("proxy.example:3128", None),
            ),
            ("proxy.example:3128", proxy("proxy.example:3128", None)),
            ("10.0.0.1:3128", proxy("10.0.0.1:3128", None)),
            ("https://proxy.example/", proxy("proxy.example:443", None)),
            ("http://[2001:db8::1]", proxy("[2001:db8::1]:443", None)),
            ("http://u:p%40@h:1", proxy("h:1", Some("Basic dTpwQA=="))),
            ("http://u@h:1", proxy("h:1", Some("Basic dTo="))),
            ("%zz", None),
        ] {
            assert_eq!(HttpProxy::parse(text), expected, "{text}");
        }
    }
}
