//! Default host detection, for advertised URLs that are not configured.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};

use config::Config;

/// A non-local address from a documentation range (TEST-NET-3), used only for a route lookup. No
/// packet is sent to it.
const ROUTE_PROBE_ADDRESS: (Ipv4Addr, u16) = (Ipv4Addr::new(203, 0, 113, 1), 9);

/// Advertises the address of the default route, as etcd does, if the member listens on `0.0.0.0`
/// and has no advertised URL configured.
pub fn advertise_default_host(config: &mut Config) {
    match default_host() {
        Some(host) => {
            let host = host.to_string();
            if config.use_default_host(&host) {
                tracing::info!(host, "detected default host for advertise");
            }
        }
        None => tracing::info!(
            error = "could not find default route",
            "failed to detect default host"
        ),
    }
}

/// Returns the source address that the kernel would use for the default route.
fn default_host() -> Option<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(ROUTE_PROBE_ADDRESS).ok()?;
    Some(socket.local_addr().ok()?.ip())
}
