//! `--initial-auth-file`: seeds a cluster that has no users, and withholds the member from clients
//! until authentication is enabled.
//!
//! The leader proposes ordinary auth entries. It adds the user `stele-initial-auth`, adds the
//! file's roles and users, enables authentication, and deletes that user, which thus marks an
//! interrupted seeding. The record `authEnabled` is absent until authentication is first enabled,
//! and so tells `auth disable` from a cluster that never had authentication.
//!
//! * **No client comes first.** Until the seeding is done, the member serves no client, and a voter
//!   does not publish itself. A member acts, or refuses to start, only after a linearizable read,
//!   because its own auth store may be outdated.
//! * **Files never mix.** The proposals of an attempt are bound to its term. If it finds the
//!   marking user, it first deletes all other users and roles. All entries but the last are
//!   anonymous, so they have no effect once authentication is enabled.
//! * **Some voter does the work.** The leader may lack the flag, so a follower asks for the
//!   leadership when the auth revision stops rising. A leader that is still reading its file from a
//!   pipe hands the leadership to another voter.

mod seed;
mod stage;

use std::sync::Arc;
use std::time::Duration;

use api::authpb::UserAddOptions;
use api::etcdserverpb as pb;
use auth::{AuthOp, AuthResponse, Switch};
use auth_file::SEEDING_USER;
use member::extension::{AuthSetup, Extension, LeaderTransfer, MemberView};
use membership::Version;
use peer_transport::BoxFuture;
use tokio::sync::SetOnce;

use seed::Content;
pub use seed::{Reading, Seed, log_unread, read};
use stage::{Stage, UNPROTECTED};

/// How often a waiting member checks its state.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Interval between two warnings of a waiting member.
const WARN_INTERVAL: Duration = Duration::from_secs(10);
/// What the status and the log say after `auth disable`.
const DISABLED: &str = "authentication was disabled, although --initial-auth-file is set; run \
    'etcdctl auth enable', or remove the flag";

/// The extension.
pub struct InitialAuth {
    seed: Seed,
    view: MemberView,
    setup: AuthSetup,
    transfer: LeaderTransfer,
    done: SetOnce<()>,
}

