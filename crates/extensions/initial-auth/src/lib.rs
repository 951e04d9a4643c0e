//! `--initial-auth-file`: seeds a new cluster with users and roles, and withholds the member from
//! clients until authentication is enabled. docs/internals/auth.md#seeding has the safety argument.

mod stage;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::authpb::UserAddOptions;
use api::etcdserverpb as pb;
use auth::{AuthOp, AuthResponse};
use auth_file::{Accounts, AuthFile, ROOT, SEEDING_USER};
use member::extension::{AuthSetup, Extension, Inspector, LeaderTransfer, MemberView};
use peer_transport::BoxFuture;
use tokio::sync::SetOnce;

use stage::{Stage, has_published};

/// How often a waiting member checks its state.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Interval between two warnings of a waiting member.
const WARN_INTERVAL: Duration = Duration::from_secs(10);

/// The content of a file, or what is wrong with the file.
pub type Seed = Result<Content, auth_file::Error>;

/// The users and roles of a file.
pub struct Content {
    /// The requests that create them.
    requests: Vec<AuthOp>,
    /// The file, if it can be read again.
    path: Option<PathBuf>,
}

impl Content {
    /// Returns the requests for what the file holds now. A member can wait long for its peers, and
    /// the passwords may be changed meanwhile.
    fn current_requests(&self) -> Vec<AuthOp> {
        match self.path.as_deref().map(read) {
            Some(Ok(current)) => return current.requests,
            Some(Err(error)) => tracing::warn!(
                %error,
                "failed to read --initial-auth-file again; using its content from this member's start"
            ),
            None => {}
        }
        self.requests.clone()
    }
}

/// Reads the file and its passwords.
pub fn read(path: &Path) -> Seed {
    let file = AuthFile::read_at_start(path)?;
    for error in &file.warnings {
        tracing::warn!(%error, "possible mistake in --initial-auth-file");
    }
    file.require_root()?;
    let root_role = AuthOp::RoleAdd(pb::AuthRoleAddRequest { name: ROOT.into() });
    let changes = file.plan(&Accounts::default())?.into_iter().map(|it| it.op);
    Ok(Content {
        requests: std::iter::once(root_role).chain(changes).collect(),
        path: file.is_rereadable.then(|| path.to_owned()),
    })
}

/// The extension.
pub struct InitialAuth {
    seed: Seed,
    view: MemberView,
    inspector: Inspector,
    setup: AuthSetup,
    transfer: LeaderTransfer,
    done: SetOnce<()>,
}

impl InitialAuth {
    /// Creates the extension. An error in `seed` stops the member only if it has to seed.
    pub fn new(
        seed: Seed,
        view: MemberView,
        inspector: Inspector,
        setup: AuthSetup,
        transfer: LeaderTransfer,
    ) -> Self {
        Self {
            seed,
            view,
            inspector,
            setup,
            transfer,
            done: SetOnce::new(),
        }
    }

    /// Returns whether clients have to wait, as far as this member has applied the log.
    pub fn is_pending(&self) -> bool {
        self.stage() != Stage::Done
    }

    fn stage(&self) -> Stage {
        Stage::of(&self.view, &self.inspector, &self.setup)
    }

    async fn run(self: Arc<Self>) {
        let view = &self.view;
        let (mut next_attempt, mut next_warning) = (Duration::ZERO, view.now() + WARN_INTERVAL);
        while self.is_pending() {
            if view.is_stopping() {
                return;
            }
            if view.now() >= next_warning {
                self.stage().log_wait();
                next_warning = view.now() + WARN_INTERVAL;
            }
            // A leader that serves clients before the seeding has no file.
            let leader = view.leader();
            let is_needed =
                leader == view.id || view.membership().member(leader).is_some_and(has_published);
            if is_needed && view.now() >= next_attempt {
                if let Err(error) = self.attempt(leader).await {
                    tracing::warn!(%error, "failed to set up authentication; retrying");
                }
                // A transfer blocks proposals for up to one election timeout.
                next_attempt = view.now() + 2 * view.limits.election_timeout;
            }
            view.runtime.sleep(POLL_INTERVAL).await;
        }
        let _ = self.done.set(());
        // The local state may be from before authentication was enabled.
        while !view.is_published() && !view.is_stopping() {
            view.runtime.sleep(POLL_INTERVAL).await;
        }
        if view.is_published() && !self.inspector.is_auth_enabled() {
            tracing::warn!(
                hint = "run 'etcdctl auth apply FILE' and 'etcdctl auth enable'",
                "authentication is disabled, and --initial-auth-file applies only to a new cluster"
            );
        }
    }

    /// Finishes the seeding within the current term, or asks `leader` for the leadership.
    async fn attempt(&self, leader: u64) -> Result<(), api::Error> {
        let term = self.view.raft_status().term;
        self.view.linearizable().await?;
        match (self.stage(), &self.seed) {
            (Stage::Done | Stage::Abandoned, _) => {}
            _ if leader != self.view.id => self.transfer.request(),
            (Stage::Enabled, _) => self.finish(term).await?,
            (Stage::New, Err(error)) => self.setup.fail(error.to_string()),
            (Stage::New, Ok(seed)) => {
                self.begin(term).await?;
                let enable = AuthOp::Enable(pb::AuthEnableRequest {});
                for op in seed.current_requests().into_iter().chain([enable]) {
                    self.setup.propose(term, op).await?;
                }
                self.finish(term).await?;
            }
        }
        Ok(())
    }

    /// Marks the seeding as begun, and deletes what an earlier attempt has created, possibly from
    /// another file.
    async fn begin(&self, term: u64) -> Result<(), api::Error> {
        let propose = |op| self.setup.propose(term, op);
        let marker = AuthOp::UserAdd(pb::AuthUserAddRequest {
            name: SEEDING_USER.into(),
            options: Some(UserAddOptions { no_password: true }),
            ..Default::default()
        });
        match propose(marker).await {
            Err(api::Error::UserAlreadyExist) => {}
            result => return result.map(drop),
        }
        tracing::info!("resuming the interrupted setup of authentication");
        let users = propose(AuthOp::UserList(pb::AuthUserListRequest {})).await?;
        let roles = propose(AuthOp::RoleList(pb::AuthRoleListRequest {})).await?;
        let (AuthResponse::UserList(users), AuthResponse::RoleList(roles)) = (users, roles) else {
            unreachable!("a response has the type of its request");
        };
        for name in users.users.into_iter().filter(|name| name != SEEDING_USER) {
            propose(AuthOp::UserDelete(pb::AuthUserDeleteRequest { name })).await?;
        }
        for role in roles.roles {
            propose(AuthOp::RoleDelete(pb::AuthRoleDeleteRequest { role })).await?;
        }
        Ok(())
    }

    async fn finish(&self, term: u64) -> Result<(), api::Error> {
        let name = SEEDING_USER.into();
        let op = AuthOp::UserDelete(pb::AuthUserDeleteRequest { name });
        self.setup.propose_as_root(term, op).await?;
        tracing::info!("set up authentication from --initial-auth-file");
        Ok(())
    }
}

impl Extension for InitialAuth {
    fn start(self: Arc<Self>) {
        self.view.clone().spawn(self.run());
    }

    fn before_serving(&self) -> BoxFuture<'_, ()> {
        Box::pin(async { *self.done.wait().await })
    }
}
