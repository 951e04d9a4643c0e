//! DNS discovery (`--discovery-srv`): the initial members are the SRV records of a domain.

use std::collections::HashMap;
use std::net::SocketAddr;

use go_compat::Url;

use resolve::{Dns, LookupError};

/// The parameters of an SRV discovery.
#[derive(Clone, Copy, Debug)]
pub struct Query<'a> {
    /// `--discovery-srv`.
    pub domain: &'a str,
    /// `--discovery-srv-name`: queries `_etcd-server-NAME._tcp` instead of `_etcd-server._tcp`.
    pub service_name: &'a str,
    /// `--name`: the name given to the local member's record.
    pub own_name: &'a str,
    /// `--initial-advertise-peer-urls`: their addresses identify the local member's record.
    pub own_urls: &'a [Url],
}

/// Looks up the initial members and returns them in the format of `--initial-cluster`. Other
/// members are named `0`, `1`, … until they publish their real names.
///
/// Errors use etcd's messages.
pub async fn initial_members(dns: &Dns, query: Query<'_>) -> Result<String, String> {
    let suffix = match query.service_name {
        "" => String::new(),
        name => format!("-{name}"),
    };
    let mut members: Vec<String> = Vec::new();
    let mut errors: Vec<String> = Vec::new();
    for (scheme, service, message) in [
        (
            "https",
            "etcd-server-ssl",
            "get cluster for etcd-server-ssl SRV",
        ),
        ("http", "etcd-server", "get cluster for etcd-server SRV"),
    ] {
        let service = format!("{service}{suffix}");
        let error = match service_members(dns, query, scheme, &service).await {
            Ok(found) => {
                members.extend(found);
                None
            }
            Err(error) => Some(error),
        };
        let record = logging::Record::new(logging::Level::Info, message)
            .field("service-scheme", scheme)
            .field("service-name", service)
            .field("server-name", query.own_name)
            .field("discovery-srv", query.domain)
            .field("advertise-peer-urls", urls_field(query.own_urls))
            .field("found-cluster", logging::Value::json(&members));
        logging::emit(&match &error {
            Some(error) => record.field("error", error.clone()),
            None => record,
        });
        errors.extend(error);
    }
    let error = errors.join("\n");
    if !error.is_empty() {
        tracing::warn!(error, "failed to resolve during SRV discovery");
    }
    if members.is_empty() {
        return Err(error);
    }
    for node in &members {
        tracing::info!(node, "got bootstrap from DNS for etcd-server");
    }
    Ok(members.join(","))
}

fn urls_field(urls: &[Url]) -> logging::Value {
    logging::Value::json(&urls.iter().map(ToString::to_string).collect::<Vec<_>>())
}

/// Returns the members of one SRV service as `name=url`. Fails if there are none.
async fn service_members(
    dns: &Dns,
    query: Query<'_>,
    scheme: &str,
    service: &str,
) -> Result<Vec<String>, String> {
    let own = own_addresses(dns, query.own_urls)
        .await
        .map_err(|error| error.to_string())?;
    let failed = |error: &dyn std::fmt::Display| {
        format!("error querying DNS SRV records for _{service} {error}")
    };
    let name = format!("_{service}._tcp.{}", query.domain);
    let records = dns.services(&name).await.map_err(|error| failed(&error))?;
    let mut members = Vec::new();
    let mut unnamed = 0;
    let mut last_error = None;
    for record in records {
        let address = match dns.address(&record.target).await {
            Ok(ip) => SocketAddr::new(ip, record.port),
            Err(error) => {
                last_error = Some(error.to_string());
                continue;
            }
        };
        let host = record.target.trim_end_matches('.');
        let host_port = go_compat::join_host_port(host, &record.port.to_string());
        match own.get(&address) {
            Some(own) if own.scheme != scheme => {
                last_error = Some(format!(
                    "bootstrap at {scheme}://{host_port} from DNS for {service} has scheme mismatch with expected peer {own}"
                ));
            }
            Some(_) => members.push(format!("{}={scheme}://{host_port}", query.own_name)),
            None => {
                members.push(format!("{unnamed}={scheme}://{host_port}"));
                unnamed += 1;
            }
        }
    }
    match last_error {
        Some(error) if members.is_empty() => Err(failed(&error)),
        _ => Ok(members),
    }
}

/// Maps the resolved addresses of the advertised peer URLs to those URLs.
async fn own_addresses<'a>(
    dns: &Dns,
    urls: &'a [Url],
) -> Result<HashMap<SocketAddr, &'a Url>, LookupError> {
    let mut found = HashMap::new();
    for url in urls {
        let ip = dns.address(url.hostname()).await?;
        // URLs without a numeric port were rejected earlier.
        if let Ok(port) = url.port().parse() {
            found.insert(SocketAddr::new(ip, port), url);
        }
    }
    Ok(found)
}