impl InitialAuth {
    /// Creates the extension. An error in `seed` stops the member only if it has to seed.
    pub fn new(seed: Seed, view: MemberView, setup: AuthSetup, transfer: LeaderTransfer) -> Self {
        Self {
            seed,
            view,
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
        Stage::of(&self.setup.permissions())
    }

    fn is_disabled(&self) -> bool {
        self.setup.permissions().switch() == Switch::Disabled
    }

    fn is_learner(&self) -> bool {
        let membership = self.view.membership();
        membership.local().is_some_and(|own| own.is_learner)
    }

    async fn run(self: Arc<Self>) {
        let view = &self.view;
        if !self.set_up().await {
            return;
        }
        let _ = self.done.set(());
        // The local state may be from before authentication was enabled again.
        while !view.is_published() && !view.is_stopping() {
            view.runtime.sleep(POLL_INTERVAL).await;
        }
        if view.is_published() && self.is_disabled() {
            tracing::warn!("{DISABLED}");
        }
    }

    /// Waits until the cluster is seeded, and does that if the leader does not. Returns false if the
    /// member stops first.
    async fn set_up(&self) -> bool {
        let view = &self.view;
        let mut next_attempt = Duration::ZERO;
        let mut next_warning = view.now() + WARN_INTERVAL;
        let mut attempts = 0;
        let mut progress = None;
        let mut progressed_at = Duration::ZERO;
        while self.is_pending() {
            if view.is_stopping() {
                return false;
            }
            if view.now() >= next_warning {
                self.log_wait();
                next_warning = view.now() + WARN_INTERVAL;
            }
            let leader = view.leader();
            let current = (leader, self.setup.permissions().revision());
            if progress.replace(current) != Some(current) {
                progressed_at = view.now();
            }
            if view.now() >= next_attempt && self.is_turn(leader, progressed_at) {
                if let Err(error) = self.attempt(leader, attempts).await {
                    tracing::warn!(%error, "failed to set up authentication; retrying");
                }
                attempts += 1;
                // A transfer blocks proposals for up to one election timeout.
                next_attempt = view.now() + 2 * view.limits.election_timeout;
            }
            view.runtime.sleep(POLL_INTERVAL).await;
        }
        true
    }

    /// Returns whether this member has to act. A follower cannot tell whether the leader has the file,
    /// so it waits for as long as the leader makes progress. Otherwise the members of a cluster that
    /// restarts with the flag would keep interrupting each other.
    fn is_turn(&self, leader: u64, progressed_at: Duration) -> bool {
        let view = &self.view;
        let stage = self.stage();
        // A leader without the file publishes itself at once.
        let has_published = |member: &membership::Member| !member.client_urls.is_empty();
        let may_lack_file = view.membership().member(leader).is_some_and(has_published);
        let is_overdue =
            view.now() >= progressed_at + stage.patience() * view.limits.election_timeout;
        leader == view.id
            || leader != 0 && stage == Stage::Unprotected
            || may_lack_file && is_overdue
    }

    fn log_wait(&self) {
        let hint = match self.stage() {
            Stage::Empty | Stage::Begun if self.seed.get().is_none() => return log_unread(),
            Stage::Empty | Stage::Begun if self.is_learner() => {
                "a learner cannot do the setup; promote it, or restart a voter with --initial-auth-file"
            }
            Stage::Unprotected => UNPROTECTED,
            _ => "the setup needs a quorum",
        };
        tracing::warn!(hint, "serving no clients until authentication is set up");
    }

    /// Finishes the seeding within the current term, or asks `leader` for the leadership.
    async fn attempt(&self, leader: u64, earlier_attempts: usize) -> Result<(), api::Error> {
        let term = self.view.raft_status().term;
        let before = self.stage();
        self.view.linearizable().await?;
        let is_leader = leader == self.view.id;
        match (self.stage(), self.seed.get()) {
            (Stage::Done, _) => {}
            (stage, _) if stage != before && !is_leader => {}
            (Stage::Enabled, _) => self.finish().await?,
            (Stage::Unprotected, _) => self.refuse(UNPROTECTED.to_owned()).await,
            (_, None) if is_leader => self.hand_over(earlier_attempts),
            (_, None) => {}
            (_, Some(Err(error))) => self.refuse(error.to_string()).await,
            (_, Some(Ok(content))) if self.would_accept_empty_password(content) => {
                let error = "no-password needs a cluster of 3.4 or later; older members would accept an empty password";
                self.refuse(error.to_owned()).await;
            }
            (_, Some(Ok(content))) if is_leader => self.apply(term, content).await?,
            (_, Some(Ok(_))) => self.transfer.request(),
        }
        Ok(())
    }

    fn would_accept_empty_password(&self, content: &Content) -> bool {
        content.has_user_without_password() && self.view.membership().predates(Version::V3_4)
    }

    /// Fails the start unless the auth store changes within a grace period. Other members need the
    /// quorum for that long to reach the same result.
    async fn refuse(&self, error: String) {
        let state = || (self.stage(), self.setup.permissions().revision());
        let before = state();
        self.view
            .runtime
            .sleep(2 * self.view.limits.election_timeout)
            .await;
        if state() == before {
            self.setup.fail(error);
        }
    }

    async fn apply(&self, term: u64, content: &Content) -> Result<(), api::Error> {
        self.begin(term).await?;
        let enable = AuthOp::Enable(pb::AuthEnableRequest {});
        for op in content.current_requests().into_iter().chain([enable]) {
            match (self.setup.propose(term, op.clone()).await, &op) {
                // A cluster without users can have roles, whose permissions the file replaces.
                (Err(api::Error::RoleAlreadyExist), AuthOp::RoleAdd(add)) => {
                    let role = add.name.clone();
                    let delete = AuthOp::RoleDelete(pb::AuthRoleDeleteRequest { role });
                    self.setup.propose(term, delete).await?;
                    self.setup.propose(term, op.clone()).await?;
                }
                (result, _) => drop(result?),
            }
        }
        self.finish().await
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

    async fn finish(&self) -> Result<(), api::Error> {
        let name = SEEDING_USER.into();
        let op = AuthOp::UserDelete(pb::AuthUserDeleteRequest { name });
        self.setup.propose_as_root(op).await?;
        tracing::info!("set up authentication from --initial-auth-file");
        Ok(())
    }
}

impl Extension for InitialAuth {
    fn start(self: Arc<Self>) {
        self.view.clone().spawn(self.run());
    }

    /// A learner cannot lead, and so cannot seed. It publishes itself first, because `--auto-join`
    /// promotes it only then.
    fn before_serving(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            while !self.done.initialized() && !self.is_learner() {
                self.view.runtime.sleep(POLL_INTERVAL).await;
            }
        })
    }

    fn before_ready(&self) -> BoxFuture<'_, ()> {
        Box::pin(async { *self.done.wait().await })
    }

    fn status_errors(&self) -> Vec<String> {
        Vec::from_iter(self.is_disabled().then(|| DISABLED.to_owned()))
    }
}
