//! The part of a start that asks the peers whether to obey `--force-new-cluster`.

use data_dir::{JoinRecord, JoinStage};
use futures_util::future::join_all;
use membership::{InitialCluster, Member, Membership};

use super::Startup;
use crate::decision::Obstacle;
use crate::forcing::{Force, Roster, Verdict, judge};
use crate::protocol::{Status, Survivor, shares_url};

/// For how many election timeouts a member keeps asking peers that may be restarting along with it.
const GRACE_ELECTIONS: u32 = 3;

impl Startup {
    /// Returns whether member `id` forces a new cluster. Otherwise the flag is spent.
    pub(super) async fn obeys_force(&mut self, id: u64, cluster_id: u64) -> bool {
        let record = self.record.clone().filter(|record| record.id == id);
        let is_spent = record.as_ref().is_some_and(|it| it.is_force_spent);
        let is_removed = record
            .as_ref()
            .is_some_and(|it| it.stage == JoinStage::Removed);
        let stored = self.dirs.stored_members(&self.env.fs, id);
        let members = stored.iter().flat_map(Membership::members);
        let peers: Vec<Member> = members.filter(|it| it.id != id).cloned().collect();
        let own = Survivor {
            cluster_id,
            id,
            applied: self.dirs.stored_index(&self.env.fs).unwrap_or(0),
            is_catching_up: self.dirs.local_state(self.env.fs.as_ref()).gap.is_some(),
        };
        // A copy that ignored the flag would act as the original in the original's cluster.
        if let Some(original) = stored.as_ref().and_then(Membership::local)
            && !is_removed
            && !peers.is_empty()
            && self.runs_elsewhere(own, original).await
            && !self.has_moved(own, &peers).await
        {
            return true;
        }
        if is_spent {
            self.ignore_force("the previous start had it too");
            return false;
        }
        self.env.announcement.set(Status::Forcing(own));
        let reason = self.reason_not_to_force(own, &peers).await;
        let cluster_id = Some(cluster_id);
        self.env.announcement.set(Status::Starting { cluster_id });
        let Some(reason) = reason else {
            return true;
        };
        self.ignore_force(reason);
        // Loading the data takes time, and after a crash the peers may be unreachable.
        // `Arrival::confirm` repeats a failed write, and reports it.
        let record =
            record.unwrap_or_else(|| JoinRecord::new(&self.config.name, id, JoinStage::Started));
        let _ = self.write_record(record);
        false
    }

    /// Returns whether this process neither advertises a peer URL of the `stored` member nor responds
    /// at one. The flags alone prove nothing, because a restart works with outdated ones.
    async fn runs_elsewhere(&self, own: Survivor, stored: &Member) -> bool {
        if self.advertises(stored) {
            return false;
        }
        self.env.announcement.set(Status::Forcing(own));
        let deadline = self.env.runtime.now() + GRACE_ELECTIONS * self.config.election_timeout;
        let mut status = self.status_of(stored).await;
        while status.is_err() && self.env.runtime.now() < deadline {
            self.env.runtime.sleep(self.pause()).await;
            status = self.status_of(stored).await;
        }
        let cluster_id = Some(own.cluster_id);
        self.env.announcement.set(Status::Starting { cluster_id });
        !status.is_ok_and(|it| it == Status::Forcing(own))
    }

    /// Returns whether a peer lists this member at the advertised address, as it does after a
    /// `member update` that the member itself has missed.
    async fn has_moved(&self, own: Survivor, peers: &[Member]) -> bool {
        let statuses = join_all(peers.iter().map(|peer| self.status_of(peer))).await;
        statuses.iter().any(|status| match status {
            Ok(Status::Running(view)) if view.cluster_id == own.cluster_id => {
                view.member(own.id).is_some_and(|it| self.advertises(it))
            }
            _ => false,
        })
    }

    fn advertises(&self, member: &Member) -> bool {
        let urls = self.config.advertise_peer_urls.iter();
        shares_url(member, &urls.map(ToString::to_string).collect::<Vec<_>>())
    }

    /// Disarms the flag, if it is set.
    pub(super) fn ignore_force(&mut self, reason: &str) {
        if self.force == Force::Armed {
            self.force = Force::Ignored;
            tracing::warn!(
                reason,
                hint = "remove the flag; it takes effect again only after a start without it",
                "ignoring --force-new-cluster"
            );
        }
    }

    async fn reason_not_to_force(
        &mut self,
        own: Survivor,
        stored: &[Member],
    ) -> Option<&'static str> {
        let roster = Roster::new(self.listed_peers(), stored);
        let peers = &roster.peers;
        let deadline = self.env.runtime.now() + GRACE_ELECTIONS * self.config.election_timeout;
        loop {
            let is_overdue = self.env.runtime.now() >= deadline;
            let statuses = join_all(peers.iter().map(|peer| self.status_of(peer))).await;
            let missing = peers.iter().zip(&statuses).filter_map(|(peer, status)| {
                Some((peer.name.clone(), status.as_ref().err()?.to_string()))
            });
            let missing = missing.collect();
            let statuses: Vec<_> = statuses.into_iter().map(Result::ok).collect();
            let reason = match judge(own, &roster, &statuses, is_overdue) {
                Verdict::Force => return None,
                Verdict::Ignore(reason) => return Some(reason),
                Verdict::Wait(reason) => format!("not forcing a new cluster yet: {reason}"),
            };
            let restore = None;
            self.wait(&Obstacle {
                reason,
                missing,
                restore,
            })
            .await;
        }
    }

    /// Returns the other listed members. A restart does not require a valid list.
    fn listed_peers(&self) -> Vec<Member> {
        let listed = InitialCluster::parse(&self.config.initial_cluster).unwrap_or_default();
        let peers = listed.iter().filter(|(name, _)| *name != self.config.name);
        peers
            .map(|(name, urls)| Member {
                name: name.to_owned(),
                peer_urls: urls.iter().map(ToString::to_string).collect(),
                ..Member::default()
            })
            .collect()
    }
}
