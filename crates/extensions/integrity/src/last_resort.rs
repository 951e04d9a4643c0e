//! Snapshots of a leader with corrupt records.
//!
//! Such a snapshot spreads the corruption, so it is the last resort: after a repair and a leadership
//! transfer, and only for a voter without which nothing can be committed.

use std::collections::BTreeSet;

use crate::Integrity;

/// Number of times that the followers' progress is sampled. Raft resets their activity flags once
/// per election timeout, so one sample can miss a follower.
const PROGRESS_SAMPLES: u32 = 8;

impl Integrity {
    /// Tries the alternatives to sending corrupt records to member `to`, and returns whether none is
    /// left.
    pub(crate) async fn must_send_corrupt_records(&self, to: u64) -> bool {
        let term = self.member.raft_status().term;
        if !self.quorum_needs(to).await {
            return false;
        }
        // The receiver may have the only intact copy, which the snapshot would overwrite.
        let records = self.powers.repair.review().await;
        self.fetch_from_peers(&records).await;
        if self.powers.quarantine.has_corrupt_data() && self.resign(&self.survey().await) {
            // A transfer that has not succeeded by then was aborted.
            self.member
                .runtime
                .sleep(2 * self.member.limits.election_timeout)
                .await;
        }
        self.powers.quarantine.has_corrupt_data()
            && self.member.is_leader()
            && self.member.raft_status().term == term
    }

    /// Returns whether `to` is a voter, and the voters that follow this leader's log are no quorum
    /// without it. Observes them for two election timeouts.
    async fn quorum_needs(&self, to: u64) -> bool {
        let committed = self.member.raft_status().committed;
        let first = self.member.progress();
        let mut following = BTreeSet::from([self.member.id]);
        for _ in 0..PROGRESS_SAMPLES {
            let pause = 2 * self.member.limits.election_timeout / PROGRESS_SAMPLES;
            self.member.runtime.sleep(pause).await;
            for now in self.member.progress() {
                let mut before = first.iter().filter(|before| before.id == now.id);
                let has_advanced = before.any(|before| before.matched < now.matched);
                if has_advanced || now.active && now.matched >= committed {
                    following.insert(now.id);
                }
            }
        }
        let voters = || first.iter().filter(|member| !member.learner);
        let others = voters().filter(|voter| voter.id != to && following.contains(&voter.id));
        voters().any(|voter| voter.id == to) && others.count() <= voters().count() / 2
    }
}
