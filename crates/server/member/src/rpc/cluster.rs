//! Cluster API: listing and changing the membership.

use std::time::Duration;

use api::etcdserverpb as pb;
use member_api::{Caller, Cluster, State as _};
use membership::{Change, Reconfiguration};

use crate::Member;
use crate::peer_api::promote_error;

/// How long a promotion waits for this member to apply what is committed.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay between attempts to forward a promotion to the leader.
const PROMOTE_RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// How often to check whether a change that one member has applied has reached another.
const CHANGE_POLL_INTERVAL: Duration = Duration::from_millis(5);

fn to_wire(member: &membership::Member) -> pb::Member {
    pb::Member {
        id: member.id,
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
        client_urls: member.client_urls.clone(),
        is_learner: member.is_learner,
    }
}

impl Cluster for Member {
    /// Adds a member and returns it. Its ID is derived from its URLs and the current time.
    async fn member_add(
        &self,
        peer_urls: Vec<String>,
        as_learner: bool,
    ) -> Result<pb::Member, api::Error> {
        let now = self.runtime.unix_time();
        let mut member = membership::Member::new("", &peer_urls, "", Some(now.as_secs() as i64));
        member.is_learner = as_learner;
        let added = to_wire(&member);
        self.add_member(member).await?;
        Ok(added)
    }

    async fn member_remove(&self, id: u64) -> Result<(), api::Error> {
        // Apply checks this too, but the entry must not reach the log: etcd members crash on it.
        if self.membership().is_last_voter(id) {
            return Err(membership::Error::LastVoter.into());
        }
        self.check_strict(Reconfiguration::Remove(id))?;
        self.propose_conf_change(&Change::Remove(id)).await?;
        if id == self.id {
            self.wait_for_peers_to_disconnect().await;
        }
        Ok(())
    }

    async fn member_update(&self, id: u64, peer_urls: Vec<String>) -> Result<(), api::Error> {
        self.propose_conf_change(&Change::Update { id, peer_urls })
            .await
    }

    /// Promotes a learner. Only the leader knows whether the learner is ready, so other members
    /// forward the request with the caller's token.
    async fn member_promote(&self, caller: &Caller, id: u64) -> Result<(), api::Error> {
        let token = match caller {
            Caller::Token(token) => Some(token.to_string()),
            Caller::Anonymous | Caller::CommonName(_) | Caller::Root => None,
        };
        let deadline = self.runtime.now() + self.limits.request_timeout;
        loop {
            if self.is_leader() {
                let result = self.promote_as_leader(id).await;
                return result.inspect_err(|error| self.count_failed_promotion(error));
            }
            for url in self.leader_urls().unwrap_or_default() {
                let timeout = self.limits.request_timeout;
                let token = token.as_deref();
                match self.network.promote(&url, id, token, timeout).await {
                    Ok(_) => {
                        self.wait_for_promotion(id).await;
                        return Ok(());
                    }
                    Err(peer_transport::ForwardError::Remote(error)) => match error {
                        peer_transport::PromoteError::NotFound => {
                            return Err(api::Error::MemberNotFound);
                        }
                        peer_transport::PromoteError::NotLearner => {
                            return Err(api::Error::MemberNotLearner);
                        }
                        peer_transport::PromoteError::NotReady => {
                            return Err(api::Error::LearnerNotReady);
                        }
                        peer_transport::PromoteError::Other(_) => {}
                    },
                    Err(error) => {
                        tracing::debug!(url, %error, "failed to have the leader promote a member");
                    }
                }
            }
            if self.is_stopping() {
                return Err(api::Error::Stopped);
            }
            if self.runtime.now() >= deadline {
                return Err(api::Error::Timeout);
            }
            self.runtime.sleep(PROMOTE_RETRY_INTERVAL).await;
        }
    }

    async fn member_list(&self, linearizable: bool) -> Result<Vec<pb::Member>, api::Error> {
        if linearizable {
            self.linearizable().await?;
        }
        Ok(self.membership().members().map(to_wire).collect())
    }
}

impl Member {
    /// Adds a member whose ID is already chosen.
    pub async fn add_member(&self, member: membership::Member) -> Result<(), api::Error> {
        let as_learner = member.is_learner;
        let addition = if as_learner {
            Reconfiguration::AddLearner
        } else {
            Reconfiguration::AddVoter
        };
        self.check_addition(addition).await?;
        self.propose_conf_change(&Change::Add { member, as_learner })
            .await
    }

