//! Catch-up pacing: keeps a follower that catches up within its quota.
//!
//! Such a member applies hours of writes in seconds, faster than its compactions delete the old
//! revisions. Its file would outgrow the quota in a cluster that is far below it, so apply waits for
//! the compactions when space runs short.
//!
//! Only *missed* entries count: those up to [`consensus::Node::missed_index`], which a quorum has
//! committed without this member, or before it started. A member that is up to date therefore never
//! waits. If a member outgrows its quota nevertheless, [`super::quota_grace`] prevents the alarm.

use std::time::Duration;

use api::raftpb::Entry;
use threads::roles::Role;

use crate::Member;

/// Bytes by which apply may always lead a compaction, so that a brief lag causes no wait.
const MIN_LEAD_BYTES: u64 = 1 << 20;
/// How often a waiting apply thread checks whether the member still follows a leader.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of polls in one wait, which makes ten seconds.
const MAX_POLLS: u32 = 200;

/// Decides when apply waits for the compaction thread.
#[derive(Default)]
pub(crate) struct CatchUpPacer {
    /// Size of the missed entries applied since the last wait, or since no compaction was pending.
    lead_bytes: u64,
    /// The finished compaction after a wait that timed out in vain. Its successor is throttled or
    /// blocked, for example by a defragmentation, and is not awaited again.
    stalled_after: Option<i64>,
}

impl CatchUpPacer {
    /// Accounts for an applied entry. Returns whether to [wait](Self::wait) before the next one.
    pub fn must_wait_after(&mut self, member: &Member, entry: &Entry) -> bool {
        let (store, backend) = (&member.store, &member.backend);
        if entry.index > member.node.missed_index() || !store.is_compacting(i64::MAX) {
            self.lead_bytes = 0;
            return false;
        }
        self.lead_bytes += entry.data.len() as u64;
        // A negative quota is unlimited.
        let quota = u64::try_from(member.space.quota.bytes()).unwrap_or(u64::MAX);
        let used = backend.pending_bytes() as u64 + backend.size_in_use();
        // Records can take twice their size in pages.
        self.lead_bytes > MIN_LEAD_BYTES.max(quota.saturating_sub(used) / 2)
            && self.stalled_after != Some(store.finished_compaction())
            && may_wait(member)
    }

    /// Blocks until the applied compactions have finished, or the wait times out.
    pub fn wait(&mut self, member: &Member) {
        let store = &member.store;
        let finished = store.finished_compaction();
        self.lead_bytes = 0;
        for _ in 0..MAX_POLLS {
            store.drain_compactions(POLL_INTERVAL);
            if !store.is_compacting(i64::MAX) || !may_wait(member) {
                return;
            }
        }
        self.stalled_after = Some(finished);
    }
}

/// Returns whether a wait delays only this member's catch-up. An election may need it to apply a
/// conf change, and the Ready loop must not block.
fn may_wait(member: &Member) -> bool {
    let leader = member.node.leader();
    leader != 0 && leader != member.id && !member.is_stopping() && Role::current() == Role::Apply
}
