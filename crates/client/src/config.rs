//! How a client connects, and as whom.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::endpoint::redact_credentials;
use crate::observer::{Observer, Silent};
use crate::{ConfigError, Error};

const DEFAULT_MAX_SEND: usize = 2 << 20;
const DEFAULT_MAX_RECEIVE: usize = i32::MAX as usize;

/// What a [`crate::Client`] is made of. [`Config::new`] has the defaults of etcd's own client; change its fields.
///
/// `Debug` does not show the password or the token.
#[derive(Clone)]
#[non_exhaustive]
pub struct Config {
    /// `host:port`, `http://host:port`, `https://host:port`, `unix:path` or `unixs:path`. The scheme of the first one
    /// decides for all whether TLS is used; without a scheme it is used if `tls` is there.
    pub endpoints: Vec<String>,
    /// Authorities, certificate and key; `None` means those of the system and none, and TLS only for `https` and
    /// `unixs`.
    pub tls: Option<Tls>,
    /// Name of the user. The client logs in with `password` and renews its token when that is needed; without a
    /// password it does not log in.
    pub user: String,
    /// The user's password.
    pub password: String,
    /// A token to send instead of logging in.
    pub token: String,
    /// How long [`crate::Client::new`] may take to log in; zero means no limit.
    pub dial_timeout: Duration,
    /// Pause between pings on a connection, at least 10 s; zero means no pings.
    pub keepalive_time: Duration,
    /// A connection is given up when a ping has no answer for this long; zero means 20 s.
    pub keepalive_timeout: Duration,
    /// Send pings while there are no calls, too. etcd closes connections that do this often.
    pub keepalive_without_calls: bool,
    /// Longest request in bytes; zero means 2 MiB.
    pub max_send_bytes: usize,
    /// Longest answer in bytes; zero means 2 GiB.
    pub max_receive_bytes: usize,
    /// Pause between updates of the endpoints from the list of members; zero means never.
    pub sync_interval: Duration,
    /// How often a call is tried at most.
    pub max_attempts: u32,
    /// Pause after as many members as make a quorum have failed a call.
    pub retry_pause: Duration,
    /// Told about failed attempts.
    pub observer: Arc<dyn Observer>,
}

/// Files and rules of TLS. Empty texts: not given.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tls {
    /// File with the authorities in PEM; those of the system if not given.
    pub ca_file: String,
    /// File with the client's certificate in PEM.
    pub cert_file: String,
    /// File with its key in PEM.
    pub key_file: String,
    /// The name the server's certificate must have; the endpoint's if not given.
    pub server_name: String,
    /// Accept any certificate.
    pub insecure_skip_verify: bool,
}

impl Config {
    /// Connects to these endpoints, without TLS files and without a user.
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
            observer: Arc::new(Silent),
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
        let (receive, send) = (self.max_receive_bytes, self.max_send_bytes);
        if receive > 0 && send > receive {
            return Err(ConfigError::Limits { receive, send }.into());
        }
        Ok(())
    }

    pub(crate) fn send_limit(&self) -> usize {
        match self.max_send_bytes {
            0 => DEFAULT_MAX_SEND,
            limit => limit,
        }
    }

    pub(crate) fn receive_limit(&self) -> usize {
        match self.max_receive_bytes {
            0 => DEFAULT_MAX_RECEIVE,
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
