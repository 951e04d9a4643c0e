//! Who the client is: a token, got with name and password and renewed when a server does not take it any more.

use std::pin::Pin;
use std::sync::{PoisonError, RwLock};
use std::time::Duration;

use api::etcdserverpb::{AuthenticateRequest, AuthenticateResponse};
use http::HeaderValue;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::call::before;
use crate::retry::Repeat;
use crate::{Client, Config, ConfigError, Error, Event, Status};

/// A token of this age is good for a new stream. Streams are not opened again for a new token, so they begin with one.
const YOUNG: Duration = Duration::from_secs(1);

/// The token of a client and of those made from it.
pub(crate) struct Token {
    /// Name and password.
    user: Option<(String, String)>,
    /// The token was given, not got.
    given: bool,
    current: RwLock<Current>,
    /// Held while a new one is asked for.
    renewal: Mutex<()>,
}

#[derive(Clone, Default)]
struct Current {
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
            given: given.is_some(),
            current: RwLock::new(Current {
                value: given,
                since: None,
            }),
            renewal: Mutex::default(),
        })
    }

    pub(crate) fn get(&self) -> Option<HeaderValue> {
        self.current().value
    }

    fn current(&self) -> Current {
        let current = self.current.read();
        current.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Makes the next stream log in first.
    pub(crate) fn invalidate(&self) {
        let current = self.current.write();
        current.unwrap_or_else(PoisonError::into_inner).since = None;
    }

    /// Whether another token, or the same one again, can make a refused call work.
    pub(crate) fn is_cause_of(&self, status: &Status) -> bool {
        match status.etcd() {
            _ if self.given => false,
            Some(api::Error::UserEmpty) => self.user.is_some(),
            Some(api::Error::InvalidAuthToken | api::Error::AuthOldRevision) => true,
            _ => false,
        }
    }
}

impl Client {
    /// Whether a call failed for want of a good token, and getting one is this client's business.
    pub(crate) fn is_token_cause_of(&self, status: &Status) -> bool {
        !self.options.names_user() && self.shared.token.is_cause_of(status)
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
            && !self.options.names_user()
            && causes.iter().any(|cause| message.ends_with(cause.text()))
    }

    /// As [`Self::renew_token`], for a call that was refused because of `old`; the observer is told when that fails.
    pub(crate) async fn renew_refused(
        &self,
        old: Option<HeaderValue>,
        end: Option<Instant>,
    ) -> Result<(), Error> {
        let renewed = self.renew_token(old, end).await;
        if let Err(Error::Rpc(status)) = &renewed {
            self.shared.config.observer.observe(&Event::TokenFailed {
                target: &self.shared.target,
                error: status,
            });
        }
        renewed
    }

    /// Gets a token in place of `old`, unless somebody has done so meanwhile. Without a user there is nothing to do.
    pub(crate) fn renew_token(
        &self,
        old: Option<HeaderValue>,
        end: Option<Instant>,
    ) -> Pin<Box<dyn Future<Output = Result<(), Error>> + Send + '_>> {
        Box::pin(async move {
            let token = &self.shared.token;
            let Some((name, password)) = &token.user else {
                return Ok(());
            };
            let _renewing = before(end, async { Ok(token.renewal.lock().await) })
                .await
                .map_err(|_| Error::DeadlineExceeded)?;
            if token.get() != old {
                return Ok(());
            }
            let mut client = self.clone();
            client.options = self.options.for_login(end);
            let request = AuthenticateRequest {
                name: name.clone(),
                password: password.clone(),
            };
            let answer: Result<AuthenticateResponse, Error> = client
                .unary("/etcdserverpb.Auth/Authenticate", Repeat::Login, &request)
                .await;
            let value = match answer {
                Ok(answer) => HeaderValue::from_str(&answer.token).ok(),
                Err(error) if error.is(&api::Error::AuthNotEnabled) => None,
                Err(error) => return Err(error),
            };
            let mut current = token
                .current
                .write()
                .unwrap_or_else(PoisonError::into_inner);
            *current = Current {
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
            None => self.renew_refused(current.value, None).await,
        }
    }

    /// Has a token that is young enough for a stream.
    pub(crate) async fn freshen_token(&self, end: Option<Instant>) -> Result<(), Error> {
        let current = self.shared.token.current();
        if current.since.is_some_and(|since| since.elapsed() < YOUNG) {
            return Ok(());
        }
        self.renew_token(current.value, end).await
    }
}
