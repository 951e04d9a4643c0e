//! Leadership transfer on a stalled disk.
//!
//! Heartbeats and appends do not wait for the leader's disk, so followers do not notice the stall.
//! The leader, however, applies nothing and responds to no request. If only its database has stalled,
//! its log eventually reaches the size limit, and it takes no proposals from any member.

use raft::{ProgressState, StateRole};

use super::Core;

impl Core {
    /// Transfers leadership if the oldest write has not become durable within an election timeout,
    /// or a full log has not been applied any further, and a successor exists. Called on every tick;
    /// retries after another election timeout.
    pub(super) fn transfer_if_disk_stalled(&mut self) {
        let applied = self.window.applied();
        self.apply_stall = self.is_apply_backlogged().then(|| {
            let unchanged = self.apply_stall.filter(|(index, _)| *index == applied);
            unchanged.unwrap_or((applied, self.ticks))
        });
        let timeout = u64::from(self.config.election_ticks);
        let raft = &self.node.raft;
        if raft.state != StateRole::Leader
            || raft.lead_transferee.is_some()
            || self.removed_leader()
        {
            return;
        }
        let oldest_write = self.unpersisted.front().map(|job| job.submitted_at);
        let apply_stall = self.apply_stall.map(|(_, since)| since);
        let Some(since) = oldest_write.into_iter().chain(apply_stall).min() else {
            return;
        };
        let waited = self.ticks - since.max(self.stall_transfer_at);
        if waited < timeout {
            return;
        }
        let Some(to) = self.successor() else { return };
        self.stall_transfer_at = self.ticks;
        tracing::warn!(
            target: "raft",
            to = %format_args!("{to:x}"),
            stalled = if oldest_write == Some(since) { "wal" } else { "apply" },
            waited = ?self.config.tick * u32::try_from(self.ticks - since).unwrap_or(u32::MAX),
            "the log does not become durable; handing leadership on"
        );
        self.transfer_leader(to);
    }

    /// Returns the voter with the longest log, if the responsive voters form a quorum without this
    /// member.
    fn successor(&self) -> Option<u64> {
        let prs = self.node.raft.prs();
        let voters: Vec<u64> = prs.conf().voters().ids().iter().collect();
        let candidates: Vec<(u64, u64)> = voters
            .iter()
            .copied()
            .filter(|id| *id != self.config.id)
            .filter_map(|id| Some((prs.get(id)?, id)))
            .filter(|(progress, _)| {
                progress.recent_active && progress.state == ProgressState::Replicate
            })
            .map(|(progress, id)| (progress.matched, id))
            .collect();
        // Ties go to the lowest ID, for determinism.
        let best = candidates
            .iter()
            .max_by_key(|(matched, id)| (*matched, std::cmp::Reverse(*id)))?;
        (candidates.len() > voters.len() / 2).then_some(best.1)
    }
}
