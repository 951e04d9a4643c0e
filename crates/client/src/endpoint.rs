//! Endpoint parsing, compatible with etcd's Go client.

use std::path::PathBuf;

use tokio::io::{AsyncRead, AsyncWrite};

use crate::transport::dial::dial;

/// A parsed entry of [`crate::Config::endpoints`]: the address, and what its scheme implies about
/// TLS.
///
/// [`crate::Client`] takes strings. This type is for callers that use another protocol with a
/// member, such as HTTP for its metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The original string.
    pub(crate) text: String,
    pub(crate) address: Address,
    pub(crate) tls: TlsMode,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Address {
    /// `host:port`.
    Tcp(String),
    Unix(PathBuf),
}

/// Whether an endpoint's scheme requires TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TlsMode {
    Never,
    /// The scheme does not decide: TLS is used if it is configured.
    IfConfigured,
    Always,
}

impl Endpoint {
    /// Parses `host:port`, a URL or a Unix socket endpoint. Parsing never fails; an invalid
    /// endpoint fails when it is dialed.
    pub fn parse(text: &str) -> Self {
        let parts = text.split_once(':');
        let parts = parts.map(|(scheme, rest)| (scheme.to_ascii_lowercase(), rest));
        let parts = parts.as_ref().map(|(scheme, rest)| (&**scheme, *rest));
        let (address, tls) = match parts {
            Some(("http", rest)) if rest.starts_with("//") => (Address::tcp(rest), TlsMode::Never),
            Some(("https", rest)) if rest.starts_with("//") => {
                (Address::tcp(rest), TlsMode::Always)
            }
            Some(("unix", rest)) => (Address::unix(rest), TlsMode::IfConfigured),
            Some(("unixs", rest)) => (Address::unix(rest), TlsMode::Always),
            _ => (Address::Tcp(text.to_owned()), TlsMode::IfConfigured),
        };
        Self {
            text: text.to_owned(),
            address,
            tls,
        }
    }

    /// Returns whether the scheme requires TLS, or `None` if it does not decide.
    pub fn wants_tls(&self) -> Option<bool> {
        match self.tls {
            TlsMode::Never => Some(false),
            TlsMode::IfConfigured => None,
            TlsMode::Always => Some(true),
        }
    }

    /// Connects directly, with TLS if `tls` is given; see [`crate::Tls::connector`]. Error messages
    /// match Go's.
    pub async fn connect(
        &self,
        tls: Option<&tls::ClientTls>,
    ) -> Result<impl AsyncRead + AsyncWrite + Unpin + Send + use<>, String> {
        dial(self, tls, false).await.map(|(io, _)| io)
    }

    /// Like [`Endpoint::connect`], but uses the environment's HTTP proxy if it applies to this
    /// endpoint.
    pub async fn connect_by_proxy(
        &self,
        tls: Option<&tls::ClientTls>,
    ) -> Result<impl AsyncRead + AsyncWrite + Unpin + Send + use<>, String> {
        dial(self, tls, true).await.map(|(io, _)| io)
    }

    /// Returns the name that a certificate is verified against. A socket file can also be named
    /// `host:port`.
    pub(crate) fn host(&self) -> String {
        let name = self.server_name();
        let host = go_compat::split_host_port(&name).map(|(host, _)| host.to_owned());
        host.unwrap_or(name)
    }

    /// Returns the authority for requests: `host:port`, or the socket's file name.
    pub fn server_name(&self) -> String {
        match &self.address {
            Address::Tcp(address) => address.clone(),
            Address::Unix(path) => path
                .file_name()
                .map_or_else(String::new, |name| name.to_string_lossy().into_owned()),
        }
    }

    /// Returns the endpoint without its scheme, as it appears in the gRPC target.
    pub(crate) fn target(&self) -> &str {
        match self.text.split_once("://") {
            Some((_, rest)) => rest,
            None => self
                .text
                .strip_prefix("unix:")
                .or_else(|| self.text.strip_prefix("unixs:"))
                .unwrap_or(&self.text),
        }
    }
}

/// Returns the endpoints with any `user:password@` redacted.
pub(crate) fn redact_credentials(endpoints: &[String]) -> Vec<String> {
    let redact = |text: &String| match (text.split_once("://"), text.rsplit_once('@')) {
        (Some((scheme, _)), Some((_, host))) if !scheme.starts_with("unix") => {
            format!("{scheme}://<redacted>@{host}")
        }
        _ => text.clone(),
    };
    endpoints.iter().map(redact).collect()
}

impl Address {
    /// Parses what follows `http:`, ignoring any path.
    fn tcp(rest: &str) -> Self {
        let rest = rest.strip_prefix("//").unwrap_or(rest);
        let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
        let authority = &rest[..end];
        Self::Tcp(
            authority
                .rsplit_once('@')
                .map_or(authority, |(_, host)| host)
                .to_owned(),
        )
    }

    /// Parses what follows `unix:`.
    fn unix(rest: &str) -> Self {
        Self::Unix(rest.strip_prefix("//").unwrap_or(rest).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_endpoints_like_go_client() {
        use TlsMode::{Always, IfConfigured, Never};
        let tcp = |address: &str| Address::Tcp(address.into());
        let unix = |path: &str| Address::Unix(path.into());
        for (text, address, tls, host, target) in [
            ("h:1", tcp("h:1"), IfConfigured, "h", "h:1"),
            ("http://h:1", tcp("h:1"), Never, "h", "h:1"),
            ("HTTP://h:1", tcp("h:1"), Never, "h", "h:1"),
            ("http:1", tcp("http:1"), IfConfigured, "http", "http:1"),
            (
                "https://[::1]:1/x",
                tcp("[::1]:1"),
                Always,
                "::1",
                "[::1]:1/x",
            ),
            ("unix:a/b", unix("a/b"), IfConfigured, "b", "a/b"),
            ("unixs:///a", unix("/a"), Always, "a", "/a"),
            ("%zz://x", tcp("%zz://x"), IfConfigured, "%zz", "x"),
            ("http://", tcp(""), Never, "", ""),
        ] {
            let endpoint = Endpoint::parse(text);
            assert_eq!((&endpoint.address, endpoint.tls), (&address, tls), "{text}");
            assert_eq!(endpoint.host(), host, "{text}");
            assert_eq!(endpoint.target(), target, "{text}");
            assert_eq!(endpoint.wants_tls().is_none(), tls == IfConfigured);
        }
    }

    #[test]
    fn a_socket_named_host_and_port_is_verified_as_the_host() {
        for text in [
            "unixs:localhost:20000",
            "unixs://localhost:20000",
            "unixs:///run/localhost:20000",
        ] {
            let endpoint = Endpoint::parse(text);
            assert_eq!(endpoint.host(), "localhost", "{text}");
            assert_eq!(endpoint.server_name(), "localhost:20000", "{text}");
        }
    }
}
