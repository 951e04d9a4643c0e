//! Endpoints as etcd's client reads them.

use std::path::PathBuf;

use tokio::io::{AsyncRead, AsyncWrite};

use crate::dial::dial;

/// One endpoint as in [`crate::Config::endpoints`]: where to connect, and what its scheme says about TLS. Clients take
/// texts; this is for those who speak something else than the API with a member, as HTTP for its metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// As given.
    pub(crate) text: String,
    pub(crate) place: Place,
    pub(crate) tls: Wanted,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// `host:port`.
    Tcp(String),
    Unix(PathBuf),
}

/// Whether an endpoint's scheme asks for TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wanted {
    Never,
    /// No scheme: if the options give any reason to.
    IfConfigured,
    Always,
}

impl Endpoint {
    /// Reads `host:port`, a URL, or the path of a socket. Everything is accepted: what cannot be connected to shows then.
    pub fn parse(text: &str) -> Self {
        let parts = text.split_once(':');
        let parts = parts.map(|(scheme, rest)| (scheme.to_ascii_lowercase(), rest));
        let parts = parts.as_ref().map(|(scheme, rest)| (&**scheme, *rest));
        let (place, tls) = match parts {
            Some(("http", rest)) if rest.starts_with("//") => (Place::tcp(rest), Wanted::Never),
            Some(("https", rest)) if rest.starts_with("//") => (Place::tcp(rest), Wanted::Always),
            Some(("unix", rest)) => (Place::unix(rest), Wanted::IfConfigured),
            Some(("unixs", rest)) => (Place::unix(rest), Wanted::Always),
            _ => (Place::Tcp(text.to_owned()), Wanted::IfConfigured),
        };
        Self {
            text: text.to_owned(),
            place,
            tls,
        }
    }

    /// Whether the scheme asks for TLS; `None` if it does not say.
    pub fn wants_tls(&self) -> Option<bool> {
        match self.tls {
            Wanted::Never => Some(false),
            Wanted::IfConfigured => None,
            Wanted::Always => Some(true),
        }
    }

    /// Connects directly, with TLS if there is some. The error is in Go's words.
    pub async fn connect(
        &self,
        tls: Option<&tls::ClientTls>,
    ) -> Result<impl AsyncRead + AsyncWrite + Unpin + Send + use<>, String> {
        dial(self, tls, false).await.map(|(io, _)| io)
    }

    /// The same through the HTTP proxy that the environment names for this endpoint, if there is one.
    pub async fn connect_by_proxy(
        &self,
        tls: Option<&tls::ClientTls>,
    ) -> Result<impl AsyncRead + AsyncWrite + Unpin + Send + use<>, String> {
        dial(self, tls, true).await.map(|(io, _)| io)
    }

    /// The name a certificate is verified against. A socket can be named `host:port`, too.
    pub(crate) fn host(&self) -> String {
        let name = self.server_name();
        let host = gotext::split_host_port(&name).map(|(host, _)| host.to_owned());
        host.unwrap_or(name)
    }

    /// `host:port`, or the name of the socket: what a request names as the server.
    pub fn server_name(&self) -> String {
        match &self.place {
            Place::Tcp(address) => address.clone(),
            Place::Unix(path) => path
                .file_name()
                .map_or_else(String::new, |name| name.to_string_lossy().into_owned()),
        }
    }

    /// The endpoint without its scheme, as the target of a connection has it.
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

/// The endpoints without the `user:password@` that a URL can carry.
pub(crate) fn redact_credentials(endpoints: &[String]) -> Vec<String> {
    let redact = |text: &String| match (text.split_once("://"), text.rsplit_once('@')) {
        (Some((scheme, _)), Some((_, host))) if !scheme.starts_with("unix") => {
            format!("{scheme}://<redacted>@{host}")
        }
        _ => text.clone(),
    };
    endpoints.iter().map(redact).collect()
}

impl Place {
    /// What follows `http:`; a path does not matter.
    fn tcp(rest: &str) -> Self {
        let rest = rest.strip_prefix("//").unwrap_or(rest);
        let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
        let place = &rest[..end];
        Self::Tcp(
            place
                .rsplit_once('@')
                .map_or(place, |(_, host)| host)
                .to_owned(),
        )
    }

    /// What follows `unix:`.
    fn unix(rest: &str) -> Self {
        Self::Unix(rest.strip_prefix("//").unwrap_or(rest).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_read_as_etcds_client_reads_them() {
        use Wanted::{Always, IfConfigured, Never};
        let tcp = |address: &str| Place::Tcp(address.into());
        let unix = |path: &str| Place::Unix(path.into());
        for (text, place, tls, host, target) in [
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
            assert_eq!((&endpoint.place, endpoint.tls), (&place, tls), "{text}");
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
