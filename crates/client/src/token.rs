//! Auth token: obtained by logging in, and renewed when a server rejects it.

use std::pin::Pin;
use std::time::Duration;

use api::etcdserverpb::{AuthenticateRequest, AuthenticateResponse};
use http::HeaderValue;
use primitives::RwLock;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::retry::Repeat;
use crate::transport::response::with_deadline;
use crate::{Client, Config, ConfigError, Error, Event, Status};

/// Maximum age of a token that a new stream may use. A stream keeps its token, so it should start
/// with a fresh one.
const MAX_STREAM_TOKEN_AGE: Duration = Duration::from_secs(1);

/// The token shared by a client and the clients derived from it.
pub(crate) struct Token {
    /// User name and password.
    user: Option<(String, String)>,
    /// The token comes from the configuration and cannot be renewed.
    is_static: bool,
    current: RwLock<CurrentToken>,
    /// Held during a login, so that only one runs at a time.
    renewal: Mutex<()>,
}

#[derive(Clone, Default)]
struct CurrentToken {
    value: Option<HeaderValue>,
    /// When the login completed; `None` before the first login and after a stream was rejected.
    since: Option<Instant>,
}

impl Token {
    pub(crate) fn new(config: &Config) -> Result<Self, ConfigError> {
        let given = (!config.token.is_empty())
            .then(|| HeaderValue::from_str(&config.token))
            .transpose()
            .map_err(|_| ConfigError::BadToken)?;
        let complete = !config.user.is_empty() && !config.password.is_empty();
        Ok(Self {
            user: complete.then(|| (config.user.clone(), config.password.clone())),
            is_static: given.is_some(),
            current: RwLock::new(CurrentToken {
                value: given,
                since: None,
            }),
            renewal: Mutex::default(),
        })
    }

    pub(crate) fn get(&self) -> Option<HeaderValue> {
        self.current().value
    }

    fn current(&self) -> CurrentToken {
        let current = self.current.read();
        current.clone()
    }

    /// Makes the next stream log in first.
    pub(crate) fn invalidate(&self) {
        let mut current = self.current.write();
        current.since = None;
    }

    /// Whether a rejected call can succeed when it is retried with a new or the same token.
    pub(crate) fn is_cause_of(&self, status: &Status) -> bool {
        match status.etcd() {
            _ if self.is_static => false,
            Some(api::Error::UserEmpty) => self.user.is_some(),
            Some(api::Error::InvalidAuthToken | api::Error::AuthOldRevision) => true,
            _ => false,
        }
    }
}

impl Client {
    /// Whether a call failed because of its token, and this client manages that token.
    pub(crate) fn is_token_cause_of(&self, status: &Status) -> bool {
        !self.options.has_credentials() && self.shared.token.is_cause_of(status)
    }

    /// Whether a stream or a watch was rejected because of its token, and a login can replace it.
    pub(crate) fn can_fix_by_login(&self, error: &Error) -> bool {
        let message = match error {
            Error::Rpc(status) => &status.message,
            Error::Watch(canceled) => &canceled.reason,
            _ => return false,
        };
        let causes = [
            api::Error::InvalidAuthToken,
            api::Error::AuthOldRevision,
            api::Error::UserEmpty,
        ];
        self.shared.token.user.is_some()
            && !self.options.has_credentials()
            && causes.iter().any(|cause| message.ends_with(cause.text()))
    }

    /// Like [`Self::renew_token`], for a call that was rejected because of `old`. Notifies the
    /// observer on failure.
    pub(crate) async fn renew_rejected(
        &self,
        old: Option<HeaderValue>,
        deadline: Option<Instant>,
    ) -> Result<(), Error> {
        let renewed = self.renew_token(old, deadline).await;
        if let Err(Error::Rpc(status)) = &renewed {
            self.shared.config.observer.observe(&Event::TokenFailed {
                target: &self.shared.target,
                error: status,
            });
        }
        renewed
    }

    /// Logs in to replace `old`, unless another call already has. Does nothing without a user.
    pub(crate) fn renew_token(
        &self,
        old: Option<HeaderValue>,
        deadline: Option<Instant>,
    ) -> Pin<Box<dyn Future<Output = Result<(), Error>> + Send + '_>> {
        Box::pin(async move {
            let token = &self.shared.token;
            let Some((name, password)) = &token.user else {
                return Ok(());
            };
            let _renewing = with_deadline(deadline, async { Ok(token.renewal.lock().await) })
                .await
                .map_err(|_| Error::DeadlineExceeded)?;
            if token.get() != old {
                return Ok(());
            }
            let mut client = self.clone();
            client.options = self.options.for_login(deadline);
            let request = AuthenticateRequest {
                name: name.clone(),
                password: password.clone(),
            };
            let response: Result<AuthenticateResponse, Error> = client
                .unary("/etcdserverpb.Auth/Authenticate", Repeat::Login, &request)
                .await;
            let value = match response {
                Ok(response) => HeaderValue::from_str(&response.token).ok(),
                Err(error) if error.is(&api::Error::AuthNotEnabled) => None,
                Err(error) => return Err(error),
            };
            let mut current = token.current.write();
            *current = CurrentToken {
                value,
                since: Some(Instant::now()),
            };
            Ok(())
        })
    }

    /// Logs in if the token was invalidated.
    pub(crate) async fn replace_invalid_token(&self) -> Result<(), Error> {
        let current = self.shared.token.current();
        match current.since {
            Some(_) => Ok(()),
            None => self.renew_rejected(current.value, None).await,
        }
    }

    /// Renews the token if it is too old for a new stream.
    pub(crate) async fn refresh_token(&self, deadline: Option<Instant>) -> Result<(), Error> {
        let current = self.shared.token.current();
        if current
            .since
            .is_some_and(|since| since.elapsed() < MAX_STREAM_TOKEN_AGE)
        {
            return Ok(());
        }
        self.renew_token(current.value, deadline).await
    }
}
