//! The collector's address, which is a gRPC target.

use std::net::Ipv6Addr;

use go_compat::{Url, join_host_port, split_host_port};
use http::uri::Authority;

/// gRPC's port for a target that has none.
const DEFAULT_PORT: &str = "443";

/// Where the collector listens.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// `host:port`.
    Tcp(String),
    /// A path, or a NUL and the name of an abstract socket.
    Unix(String),
}

impl Target {
    /// Parses a target as grpc-go does. Returns `None` if it leads nowhere.
    pub fn parse(text: &str) -> Option<Self> {
        let url = Url::parse(text).unwrap_or_default();
        let path = if url.path.is_empty() {
            url.opaque.clone()
        } else {
            url.decoded_path()
        };
        let name = path.strip_prefix('/').unwrap_or(&path);
        match url.scheme.as_str() {
            "passthrough" if name.starts_with("unix:") => Self::parse(name),
            "dns" | "passthrough" => Self::tcp(name),
            "unix" | "unix-abstract" if !url.host.is_empty() || path.is_empty() => None,
            "unix-abstract" => Some(Self::Unix(format!("\0{path}"))),
            "unix" if path.starts_with('@') => Some(Self::Unix(path.replacen('@', "\0", 1))),
            "unix" => Some(Self::Unix(path)),
            _ => Self::tcp(text),
        }
    }

    fn tcp(name: &str) -> Option<Self> {
        let address = match split_host_port(name) {
            _ if name.parse::<Ipv6Addr>().is_ok() => join_host_port(name, DEFAULT_PORT),
            Some((_, "")) => return None,
            Some(("", port)) => join_host_port("localhost", port),
            Some(_) => name.to_owned(),
            None if name.is_empty() => return None,
            None => format!("{name}:{DEFAULT_PORT}"),
        };
        let is_valid = Authority::try_from(&*address).is_ok() && !address.contains('@');
        is_valid.then_some(Self::Tcp(address))
    }

    /// Returns the settings of a client for this target.
    pub fn client_config(&self, tls: Option<client::Tls>) -> client::Config {
        let scheme = if tls.is_some() { "https" } else { "http" };
        let endpoint = match self {
            Self::Tcp(address) => format!("{scheme}://{address}"),
            Self::Unix(path) => format!("unix://{path}"),
        };
        let mut config = client::Config::new([endpoint]);
        config.tls = tls;
        if let (Self::Unix(_), Some(tls)) = (self, &mut config.tls) {
            "localhost".clone_into(&mut tls.server_name);
        }
        config
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_targets_like_grpc() {
        let tcp = |address: &str| Some(Target::Tcp(address.to_owned()));
        let unix = |path: &str| Some(Target::Unix(path.to_owned()));
        for (text, target) in [
            ("otel:4317", tcp("otel:4317")),
            ("10.0.0.1:4317", tcp("10.0.0.1:4317")),
            (":4317", tcp("localhost:4317")),
            ("otel", tcp("otel:443")),
            ("::1", tcp("[::1]:443")),
            ("[::1]", tcp("[::1]:443")),
            ("dns:otel:4317", tcp("otel:4317")),
            ("DNS:///[::1]:4317", tcp("[::1]:4317")),
            ("dns://10.0.0.53/otel", tcp("otel:443")),
            ("passthrough:///otel:4317", tcp("otel:4317")),
            ("passthrough:///unix:///run/otel", unix("/run/otel")),
            ("unix:otel.sock", unix("otel.sock")),
            ("unix:///run/a%20b", unix("/run/a b")),
            ("unix:@otel", unix("\0otel")),
            ("unix-abstract:otel", unix("\0otel")),
            ("unix://run/otel", None),
            ("http://otel:4317", None),
            ("user@otel:4317", None),
            ("otel:", None),
            ("dns:///", None),
            ("", None),
        ] {
            assert_eq!(Target::parse(text), target, "{text}");
        }
    }
}
