//! The turn to defragment, which only one member has at a time.
//!
//! There is no coordinator, because the leader may run etcd. A member first claims the turn and
//! then asks all others; it proceeds only if none of them has a claim. Of two members that claim at
//! once, at least one therefore sees the other. This needs no clock and no stored state.
//!
//! The exception is an unreachable learner, whose copy can overlap with another's until it notices.

use std::fmt;
use std::time::Duration;

use api::etcdserverpb::AlarmType;
use futures_util::future::join_all;
use go_compat::Hex;

use crate::{AutoDefrag, DefragPolicy, SpaceReport};

/// How many of a follower's check intervals the leader waits for it to become due as well.
const FOLLOWER_GRACE_INTERVALS: u32 = 2;
/// How long the leader waits for a follower's compaction, which may have failed.
const MAX_COMPACTION_WAIT: Duration = Duration::from_mins(30);

/// How far a member is in its turn to defragment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// The member has no claim.
    Idle,
    /// The member has claimed the turn and is asking the others.
    Claimed,
    /// The member has the turn.
    Held,
}

/// Why a member may not defragment now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// The member with this ID has the turn, or goes first.
    Queued(u64),
    /// The cluster is not healthy, for this reason.
    Unhealthy(String),
    /// A reader would keep the old file on the disk.
    LongReader,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Queued(id) => write!(f, "member {} goes first", Hex(*id)),
            Self::Unhealthy(reason) => f.write_str(reason),
            Self::LongReader => {
                f.write_str("a snapshot, a backup or another reader has the file open")
            }
        }
    }
}

impl AutoDefrag {
    /// Checks that all voters are reachable, caught up and intact. Returns the reports of the peers
    /// that have one. Learners do not affect availability, so they may be missing.
    pub(super) async fn survey_health(&self) -> Result<Vec<SpaceReport>, Obstacle> {
        // After this read, the member list includes every member that could have a claim.
        let read = self.member.linearizable();
        let Some(Ok(())) = self
            .member
            .runtime
            .timeout(self.member.intervals.peer_request, read)
            .await
        else {
            let reason = "this member has no leader or is not caught up";
            return Err(Obstacle::Unhealthy(reason.to_owned()));
        };
        let mut alarms = self.member.alarms().into_iter();
        if alarms.any(|alarm| alarm.alarm != AlarmType::Nospace as i32) {
            return Err(Obstacle::Unhealthy("a CORRUPT alarm is active".to_owned()));
        }
        let mut peers: Vec<_> = self.member.membership().members().cloned().collect();
        peers.retain(|peer| peer.id != self.member.id);
        let results = join_all(peers.iter().map(|peer| self.survey_peer(peer))).await;
        let mut reports = Vec::new();
        for (peer, result) in peers.iter().zip(results) {
            match result {
                // A learner may never get its turn, so the leader does not wait for it to be done.
                Ok(Some(report)) if peer.is_learner && !report.has_turn => {}
                Ok(report) => reports.extend(report),
                Err(_) if peer.is_learner => {}
                Err(reason) => {
                    let id = Hex(peer.id);
                    return Err(Obstacle::Unhealthy(format!("member {id} {reason}")));
                }
            }
        }
        Ok(reports)
    }

    async fn survey_peer(&self, peer: &membership::Member) -> Result<Option<SpaceReport>, String> {
        let urls = &peer.peer_urls;
        let timeout = self.member.intervals.peer_request;
        if !peer.is_learner {
            let read = self.peers.confirm_caught_up(urls, timeout).await;
            read.map_err(|error| format!("did not confirm that it is caught up: {error}"))?;
        }
        let report = self.fetch_report(peer, timeout).await;
        match report.map_err(|error| format!("is unreachable: {error}"))? {
            Some(report) if report.is_corrupt && !peer.is_learner => {
                Err("has corrupt data".to_owned())
            }
            report => Ok(report),
        }
    }

    /// Checks that the cluster is healthy and that no other member goes first. This member has been
    /// due for `waited`.
    pub(super) async fn check_turn(&self, waited: Duration) -> Result<(), Obstacle> {
        let compacted = self.storage.store.finished_compaction();
        let reports = self.survey_health().await?;
        let policy = &self.policy;
        let is_leader = self.member.is_leader();
        // During an alarm, a follower that would help to end it is due already.
        let has_grace = !self.member.has_no_space();
        let goes_first = |peer: &&SpaceReport| {
            let precedes_leader = precedes_leader(peer, compacted, waited)
                || has_grace && may_become_due(peer, policy, waited);
            peer.has_turn || is_leader && precedes_leader
        };
        match reports.iter().find(goes_first) {
            Some(peer) => Err(Obstacle::Queued(peer.id)),
            None if self.is_defragmenting() => Err(Obstacle::Queued(self.member.id)),
            None => Ok(()),
        }
    }
}

/// Returns whether a leader that has finished the compaction at `compacted`, and has been due for
/// `waited`, must wait for `peer`.
fn precedes_leader(peer: &SpaceReport, compacted: i64, waited: Duration) -> bool {
    let is_compacting =
        peer.interval_millis > 0 && peer.compacted < compacted && waited < MAX_COMPACTION_WAIT;
    peer.is_due || is_compacting
}

/// Returns whether a leader that has been due for `waited` still expects `peer` to become due.
/// Members notice that at slightly different times.
fn may_become_due(peer: &SpaceReport, policy: &DefragPolicy, waited: Duration) -> bool {
    let grace =
        Duration::from_millis(peer.interval_millis).saturating_mul(FOLLOWER_GRACE_INTERVALS);
    waited < grace && policy.is_oversized(peer.size, peer.in_use)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_waits_only_for_members_that_will_defragment() {
        let policy = DefragPolicy {
            is_enabled: true,
            interval: Duration::from_secs(1),
            nospace_retention: None,
            size_factor: 2.0,
            min_gain_bytes: 100,
        };
        let waits = |peer, seconds| {
            let waited = Duration::from_secs(seconds);
            precedes_leader(&peer, 7, waited) || may_become_due(&peer, &policy, waited)
        };
        let done = SpaceReport {
            size: 1000,
            in_use: 900,
            compacted: 7,
            interval_millis: 10_000,
            ..SpaceReport::default()
        };
        assert!(!waits(done, 0));
        assert!(waits(
            SpaceReport {
                is_due: true,
                ..done
            },
            1000
        ));
        assert!(waits(
            SpaceReport {
                compacted: 6,
                ..done
            },
            1000
        ));
        let never_compacted = SpaceReport {
            compacted: 6,
            ..done
        };
        assert!(!waits(never_compacted, MAX_COMPACTION_WAIT.as_secs()));
        let oversized = SpaceReport { in_use: 10, ..done };
        assert!(waits(oversized, 19));
        assert!(!waits(oversized, 20), "it may be backing off");
        let without_flag = SpaceReport {
            interval_millis: 0,
            compacted: 6,
            ..oversized
        };
        assert!(!waits(without_flag, 0));
    }
}
