//! `--initial-auth-file`: seeds a new cluster with users and roles, and withholds the member from
//! clients until authentication is enabled. docs/internals/auth.md#seeding has the safety argument.

mod seed;
mod stage;

use std::sync::Arc;
use std::time::Duration;

use api::authpb::UserAddOptions;
use api::etcdserverpb as pb;
use auth::{AuthOp, AuthResponse};
use auth_file::SEEDING_USER;
use member::extension::{AuthSetup, Extension, Inspector, LeaderTransfer, MemberView};
use peer_transport::BoxFuture;
use tokio::sync::SetOnce;

pub use seed::{Reading, Seed, log_unread, read};
use stage::{Stage, has_published};

/// How often a waiting member checks its state.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Interval between two warnings of a waiting member.
const WARN_INTERVAL: Duration = Duration::from_secs(10);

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
    fn is_pending(&self) -> bool {
        self.stage() != Stage::Done
    }

    fn stage(&self) -> Stage {
        Stage::of(&self.view, &self.inspector, &self.setup)
    }

    async fn run(self: Arc<Self>) {
        let view = &self.view;
        let mut next_attempt = Duration::ZERO;
        let mut next_warning = view.now() + WARN_INTERVAL;
        let mut attempts = 0;
        while self.is_pending() {
            if view.is_stopping() {
                return;
            }
            if view.now() >= next_warning {
                match self.stage() {
                    Stage::New if self.seed.get().is_none() => log_unread(),
                    stage => stage.log_wait(),
                }
                next_warning = view.now() + WARN_INTERVAL;
            }
            // A leader that serves clients before the seeding has no file.
            let leader = view.leader();
            let is_needed =
                leader == view.id || view.membership().member(leader).is_some_and(has_published);
            if is_needed && view.now() >= next_attempt {
                if let Err(error) = self.attempt(leader, attempts).await {
                    tracing::warn!(%error, "failed to set up authentication; retrying");
                }
                attempts += 1;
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
    async fn attempt(&self, leader: u64, earlier_attempts: usize) -> Result<(), api::Error> {
        let term = self.view.raft_status().term;
        self.view.linearizable().await?;
        match (self.stage(), self.seed.get()) {
            (Stage::New, None) if leader == self.view.id => self.hand_over(earlier_attempts),
            (Stage::Done | Stage::Abandoned, _) | (Stage::New, None) => {}
            _ if leader != self.view.id => self.transfer.request(),
            (Stage::Enabled, _) => self.finish(term).await?,
            (Stage::New, Some(Err(error))) => self.setup.fail(error.to_string()),
            (Stage::New, Some(Ok(seed))) => {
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

    /// Leaves the seeding to another voter, whose file may have arrived. The voters take turns,
    /// because some may be down.
    fn hand_over(&self, turn: usize) {
        let others: Vec<u64> = self
            .view
            .membership()
            .members()
            .filter(|it| !it.is_learner && it.id != self.view.id)
            .map(|it| it.id)
            .collect();
        if let Some(at) = turn.checked_rem(others.len()) {
            self.transfer.start(others[at]);
        }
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
