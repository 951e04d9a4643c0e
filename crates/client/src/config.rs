//! Client configuration: endpoints, TLS, credentials and limits.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::endpoint::redact_credentials;
use crate::observer::{NoopObserver, Observer};
use crate::{ConfigError, Error};

const DEFAULT_MAX_SEND_BYTES: usize = 2 << 20;
const DEFAULT_MAX_RECEIVE_BYTES: usize = i32::MAX as usize;

/// Configuration of a [`crate::Client`]. Start from [`Config::new`], which has the defaults of
/// etcd's Go client, and set the fields. [`crate::Client::builder`] offers the same settings.
///
/// `Debug` does not show the password or the token.
#[derive(Clone)]
#[non_exhaustive]
pub struct Config {
    /// Endpoints as `host:port`, `http://host:port`, `https://host:port`, `unix:path` or
    /// `unixs:path`. The scheme of the first one decides for all whether TLS is used. Without a
    /// scheme, TLS is used if `tls` is set.
    pub endpoints: Vec<String>,
    /// TLS settings. With `None`, TLS is used only for `https` and `unixs`, with the system's CAs
    /// and no client certificate.
    pub tls: Option<Tls>,
    /// The user name. The client logs in with `password` and renews its token as needed. Without a
    /// password it does not log in.
    pub user: String,
    /// The user's password.
    pub password: String,
    /// A token to send instead of logging in.
    pub token: String,
    /// Timeout for the login in [`crate::Client::new`]; zero means no limit.
    pub dial_timeout: Duration,
    /// Interval between keepalive pings, raised to at least 10 s; zero disables them.
    pub keepalive_time: Duration,
    /// Time to wait for a ping response before closing the connection; zero means 20 s.
    pub keepalive_timeout: Duration,
    /// Also send pings while no call is active. etcd closes connections that do this too often.
    pub keepalive_without_calls: bool,
    /// Maximum request size in bytes; zero means 2 MiB.
    pub max_send_bytes: usize,
    /// Maximum response size in bytes; zero means 2 GiB.
    pub max_receive_bytes: usize,
    /// Interval at which the endpoints are updated from the member list; zero disables this.
    pub sync_interval: Duration,
    /// Maximum number of attempts per call.
    pub max_attempts: u32,
    /// Backoff after a call has failed on as many endpoints as form a quorum.
    pub retry_pause: Duration,
    /// Receives events such as failed attempts and connection changes.
    pub observer: Arc<dyn Observer>,
}

/// TLS settings. An empty string means that the setting is unset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tls {
    /// PEM file with the trusted CAs; defaults to the system's CAs.
    pub ca_file: String,
    /// PEM file with the client certificate.
    pub cert_file: String,
    /// PEM file with the client's private key.
    pub key_file: String,
    /// The name to verify the server's certificate against; defaults to the endpoint's host.
    pub server_name: String,
    /// Skip verification of the server's certificate.
    pub insecure_skip_verify: bool,
}

impl Config {
    /// Creates a configuration for these endpoints, without TLS files or credentials.
    pub fn new(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            tls: None,
            user: String::new(),
            password: String::new(),
            token: String::new(),
            dial_timeout: Duration::ZERO,
            keepalive_time: Duration::ZERO,
            keepalive_timeout: Duration::ZERO,
            keepalive_without_calls: false,
            max_send_bytes: 0,
            max_receive_bytes: 0,
            sync_interval: Duration::ZERO,
            max_attempts: 100,
            retry_pause: Duration::from_millis(25),
            observer: Arc::new(NoopObserver),
        }
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.endpoints.is_empty() {
            return Err(ConfigError::NoEndpoints.into());
        }
        let has_user = !self.user.is_empty() || !self.password.is_empty();
        if has_user && !self.token.is_empty() {
            return Err(ConfigError::TokenAndUser.into());
        }
        let receive = self.max_receive_bytes;
        let send = self.max_send_bytes;
        if receive > 0 && send > receive {
            return Err(ConfigError::Limits { receive, send }.into());
        }
        Ok(())
    }

    pub(crate) fn send_limit(&self) -> usize {
        match self.max_send_bytes {
            0 => DEFAULT_MAX_SEND_BYTES,
            limit => limit,
        }
    }

    pub(crate) fn receive_limit(&self) -> usize {
        match self.max_receive_bytes {
            0 => DEFAULT_MAX_RECEIVE_BYTES,
            limit => limit,
        }
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let redact = |secret: &str| if secret.is_empty() { "" } else { "<redacted>" };
        f.debug_struct("Config")
            .field("endpoints", &redact_credentials(&self.endpoints))
            .field("tls", &self.tls)
            .field("user", &self.user)
            .field("password", &redact(&self.password))
            .field("token", &redact(&self.token))
            .field("dial_timeout", &self.dial_timeout)
            .field("keepalive_time", &self.keepalive_time)
            .field("keepalive_timeout", &self.keepalive_timeout)
            .field("keepalive_without_calls", &self.keepalive_without_calls)
            .field("max_send_bytes", &self.max_send_bytes)
            .field("max_receive_bytes", &self.max_receive_bytes)
            .field("sync_interval", &self.sync_interval)
            .field("max_attempts", &self.max_attempts)
            .field("retry_pause", &self.retry_pause)
            .field("observer", &self.observer)
            .finish()
    }
}
