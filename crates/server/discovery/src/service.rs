//! Client for the discovery service.

use std::sync::Arc;

use api::etcdserverpb as pb;
use client::{Client, Config, Endpoint, Error, Event, Observer, Tls, Watch};
use config::DiscoveryConfig;

use crate::JoinError;

/// A client of the discovery service, authenticated if credentials were given.
pub(crate) struct Service(Client);

impl Service {
    /// Loads the TLS files and authenticates. Connections are opened on demand and reopened when
    /// lost.
    pub(crate) async fn new(config: &DiscoveryConfig) -> Result<Self, JoinError> {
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
        Ok(Self(if config.request_timeout.is_zero() {
            client
        } else {
            client.with_timeout(config.request_timeout)
        }))
    }

    pub(crate) async fn range(&self, range: pb::RangeRequest) -> Result<pb::RangeResponse, Error> {
        self.0.range(range).await
    }

    pub(crate) async fn put(&self, put: pb::PutRequest) -> Result<(), Error> {
        self.0.put(put).await.map(drop)
    }

    /// Starts a watch that resumes across reconnects.
    pub(crate) async fn watch(&self, watch: pb::WatchCreateRequest) -> Result<Watch, Error> {
        self.0.watch(watch).await
    }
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
