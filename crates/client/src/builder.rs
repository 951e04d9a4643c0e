//! The [`ClientBuilder`].

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::{Client, Config, ConfigError, Error, Observer, Tls};

/// A builder for a [`Client`], with the defaults of [`Config::new`].
///
/// ```no_run
/// # async fn example() -> Result<(), stele_client::Error> {
/// use std::time::Duration;
///
/// let client = stele_client::Client::builder(["https://10.0.0.1:2379", "https://10.0.0.2:2379"])
///     .ca_file("ca.crt")
///     .client_certificate("app.crt", "app.key")
///     .credentials("app", "secret")
///     .timeout(Duration::from_secs(5))
///     .build()
///     .await?;
/// # Ok(()) }
/// ```
///
/// Any TLS setting enables TLS, unless the first endpoint starts with `http://`. `Debug` does not
/// show the password or the token.
#[derive(Clone, Debug)]
#[must_use]
pub struct ClientBuilder {
    config: Config,
    timeout: Option<Duration>,
    /// The first invalid argument, which `build` reports.
    error: Option<ConfigError>,
}

impl Client {
    /// Returns a builder for these endpoints, in the formats of [`Config::endpoints`].
    pub fn builder(endpoints: impl IntoIterator<Item = impl Into<String>>) -> ClientBuilder {
        Config::new(endpoints).into()
    }
}

impl From<Config> for ClientBuilder {
    fn from(config: Config) -> Self {
        Self {
            config,
            timeout: None,
            error: None,
        }
    }
}

impl ClientBuilder {
    /// Replaces all TLS settings. `Tls::default()` enables TLS with the system's CAs.
    pub fn tls(mut self, tls: Tls) -> Self {
        self.config.tls = Some(tls);
        self
    }

    /// Trusts the CAs in this PEM file instead of the system's.
    pub fn ca_file(mut self, path: impl AsRef<Path>) -> Self {
        self.tls_mut().ca_file = self.utf8_path(path.as_ref());
        self
    }

    /// Presents the certificate and key in these PEM files to the server.
    pub fn client_certificate(mut self, cert: impl AsRef<Path>, key: impl AsRef<Path>) -> Self {
        self.tls_mut().cert_file = self.utf8_path(cert.as_ref());
        self.tls_mut().key_file = self.utf8_path(key.as_ref());
        self
    }

    /// Verifies the server's certificate against this name instead of the endpoint's host.
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.tls_mut().server_name = name.into();
        self
    }

    /// Accepts any server certificate, so that an attacker can impersonate the server.
    pub fn insecure_skip_verify(mut self, skip: bool) -> Self {
        // Passing `false` states the default and must not enable TLS.
        if skip || self.config.tls.is_some() {
            self.tls_mut().insecure_skip_verify = skip;
        }
        self
    }

    /// Logs in as this user, and again whenever the token expires.
    pub fn credentials(mut self, user: impl Into<String>, password: impl Into<String>) -> Self {
        self.config.user = user.into();
        self.config.password = password.into();
        self
    }

    /// Sends this token instead of logging in.
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.config.token = token.into();
        self
    }

    /// Limits each call, as [`Client::with_timeout`] does. Without a timeout, a call waits until a
    /// member is reachable.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Limits the login in [`ClientBuilder::build`]. Defaults to the [timeout](Self::timeout).
    pub fn dial_timeout(mut self, timeout: Duration) -> Self {
        self.config.dial_timeout = timeout;
        self
    }

    /// Sends a ping after `interval` without progress, and closes the connection after another
    /// `timeout` without any. The interval is raised to at least 10 s. Received bytes and an
    /// advancing upload count as progress.
    pub fn keepalive(mut self, interval: Duration, timeout: Duration) -> Self {
        self.config.keepalive_time = interval;
        self.config.keepalive_timeout = timeout;
        self
    }

    /// Also sends pings while no call is active. etcd closes connections that do this too often.
    pub fn keepalive_without_calls(mut self, enabled: bool) -> Self {
        self.config.keepalive_without_calls = enabled;
        self
    }

    /// Sets the maximum request size. Defaults to 2 MiB.
    pub fn max_send_bytes(mut self, bytes: usize) -> Self {
        self.config.max_send_bytes = bytes;
        self
    }

    /// Sets the maximum response size. Defaults to 2 GiB.
    pub fn max_receive_bytes(mut self, bytes: usize) -> Self {
        self.config.max_receive_bytes = bytes;
        self
    }

    /// Updates the endpoints from the member list at this interval.
    pub fn sync_interval(mut self, interval: Duration) -> Self {
        self.config.sync_interval = interval;
        self
    }

    /// Sets the maximum number of attempts per call. Defaults to 100.
    pub fn max_attempts(mut self, attempts: u32) -> Self {
        self.config.max_attempts = attempts;
        self
    }

    /// Sets the backoff after a call has failed on a quorum of the endpoints. Defaults to 25 ms.
    pub fn retry_pause(mut self, pause: Duration) -> Self {
        self.config.retry_pause = pause;
        self
    }

    /// Reports failed attempts and connection changes to this observer.
    pub fn observer(mut self, observer: Arc<dyn Observer>) -> Self {
        self.config.observer = observer;
        self
    }

    /// Validates the settings, loads the TLS files, and logs in if credentials are set. Connections
    /// are opened lazily, so success does not prove that a member is reachable.
    pub async fn build(mut self) -> Result<Client, Error> {
        if let Some(error) = self.error {
            return Err(error.into());
        }
        if self.config.dial_timeout.is_zero() {
            self.config.dial_timeout = self.timeout.unwrap_or_default();
        }
        let mut client = Client::new(self.config).await?;
        client.options.timeout = self.timeout;
        Ok(client)
    }

    fn tls_mut(&mut self) -> &mut Tls {
        self.config.tls.get_or_insert_default()
    }

    /// Converts a path for [`Tls`], and records an error if it is not valid UTF-8.
    fn utf8_path(&mut self, path: &Path) -> String {
        if path.to_str().is_none() {
            let message = format!("the path {} is not valid UTF-8", path.display());
            self.error.get_or_insert(ConfigError::Tls(message));
        }
        path.to_string_lossy().into_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tuning_methods_set_their_config_fields() {
        let seconds = Duration::from_secs;
        let built = Client::builder(["a:1"])
            .insecure_skip_verify(false)
            .dial_timeout(seconds(1))
            .keepalive(seconds(2), seconds(3))
            .keepalive_without_calls(true)
            .max_send_bytes(4)
            .max_receive_bytes(5)
            .sync_interval(seconds(6))
            .max_attempts(7)
            .retry_pause(seconds(8));
        let expected = Config {
            dial_timeout: seconds(1),
            keepalive_time: seconds(2),
            keepalive_timeout: seconds(3),
            keepalive_without_calls: true,
            max_send_bytes: 4,
            max_receive_bytes: 5,
            sync_interval: seconds(6),
            max_attempts: 7,
            retry_pause: seconds(8),
            ..Config::new(["a:1"])
        };
        assert_eq!(format!("{:?}", built.config), format!("{expected:?}"));
    }
}
