//! The view of permissions and tokens that all threads share.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use aws_lc_rs::digest;

use crate::generation::{Counter, Generation, Replacement};
use crate::identity::{AuthInfo, Credentials};
use crate::permissions::Permissions;
use crate::response::Login;
use crate::token::{TokenProvider, simple_token_index};

/// The clocks for token expiry.
pub trait Clock {
    /// Returns the member's monotonic time, on the same clock as [`Entry::now`](crate::Entry).
    fn since_start(&self) -> Duration;
    /// Returns the time since the Unix epoch, for JWTs.
    fn since_unix_epoch(&self) -> Duration;
}

/// The result of identifying a request's user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    /// The authenticated user, or `None` for an anonymous request.
    Known(Option<AuthInfo>),
    /// The token may come from an entry that this member has not applied yet. Retry once it has
    /// applied this index. The client controls the index, so the wait must not outlive the request.
    AfterIndex(u64),
}

/// The permissions and tokens that all threads of a member share. Reading the permissions takes no
/// lock.
#[derive(Debug)]
pub struct AuthView {
    permissions: ArcSwap<Permissions>,
    /// A copy of the flag in `permissions`, since every request reads it.
    enabled: AtomicBool,
    generation: Counter,
    provider: TokenProvider,
}

impl AuthView {
    /// Creates a view that has no users until an [`AuthStore`](crate::AuthStore) is opened with it.
    pub fn new(provider: TokenProvider) -> Arc<Self> {
        Arc::new(Self {
            permissions: ArcSwap::default(),
            enabled: AtomicBool::new(false),
            generation: Counter::default(),
            provider,
        })
    }

    pub(crate) fn publish(&self, permissions: Arc<Permissions>) {
        let enabled = permissions.enabled();
        self.permissions.store(permissions);
        self.enabled.store(enabled, Ordering::Release);
        // Without authentication, no caller can have lost a permission.
        if enabled {
            self.generation.record_change();
        }
    }

    /// Returns the generation of the permissions.
    pub fn generation(&self) -> Generation {
        self.generation.get()
    }

    /// Announces that the keys and the permissions are about to be replaced by those of another
    /// database.
    pub fn begin_replacement(&self) -> Replacement {
        self.generation.begin_replacement()
    }

    /// Returns the current permissions for a single check. Use [`AuthView::permissions_owned`] to
    /// hold them longer.
    pub fn permissions(&self) -> Guard<Arc<Permissions>> {
        self.permissions.load()
    }

    /// Returns the current permissions as an `Arc` that may be held for long.
    pub fn permissions_owned(&self) -> Arc<Permissions> {
        self.permissions.load_full()
    }

    /// Returns whether authentication is enabled.
    pub fn enabled(&self) -> bool {
        self.enabled.load(Ordering::Acquire)
    }

    /// Returns the auth revision.
    pub fn revision(&self) -> u64 {
        self.permissions.load().revision()
    }

    /// Returns the token provider.
    pub fn provider(&self) -> &TokenProvider {
        &self.provider
    }

    /// Identifies the user of a request. `applied` is this member's applied index. While
    /// authentication is disabled, tokens are ignored but a common name is still used, as in etcd.
    pub fn identify(
        &self,
        credentials: &Credentials<'_>,
        applied: u64,
        clock: &impl Clock,
    ) -> Result<Identity, api::Error> {
        let known = match *credentials {
            Credentials::None => None,
            Credentials::CommonName(name) => Some(AuthInfo {
                username: name.into(),
                revision: self.revision(),
            }),
            Credentials::Token(_) if !self.enabled() => None,
            Credentials::Token(token) => match self.token_user(token, clock) {
                Some(info) => Some(info),
                None => {
                    let pending = self.login_index(token).filter(|index| *index > applied);
                    return pending
                        .map(Identity::AfterIndex)
                        .ok_or_else(|| reject_token(token));
                }
            },
        };
        Ok(Identity::Known(known))
    }

    /// Returns the user of a token, or `None` if it is not valid. Logs nothing.
    pub fn user_of_token(&self, token: &str, clock: &impl Clock) -> Option<Arc<str>> {
        Some(self.token_user(token, clock)?.username)
    }

    /// Returns the log index of the login that created a simple token. The token contains the
    /// previous index.
    fn login_index(&self, token: &str) -> Option<u64> {
        match self.provider {
            TokenProvider::Simple(_) => Some(simple_token_index(token)?.saturating_add(1)),
            TokenProvider::Disabled | TokenProvider::Jwt(_) => None,
        }
    }

    /// Returns the user of a valid token. A simple token gets the current auth revision, whereas a
    /// JWT carries its own.
    fn token_user(&self, token: &str, clock: &impl Clock) -> Option<AuthInfo> {
        match &self.provider {
            TokenProvider::Disabled => None,
            TokenProvider::Jwt(jwt) => jwt.verify(token, clock.since_unix_epoch()),
            TokenProvider::Simple(tokens) => {
                // Read the revision first, so that a token is never paired with the revision of a
                // change that invalidated it.
                let revision = self.revision();
                let username = tokens.lookup(token, clock.since_start())?;
                Some(AuthInfo { username, revision })
            }
        }
    }

    /// Returns the token for an applied login: the replicated simple token, or a newly signed JWT.
    pub fn finish_login(&self, login: Login, clock: &impl Clock) -> Result<String, api::Error> {
        match &self.provider {
            TokenProvider::Jwt(jwt) => {
                let info = AuthInfo {
                    username: login.username,
                    revision: login.revision,
                };
                jwt.sign(&info, clock.since_unix_epoch())
            }
            TokenProvider::Simple(_) | TokenProvider::Disabled => Ok(login.token),
        }
    }

    /// Checks after a read that the auth revision of its permission check is still current.
    pub fn still_current(&self, info: Option<&AuthInfo>) -> Result<(), api::Error> {
        match info {
            Some(info)
                if self.enabled() && info.revision != 0 && info.revision != self.revision() =>
            {
                Err(api::Error::AuthOldRevision)
            }
            _ => Ok(()),
        }
    }
}

/// Logs an invalid token and returns the error. Only a fingerprint is logged, never the token
/// itself.
fn reject_token(token: &str) -> api::Error {
    let hash = digest::digest(&digest::SHA256, token.as_bytes());
    let mut fingerprint = String::new();
    for byte in &hash.as_ref()[..6] {
        let _ = write!(fingerprint, "{byte:02x}");
    }
    tracing::warn!("token-fingerprint" = fingerprint, "invalid auth token");
    api::Error::InvalidAuthToken
}
