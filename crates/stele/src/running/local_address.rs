//! Source address of peer connections (feature `SetMemberLocalAddr`).

use std::net::IpAddr;

use config::{Config, Feature};
use go_compat::Url;

/// Returns the first routable IP address among the advertised peer URLs, if the feature is enabled.
/// Peers may check this member's certificate against the source address, which on a multi-homed
/// machine is not always the advertised one.
pub(super) fn local_address(config: &Config) -> Option<IpAddr> {
    if !config.feature_gates.is_enabled(Feature::SetMemberLocalAddr) {
        return None;
    }
    let urls = &config.advertise_peer_urls;
    let texts: Vec<String> = urls.iter().map(ToString::to_string).collect();
    tracing::info!(
        "advertise-peer-urls" = %logging::Json(&texts),
        "searching for a suitable member local address in AdvertisePeerURLs"
    );
    let found = first_routable(urls);
    match found {
        Some(address) => {
            tracing::info!("LocalAddr" = %address, "setting member local address");
        }
        None => tracing::warn!(
            "advertise-peer-urls" = %logging::Json(&texts),
            "unable to set a member local address due to lack of suitable local addresses"
        ),
    }
    found
}

fn first_routable(urls: &[Url]) -> Option<IpAddr> {
    let mut addresses = urls.iter().filter_map(|url| url.hostname().parse().ok());
    addresses.find(|ip: &IpAddr| !ip.is_loopback() && !ip.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn picks_first_routable_address() {
        let found = |texts: &[&str]| {
            let urls: Vec<Url> = texts.iter().map(|url| Url::parse(url).unwrap()).collect();
            first_routable(&urls).map(|address| address.to_string())
        };
        let urls = [
            "http://localhost:1",
            "http://127.0.0.1:1",
            "http://0.0.0.0:1",
            "http://name:1",
        ];
        assert_eq!(found(&urls), None);
        let urls = ["http://[::1]:1", "http://[fd00::5]:1", "http://10.0.0.1:1"];
        assert_eq!(found(&urls).as_deref(), Some("fd00::5"));
    }
}
