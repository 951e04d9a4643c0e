//! The part of a start that asks the peers whether to obey `--force-new-cluster`.

use bootstrap::Marker;
use futures_util::future::join_all;
use membership::{InitialCluster, Member, Membership};

use super::Startup;
use crate::decision::Obstacle;
use crate::forcing::{Force, Roster, Verdict, judge};
use crate::protocol::{Status, Survivor};
use crate::record::{Record, Stage};

/// For how many election timeouts a member keeps asking peers that may be restarting along with it.
const GRACE_ELECTIONS: u32 = 3;

impl Startup {
    /// Returns whether member `id` forces a new cluster. Otherwise the flag is spent.
    pub(super) async fn obeys_force(&mut self, id: u64, cluster_id: u64) -> bool {
        let record = self.record.clone().filter(|record| record.id == id);
        if record.as_ref().is_some_and(|record| record.is_force_spent) {
            self.ignore_force("the previous start had it too");
            return false;
        }
        let own = Survivor {
            cluster_id,
            id,
            applied: self.dirs.stored_index(&self.env.fs).unwrap_or(0),
            is_catching_up: self.env.fs.exists(&self.dirs.marker(Marker::IncompleteLog)),
        };
        self.env.announcement.set(Status::Forcing(own));
        let (reason, cluster_id) = (self.reason_not_to_force(own).await, Some(cluster_id));
        self.env.announcement.set(Status::Starting { cluster_id });
        let Some(reason) = reason else {
            return true;
        };
        self.ignore_force(reason);
        // Loading the data takes time, and after a crash the peers may be unreachable.
        // `Arrival::confirm` repeats a failed write, and reports it.
        let record = record.unwrap_or_else(|| Record::new(&self.config.name, id, Stage::Started));
        let _ = self.write_record(record);
        false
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

    async fn reason_not_to_force(&mut self, own: Survivor) -> Option<&'static str> {
        let roster = Roster::new(self.listed_peers(), &self.stored_peers(own.id));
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

    /// Returns the members other than `id` that the data directory knows.
    fn stored_peers(&self, id: u64) -> Vec<Member> {
        let stored = self.dirs.stored_members(&self.env.fs, id);
        let members = stored.iter().flat_map(Membership::members);
        members.filter(|it| it.id != id).cloned().collect()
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