    /// Runs the checks that precede the proposal of a new member.
    pub(crate) async fn check_addition(&self, addition: Reconfiguration) -> Result<(), api::Error> {
        // A new member needs a snapshot. This member cannot send one, and there is no other voter
        // that could.
        let is_only_voter = self.membership().is_last_voter(self.id);
        if is_only_voter
            && !self.limits.report_only
            && !self.store.corruption().unrepaired().is_empty()
        {
            return Err(api::Error::Corrupt);
        }
        if addition != Reconfiguration::AddVoter {
            crate::compat::gate::check_new_learner(self).await?;
        }
        self.check_strict(addition)
    }

    /// Waits briefly until the peers have dropped this removed member, which they do once the removal is
    /// durable there. The client may destroy this member as soon as it has the response, and a peer that
    /// has missed the commit could need its vote.
    async fn wait_for_peers_to_disconnect(&self) {
        let deadline = self.runtime.now() + self.intervals.leave;
        while self.network.active_peers() > 0
            && !self.is_stopping()
            && self.runtime.now() < deadline
        {
            self.runtime.sleep(CHANGE_POLL_INTERVAL).await;
        }
    }

    /// Waits until a forwarded promotion is applied locally. The response lists the local
    /// membership, which lags behind the leader's.
    async fn wait_for_promotion(&self, id: u64) {
        let deadline = self.runtime.now() + APPLY_TIMEOUT;
        let is_still_learner = || {
            let membership = self.membership();
            membership
                .member(id)
                .is_some_and(|member| member.is_learner)
        };
        while is_still_learner() && !self.is_stopping() && self.runtime.now() < deadline {
            self.runtime.sleep(CHANGE_POLL_INTERVAL).await;
        }
    }

    pub(crate) async fn promote_as_leader(&self, id: u64) -> Result<(), api::Error> {
        self.log.wait_applied_committed(APPLY_TIMEOUT).await?;
        let progress = self.log.progress().map_err(|_| api::Error::Stopped)?;
        let matched = |id: u64| progress.iter().find(|p| p.id == id).map(|p| p.matched);
        let learner = matched(id).ok_or(api::Error::MemberNotFound)?;
        let leader = matched(self.id).unwrap_or(0);
        if !membership::is_learner_ready(learner, leader) {
            tracing::error!(
                "learner-ready-percent" = learner as f64 / leader as f64,
                "ready-percent-threshold" = 0.9,
                "rejecting promote learner: learner is not ready"
            );
            return Err(api::Error::LearnerNotReady);
        }
        membership::check_promotable(self.membership().member(id))?;
        if self
            .extensions
            .any(|extension| extension.suspects_peer(id))
            .await
        {
            tracing::error!("learner-id" = %go_compat::Hex(id), "rejecting promote learner: its data is corrupt or incomplete");
            return Err(api::Error::LearnerNotReady);
        }
        self.check_strict(Reconfiguration::Promote(id))?;
        self.propose_conf_change(&Change::Promote(id)).await?;
        self.metrics.server.learner_promote_successes.inc();
        Ok(())
    }

    fn count_failed_promotion(&self, error: &api::Error) {
        let reason = promote_error(error).to_string();
        let failures = &self.metrics.server.learner_promote_failures;
        failures.with_label_values(&[&reason]).inc();
    }

    fn check_strict(&self, change: Reconfiguration) -> Result<(), api::Error> {
        if !self.limits.strict_reconfig {
            return Ok(());
        }
        let result = membership::check_strict(&self.membership(), change, &|id| self.link(id));
        result.inspect_err(|error| {
            let too_few_started = matches!(error, api::Error::MemberNotEnoughStarted);
            let request = match change {
                Reconfiguration::Remove(_) => "remove",
                Reconfiguration::Promote(_) => "promote",
                _ => "add",
            };
            let reason = if too_few_started {
                "not enough healthy members"
            } else {
                "local member has not been connected to majority peers, reconfigure breaks active quorum"
            };
            let message = format!("rejecting member {request} request; {reason}");
            let record = logging::Record::new(logging::Level::Warn, message)
                .field("local-member-id", go_compat::Hex(self.id))
                .field(format!("requested-member-{request}"), format!("{change:?}"))
                .field("error", error.to_string());
            logging::emit(&record);
        })
    }

    /// Proposes a membership change and waits until it is applied locally.
    async fn propose_conf_change(&self, change: &Change) -> Result<(), api::Error> {
        if self.is_stopping() {
            return Err(api::Error::Stopped);
        }
        let change = change.encode(self.log.next_id());
        self.log.propose_conf_change(&change).await?;
        let kind = change.r#type();
        let node_id = change.node_id;
        tracing::info!(
            "local-member-id" = %go_compat::Hex(self.id),
            "raft-conf-change" = format!("ConfChange{kind:?}"),
            "raft-conf-change-node-id" = %go_compat::Hex(node_id),
            "applied a configuration change through raft"
        );
        Ok(())
    }
}
