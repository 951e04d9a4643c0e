//! Member discovery through DNS SRV records.

use std::time::Duration;

use discovery::clients::{self, DiscoveredEndpoint};
use discovery::{Dns, SrvRecord};
use go_compat::Url;
use tls::{ClientOptions, ClientTls, Protocol, TlsFiles};

/// Timeout for connecting to a member and validating its certificate.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The discovery flags.
#[derive(Clone, Debug, Default)]
pub(crate) struct Domain {
    /// `--discovery-srv`. Empty disables discovery.
    pub name: String,
    /// `--discovery-srv-name`.
    pub service_name: String,
    /// `--insecure-discovery`: accept the records without validation.
    pub insecure: bool,
    /// The CA file for verifying the members' certificates.
    pub trusted_ca: String,
}

/// Looks up the members. Unless discovery is insecure, keeps only those that use TLS and have a
/// certificate for the domain. Error messages are etcd's.
pub(crate) async fn discover(domain: &Domain) -> Result<Vec<DiscoveredEndpoint>, String> {
    if domain.name.is_empty() {
        return Ok(Vec::new());
    }
    let found = clients::endpoints(&Dns::system(), &domain.name, &domain.service_name).await?;
    let texts = |found: &[DiscoveredEndpoint]| {
        let texts: Vec<String> = found.iter().map(|f| f.endpoint.clone()).collect();
        logging::Json(texts)
    };
    let name = &domain.name;
    tracing::info!("srv-server" = name, endpoints = %texts(&found), "discovered cluster from SRV");
    if domain.insecure {
        return Ok(found);
    }
    tracing::info!("srv-server" = name, endpoints = %texts(&found), "validating discovered SRV endpoints");
    let mut valid = Vec::new();
    let mut errors = Vec::new();
    for found in found {
        match validate(&found, domain).await {
            Ok(()) => valid.push(found),
            Err(error) => errors.push(error),
        }
    }
    if errors.is_empty() {
        tracing::info!("srv-server" = name, endpoints = %texts(&valid), "using validated discovered SRV endpoints");
    } else {
        let error = errors.join(",");
        tracing::warn!("srv-server" = name, endpoints = %texts(&valid), error, "failed to validate discovered endpoints");
    }
    Ok(valid)
}

async fn validate(found: &DiscoveredEndpoint, domain: &Domain) -> Result<(), String> {
    let endpoint = go_compat::quote(&found.endpoint);
    if !found.endpoint.starts_with("https://") {
        return Err(format!("{endpoint} is insecure"));
    }
    let files = TlsFiles {
        trusted_ca: domain.trusted_ca.clone(),
        ..Default::default()
    };
    let options = ClientOptions {
        server_name: Some(domain.name.clone()),
        ..Default::default()
    };
    let tls = ClientTls::new(&files, &Protocol::default(), options).map_err(|e| e.to_string())?;
    let SrvRecord { target, port, .. } = &found.service;
    let connect = async {
        let io = resolve::connect(target.trim_end_matches('.'), *port, None).await;
        let io = io.map_err(|error| go_compat::os_error(&error))?;
        let stream = tls.connect(io, &domain.name).await;
        stream.map(drop).map_err(|error| error.to_string())
    };
    tokio::time::timeout(VALIDATION_TIMEOUT, connect)
        .await
        .unwrap_or_else(|_| Err("i/o timeout".to_owned()))
        .map_err(|error| format!("{endpoint}: {error}"))
}

/// Returns the `host:port` of an endpoint with or without a scheme.
pub(crate) fn host_port(endpoint: &str) -> String {
    match Url::parse(endpoint) {
        Ok(url) if !url.host.is_empty() => url.host,
        _ => endpoint.to_owned(),
    }
}
