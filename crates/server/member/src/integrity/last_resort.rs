//! Snapshots of a leader with corrupt records.
//!
//! Such a snapshot spreads the corruption, so it is the last resort: after a repair and a leadership
//! transfer, and only for a voter without which nothing can be committed.

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::Arc;

use backend::SnapshotImage;
use bytes::Bytes;
use service::State as _;

use super::markers::encode;
use crate::Member;

/// Number of times that the followers' progress is sampled. Raft resets their activity flags once
/// per election timeout, so one sample can miss a follower.
const PROGRESS_SAMPLES: u32 = 8;
/// Maximum size of an encoded list: half of what a receiver accepts as a snapshot message.
const MAX_LIST_BYTES: usize = 32 << 20;

impl Member {
    /// Returns whether this member's data must not be sent as if it were intact.
    pub(crate) fn has_corrupt_data(&self) -> bool {
        !self.limits.report_only
            && (self.serving.is_quarantined() || self.store.has_corrupt_records())
    }

    /// Returns whether the majority has contradicted this member. Its data must never be sent.
    pub(crate) fn has_diverged(&self) -> bool {
        !self.limits.report_only && self.integrity.findings().diverged.is_some()
    }

    /// Tries the alternatives to sending corrupt records to member `to`, and returns whether none is
    /// left.
    pub(crate) async fn must_send_corrupt_records(self: &Arc<Self>, to: u64) -> bool {
        let term = self.node.term();
        if self.has_diverged() || !self.quorum_needs(to).await {
            return false;
        }
        // The receiver may have the only intact copy, which the snapshot would overwrite.
        let records = self.review().await;
        self.fetch_from_peers(&records).await;
        if self.has_corrupt_data() && self.resign(&self.survey().await) {
            // A transfer that has not succeeded by then was aborted.
            self.runtime.sleep(2 * self.limits.election_timeout).await;
        }
        self.has_corrupt_data() && self.is_leader() && self.node.term() == term
    }

    /// Returns whether `to` is a voter, and the voters that follow this leader's log are no quorum
    /// without it. Observes them for two election timeouts.
    async fn quorum_needs(&self, to: u64) -> bool {
        let committed = self.node.status().committed;
        let first = self.node.progress().unwrap_or_default();
        let mut following = BTreeSet::from([self.id]);
        for _ in 0..PROGRESS_SAMPLES {
            let pause = 2 * self.limits.election_timeout / PROGRESS_SAMPLES;
            self.runtime.sleep(pause).await;
            for now in self.node.progress().unwrap_or_default() {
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

    /// Takes an image, and encodes the list of its corrupt records. Blocks.
    pub(crate) fn image_with_corrupt_records(
        &self,
    ) -> Result<(SnapshotImage, Bytes), Box<dyn Error>> {
        let add_leases = |list: &mut mvcc::CorruptList| self.add_leases(list);
        let (image, list) = self.store.image_with_corrupt_records(add_leases)?;
        if list.records.is_empty() {
            return Ok((image, Bytes::new()));
        }
        let index = image.view()?.position().unwrap_or_default().index;
        let encoded = encode(&list, index);
        if encoded.len() > MAX_LIST_BYTES {
            return Err("the list of corrupt records is too long".into());
        }
        Ok((image, encoded.into()))
    }
}
