//! Auth API: caller identification, permission checks, logins, and changes to users and roles.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use api::Error;
use api::etcdserverpb as pb;
use apply::{Op, Response};
use auth::{AuthInfo, AuthOp, AuthResponse, Credentials, Identity, Login};
use futures_util::FutureExt as _;
use member_api::{Auth, Caller, Requirement};
use tokio::sync::oneshot;

use crate::Member;
use crate::log::Read;
use crate::rpc::kv::expect_response;

/// How often a request polls the applied index when its token comes from an entry that is not
/// applied here yet.
const TOKEN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Maximum length of the user name in the log line of a failed login. Any client can choose it.
const MAX_LOGGED_NAME_BYTES: usize = 256;

/// Logs a login that failed because of its name or password.
fn log_failed_login(name: &str, error: &Error) {
    if matches!(error, Error::AuthFailed | Error::NoPasswordUser) {
        let user = &name[..name.floor_char_boundary(MAX_LOGGED_NAME_BYTES)];
        // etcd logs the error of its auth package, not the one that the client gets.
        let error = error.to_string().replace("etcdserver:", "auth:");
        tracing::warn!(user, error, "invalid authentication was requested");
    }
}

/// Clears any password hash supplied by the client. Only members may set that field.
fn clear_password_hash(op: &mut AuthOp) {
    match op {
        AuthOp::UserAdd(request) => request.hashed_password.clear(),
        AuthOp::UserChangePassword(request) => request.hashed_password.clear(),
        _ => {}
    }
}

/// Fills `bytes` from a cryptographically secure source.
#[allow(clippy::disallowed_methods)] // salts and tokens are secrets, not decisions
fn fill_random(bytes: &mut [u8]) -> Result<(), Error> {
    aws_lc_rs::rand::fill(bytes).map_err(|_| {
        Error::other(
            api::Code::Internal,
            "failed to generate random bytes".to_owned(),
        )
    })
}

impl auth::Clock for Member {
    fn since_start(&self) -> Duration {
        self.now()
    }

    fn since_unix_epoch(&self) -> Duration {
        self.runtime.unix_time()
    }
}

impl Auth for Member {
    async fn authorize(&self, caller: &Caller, requirement: Requirement<'_>) -> Result<(), Error> {
        let check = || self.check_requirement(caller, requirement);
        match requirement {
            // A watcher is never checked again, and reads the history as soon as it exists.
            Requirement::Watch(..) => self.check_settled(check).await.map(drop),
            _ => check().await,
        }
    }

    async fn read_as<T, R>(
        &self,
        caller: &Caller,
        requirement: Requirement<'_>,
        read: impl FnOnce() -> R + Send,
    ) -> Result<T, Error>
    where
        T: Send,
        R: Future<Output = Result<T, Error>> + Send,
    {
        let check = || self.authorize(caller, requirement);
        self.read_permitted(check, |()| read()).await
    }

    async fn pin_identity(&self, caller: &Caller) -> Caller {
        match (caller, self.identify(caller).await) {
            (Caller::Token(_), Ok(Some(info))) => Caller::CommonName(info.username),
            _ => caller.clone(),
        }
    }

    async fn auth(&self, caller: &Caller, mut op: AuthOp) -> Result<AuthResponse, Error> {
        if let Some(status) = crate::compat::gate::local_auth_status(self, &op).await? {
            return Ok(status);
        }
        self.prepare_password(&mut op).await?;
        Ok(expect_response!(
            self.propose_for(caller, Op::Auth(op)).await?,
            Auth
        ))
    }

    /// Exchanges a password for a token. The password is checked again if users, roles or
    /// permissions changed before the login was applied.
    async fn authenticate(
        &self,
        client: Option<SocketAddr>,
        request: pb::AuthenticateRequest,
    ) -> Result<String, Error> {
        self.linearizable().await?;
        loop {
            let checked = self
                .check_password(client, &request.name, &request.password)
                .await;
            let revision = checked.inspect_err(|error| log_failed_login(&request.name, error))?;
            let login = self.propose_login(&request.name).await?;
            if login.revision == revision {
                return self.auth.finish_login(login, self);
            }
            tracing::info!("revision when password checked became stale; retrying");
        }
    }
}

impl Member {
    /// Checks a requirement against the local auth store, even if that is not the cluster's yet. Requests of
    /// clients must use [`Auth::authorize`] instead.
    pub(crate) async fn check_requirement(
        &self,
        caller: &Caller,
        requirement: Requirement<'_>,
    ) -> Result<(), Error> {
        if !self.auth.enabled() {
            return Ok(());
        }
        if requirement == Requirement::Overview && self.has_open_overview() {
            return Ok(());
        }
        let info = self.identify(caller).await?;
        let permissions = self.auth.permissions();
        match requirement {
            Requirement::User | Requirement::Overview => permissions.is_identified(info.is_some()),
            Requirement::Root => permissions.is_admin((&info).into()),
            Requirement::Watch(key, end) => permissions.check_watch((&info).into(), key, end),
        }
    }

