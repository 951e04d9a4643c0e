//! Client endpoint discovery from DNS SRV records.

use resolve::{Dns, SrvRecord};

/// A client endpoint found in an SRV record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiscoveredEndpoint {
    /// `https://host:port` or `http://host:port`.
    pub endpoint: String,
    /// The SRV record.
    pub service: SrvRecord,
}

/// Looks up `_etcd-client-ssl._tcp.DOMAIN` and `_etcd-client._tcp.DOMAIN`. A non-empty `name` is
/// appended to the service, as in `_etcd-client-NAME`. Fails, with etcd's message, only if both
/// lookups fail.
pub async fn endpoints(
    dns: &Dns,
    domain: &str,
    name: &str,
) -> Result<Vec<DiscoveredEndpoint>, String> {
    let suffix = match name {
        "" => String::new(),
        name => format!("-{name}"),
    };
    let mut found = Vec::new();
    let mut errors = Vec::new();
    for (scheme, service) in [("https", "etcd-client-ssl"), ("http", "etcd-client")] {
        let query = format!("_{service}{suffix}._tcp.{domain}");
        match dns.services(&query).await {
            Ok(services) => found.extend(services.into_iter().map(|service| {
                let port = service.port.to_string();
                let host_port = go_compat::join_host_port(&service.target, &port);
                let endpoint = format!("{scheme}://{host_port}");
                DiscoveredEndpoint { endpoint, service }
            })),
            Err(error) => errors.push(error.to_string()),
        }
    }
    match errors.as_slice() {
        [https, http] => Err(format!("dns lookup errors: {https} and {http}")),
        _ => Ok(found),
    }
}
