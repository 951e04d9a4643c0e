//! The addresses of a running server.

use std::net::IpAddr;

use config::Config;
use go_compat::{Url, join_host_port};

/// The URLs of a server, with the bound ports in place of port 0. Except for `endpoints`, the fields
/// are named after their flags.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Addresses {
    /// The URLs at which a gRPC client on this machine reaches the server: `listen_client_urls`,
    /// with `127.0.0.1` in place of a wildcard address.
    pub endpoints: Vec<String>,
    /// `--listen-client-urls`
    pub listen_client_urls: Vec<String>,
    /// `--listen-client-http-urls`
    pub listen_client_http_urls: Vec<String>,
    /// `--listen-peer-urls`
    pub listen_peer_urls: Vec<String>,
    /// `--listen-metrics-urls`
    pub listen_metrics_urls: Vec<String>,
    /// `--advertise-client-urls`
    pub advertise_client_urls: Vec<String>,
    /// `--initial-advertise-peer-urls`
    pub initial_advertise_peer_urls: Vec<String>,
}

impl Addresses {
    pub(crate) fn of(config: &Config) -> Self {
        let clients = config.listen_client_urls.iter();
        Self {
            endpoints: clients.map(|url| dialable(url).to_string()).collect(),
            listen_client_urls: url_strings(&config.listen_client_urls),
            listen_client_http_urls: url_strings(&config.listen_client_http_urls),
            listen_peer_urls: url_strings(&config.listen_peer_urls),
            listen_metrics_urls: url_strings(&config.listen_metrics_urls),
            advertise_client_urls: url_strings(&config.advertise_client_urls),
            initial_advertise_peer_urls: url_strings(&config.advertise_peer_urls),
        }
    }
}

/// Returns a URL that reaches the listener of `url` from this machine. A wildcard listener always
/// accepts IPv4.
pub(crate) fn dialable(url: &Url) -> Url {
    let mut url = url.clone();
    let is_wildcard = url
        .hostname()
        .parse()
        .is_ok_and(|ip: IpAddr| ip.is_unspecified());
    if is_wildcard && !url.is_unix() {
        url.host = join_host_port("127.0.0.1", url.port());
    }
    url
}

pub(crate) fn url_strings(urls: &[Url]) -> Vec<String> {
    urls.iter().map(ToString::to_string).collect()
}