    /// Identifies the caller. Waits if the token comes from an entry that only other members have
    /// applied so far.
    pub(crate) async fn identify(&self, caller: &Caller) -> Result<Option<AuthInfo>, Error> {
        match caller {
            Caller::Anonymous => Ok(None),
            // Authentication may be enabled by the time that the request is applied.
            Caller::CommonName(name) => Ok(Some(AuthInfo {
                username: Arc::clone(name),
                revision: self.auth.revision(),
            })),
            _ if !self.auth.enabled() => Ok(None),
            Caller::Root => Ok(Some(AuthInfo {
                username: "root".into(),
                revision: self.auth.revision(),
            })),
            Caller::Token(token) => {
                // Boxed, because waiting is rare and would enlarge the future of every request.
                Box::pin(self.identify_token(token)).await
            }
        }
    }

    /// Identifies the user of a token, whose login this member may not have applied yet.
    async fn identify_token(&self, token: &str) -> Result<Option<AuthInfo>, Error> {
        let deadline = self.runtime.now() + self.limits.request_timeout;
        // After a restore, the index in an old token may never come. A client that gives up before the
        // deadline would never learn that it must log in again, so a linearizable read ends the wait.
        let mut read = pin!(self.has_applied_all_logins().fuse());
        let mut is_current = false;
        loop {
            let credentials = Credentials::Token(token);
            // Tokens normally contain the index before their login, but not those of old releases.
            let rules = self.log.baseline().auth_rules();
            let applied = self.applied() + u64::from(rules.tokens_have_own_index());
            match self.auth.identify(&credentials, applied, self)? {
                Identity::Known(info) => return Ok(info),
                // The index comes from the client and is untrusted, so poll instead of registering
                // a waiter.
                Identity::AfterIndex(_) if is_current || self.runtime.now() >= deadline => {
                    return Err(Error::InvalidAuthToken);
                }
                Identity::AfterIndex(_) if self.is_stopping() => return Err(Error::Stopped),
                Identity::AfterIndex(_) => {
                    let outcome = self.runtime.timeout(TOKEN_POLL_INTERVAL, &mut read).await;
                    is_current = outcome == Some(true);
                }
            }
        }
    }

    /// Waits for a linearizable read, and returns whether it has succeeded. It never writes to the log,
    /// because any client can send a token.
    async fn has_applied_all_logins(&self) -> bool {
        match self.log.begin_read() {
            Ok(Read::Current) => true,
            Ok(Read::After(wait)) => wait.await.is_ok(),
            Ok(Read::NeedsProposal) | Err(_) => false,
        }
    }

    /// Proposes an operation without a user if this member is the leader of `term`, and waits until it
    /// is applied.
    pub(crate) async fn auth_as_leader(
        &self,
        term: u64,
        mut op: AuthOp,
    ) -> Result<AuthResponse, Error> {
        self.prepare_password(&mut op).await?;
        let proposed = self.log.propose(None, Op::Auth(op), Some(term));
        Ok(expect_response!(proposed.await?, Auth))
    }

    /// Gives an operation's password the form in which it is logged.
    async fn prepare_password(&self, op: &mut AuthOp) -> Result<(), Error> {
        if !self.log.baseline().has_password_hashes() {
            // Old releases do not support hashes in the log. Every member, this one included,
            // hashes the logged password itself.
            clear_password_hash(op);
        } else if let Some(password) = op.take_password() {
            let hash = self.hash_password(password).await?;
            op.set_hash(&hash);
        }
        Ok(())
    }

    async fn hash_password(&self, password: String) -> Result<String, Error> {
        let mut salt = [0; 16];
        fill_random(&mut salt)?;
        let (done, result) = oneshot::channel();
        // The caller may be gone by the time the hash is ready.
        let _interest = self.pools.passwords.hash(password, salt, move |hash| {
            let _ = done.send(hash);
        })?;
        Ok(result.await.map_err(|_| Error::TooManyRequests)??)
    }

    /// Verifies a user's password, and returns the auth revision at which it was valid.
    async fn check_password(
        &self,
        client: Option<SocketAddr>,
        name: &str,
        password: &str,
    ) -> Result<u64, Error> {
        let check = self.auth.permissions().login(name)?;
        let revision = check.revision;
        let (done, result) = oneshot::channel();
        let _interest = self
            .pools
            .passwords
            .check(client, check, password, move |is_valid| {
                let _ = done.send(is_valid);
            })?;
        // The pool drops a check to make room for a client that has fewer.
        if result.await.map_err(|_| Error::TooManyRequests)? {
            Ok(revision)
        } else {
            tracing::info!("user-name" = name, "invalid password");
            Err(Error::AuthFailed)
        }
    }

    async fn propose_login(&self, name: &str) -> Result<Login, Error> {
        let mut failed = Ok(());
        let simple_token = self
            .auth
            .provider()
            .token_prefix(|bytes| failed = fill_random(bytes));
        failed?;
        let op = AuthOp::Authenticate(pb::InternalAuthenticateRequest {
            name: name.to_owned(),
            simple_token,
            ..Default::default()
        });
        match expect_response!(self.propose(Op::Auth(op)).await?, Auth) {
            AuthResponse::Authenticate(login) => Ok(login),
            other => unreachable!("unexpected response to a login: {other:?}"),
        }
    }
}
