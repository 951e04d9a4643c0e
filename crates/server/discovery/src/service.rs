//! Client for the discovery service.

use std::sync::Arc;

use client::{Client, Config, Endpoint, Event, Observer, Tls};
use config::DiscoveryConfig;

use crate::JoinError;

/// Loads the TLS files, and authenticates if credentials were given. Connections are opened on
/// demand and reopened when lost.
pub(crate) async fn connect(config: &DiscoveryConfig) -> Result<Client, JoinError> {
    if config.endpoints.is_empty() {
        return Err(JoinError::Client("no endpoints available".into()));
    }
    let mut settings = Config::new(&config.endpoints);
    settings.tls = tls(config);
    settings.user.clone_from(&config.user);
    settings.password.clone_from(&config.password);
    settings.dial_timeout = config.dial_timeout;
    settings.keepalive_time = config.keepalive_time;
    settings.keepalive_timeout = config.keepalive_timeout;
    settings.observer = Arc::new(Log);
    let client = Client::new(settings)
        .await
        .map_err(|error| JoinError::Client(error.to_string()))?;
    Ok(if config.request_timeout.is_zero() {
        client
    } else {
        client.with_timeout(config.request_timeout)
    })
}

/// Loads the TLS files as a discovery would, and contacts no server.
pub async fn check_files(config: &DiscoveryConfig) -> Result<(), JoinError> {
    let anonymous = DiscoveryConfig {
        user: String::new(),
        password: String::new(),
        ..config.clone()
    };
    connect(&anonymous).await.map(drop)
}

/// Returns the TLS settings if a certificate, key or CA is given, insecure transport is disabled,
/// or the first endpoint's scheme requires TLS.
fn tls(config: &DiscoveryConfig) -> Option<Tls> {
    let given = !config.cert.is_empty() || !config.key.is_empty() || !config.cacert.is_empty();
    let first = config.endpoints.first().map(|text| Endpoint::parse(text));
    let required = first.and_then(|first| first.wants_tls()) == Some(true);
    (given || !config.insecure_transport || required).then(|| Tls {
        ca_file: config.cacert.clone(),
        cert_file: config.cert.clone(),
        key_file: config.key.clone(),
        server_name: String::new(),
        insecure_skip_verify: config.insecure_skip_tls_verify,
    })
}

/// Logs the client's connection and authentication failures.
#[derive(Debug)]
struct Log;

impl Observer for Log {
    fn observe(&self, event: &Event<'_>) {
        match event {
            Event::ConnectFailed { endpoint, error } => {
                tracing::warn!(endpoint, error, "failed to connect to discovery service");
            }
            Event::TokenFailed { error, .. } => {
                tracing::warn!(%error, "failed to log in to discovery service");
            }
            _ => {}
        }
    }
}
