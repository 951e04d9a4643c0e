//! Flow control for followers that lag, and replication of evicted entries to them.
//!
//! `raft` limits only the number of appends in flight, and sends another one for every heartbeat
//! response. On a thin link that overflows the transport's queue, or fills it with duplicates.

use raft::{ProgressState, StateRole, eraftpb};

use super::Core;
use crate::LogRead;

/// Number of full appends in flight to a follower whose probe has just been acknowledged.
const INITIAL_FULL_APPENDS: usize = 2;
/// Election timeouts after which a read from the WAL counts as hung, and its follower gets a snapshot.
/// The quorum may need that follower, so this is well below the request timeout.
const READ_TIMEOUTS: u64 = 3;

/// The leader's flow control state for one follower.
#[derive(Debug, Default)]
pub(super) struct Flow {
    /// The tick from which a heartbeat response may trigger another append.
    resend_at: u64,
    /// Number of appends that the follower has acknowledged since it was last probed.
    acknowledged: usize,
}

impl Core {
    /// Returns the maximum size of the entries in flight to one follower. A follower rejects appends
    /// while twice as much is unsynced.
    fn max_inflight_bytes(&self) -> usize {
        self.config.max_unpersisted_bytes / 2
    }

    /// Returns the number of full appends that fit into [`Self::max_inflight_bytes`].
    fn max_full_appends(&self) -> usize {
        let count = self.max_inflight_bytes() as u64 / self.config.max_size_per_message.max(1);
        (count as usize).clamp(1, self.config.max_inflight_messages)
    }

    /// Returns the number of full appends that may be in flight to a follower now. It starts small,
    /// because a probe can be acknowledged while an earlier window is still in transit. Each such
    /// response sends the window again, and a large one would occupy a thin link for seconds.
    fn full_appends(&self, follower: u64) -> usize {
        let flow = self.leader.as_ref().and_then(|it| it.flows.get(&follower));
        let acknowledged = flow.map_or(0, |it| it.acknowledged);
        (INITIAL_FULL_APPENDS + acknowledged).min(self.max_full_appends())
    }

    /// Allows fewer appends in flight to the followers that lag so far that all of them are full.
    pub(super) fn limit_inflight_bytes(&mut self) {
        if self.node.raft.state == StateRole::Leader {
            let followers = self
                .node
                .raft
                .prs()
                .iter()
                .map(|(id, it)| (*id, it.matched));
            for (id, matched) in followers.collect::<Vec<_>>() {
                self.limit_inflight_bytes_to(id, matched);
            }
        }
    }

    fn limit_inflight_bytes_to(&mut self, follower: u64, matched: u64) {
        let count = self.full_appends(follower);
        let max_bytes = if count == self.max_full_appends() {
            self.max_inflight_bytes()
        } else {
            count.saturating_mul(self.config.max_size_per_message as usize)
        };
        let limit = if self.node.store().fits_after(matched, max_bytes) {
            self.config.max_inflight_messages
        } else {
            count
        };
        self.node.limit_appends_in_flight(follower, limit);
    }

    /// Updates a follower's window for its acknowledgement of `index`, before `raft` sees that.
    pub(super) fn on_acknowledged(&mut self, follower: u64, index: u64) {
        let max_appends = self.max_full_appends();
        let (Some(leader), Some(progress)) = (&mut self.leader, self.node.raft.prs().get(follower))
        else {
            return;
        };
        let flow = leader.flows.entry(follower).or_default();
        // The follower has responded to a probe, so the next one need not be delayed.
        flow.resend_at = flow.resend_at.min(self.ticks + 1);
        if progress.state != ProgressState::Replicate {
            flow.acknowledged = 0;
        } else if index > progress.matched && flow.acknowledged < max_appends {
            flow.acknowledged += 1;
        } else {
            return;
        }
        self.limit_inflight_bytes_to(follower, index.max(progress.matched));
    }

    /// Steps a heartbeat response. It triggers an append, in case one was lost, at most once per
    /// tick. A probe can be large, so it is repeated at most twice per election timeout.
    pub(super) fn step_heartbeat_response(&mut self, message: eraftpb::Message) {
        let from = message.from;
        let (Some(leader), Some(progress)) = (&mut self.leader, self.node.raft.prs().get(from))
        else {
            return self.step_raft(message);
        };
        let flow = leader.flows.entry(from).or_default();
        let is_due = self.ticks >= flow.resend_at;
        if is_due {
            let is_probing = progress.state == ProgressState::Probe;
            let delay = if is_probing {
                self.config.election_ticks / 2
            } else {
                1
            };
            flow.resend_at = self.ticks + u64::from(delay);
        }
        if is_due && !progress.ins.full() {
            return self.step_raft(message);
        }
        let stepped = self.node.step_without_append(message);
        self.finish_step(stepped);
        if is_due {
            self.node.send_empty_append(from);
        }
    }

    /// Requests the evicted entries that followers are ready to receive.
    pub(super) fn read_for_followers(&mut self) {
        let raft = &self.node.raft;
        let log = self.node.store();
        if raft.state != StateRole::Leader || !log.is_evicted(log.first()) {
            return;
        }
        let mut hung = None;
        for (id, progress) in raft.prs().iter() {
            let room = match progress.state {
                _ if progress.is_paused() => 0,
                ProgressState::Replicate => {
                    self.full_appends(*id).saturating_sub(progress.ins.count())
                }
                ProgressState::Probe | ProgressState::Snapshot => 1,
            };
            if room == 0 || *id == self.config.id || !log.is_evicted(progress.next_idx) {
                continue;
            }
            let deadline = self.read_backs.deadlines.get(id).copied();
            if deadline.is_none() {
                let timeout = READ_TIMEOUTS * u64::from(self.config.election_ticks);
                self.read_backs.deadlines.insert(*id, self.ticks + timeout);
                // The entries wait in memory, so the limits are those of a read for the apply thread.
                let bytes = room.saturating_mul(self.config.max_size_per_message as usize);
                let end = progress.next_idx + self.config.max_applying_entries as u64;
                self.out.log_reads.push(LogRead {
                    member: *id,
                    indexes: progress.next_idx..end.min(log.evicted_to() + 1),
                    max_bytes: bytes.min(self.config.max_applying_bytes),
                });
            } else if deadline <= Some(self.ticks) {
                hung = Some((*id, progress.next_idx));
            }
        }
        if let Some((member, index)) = hung {
            let to = format_args!("{member:x}");
            tracing::warn!(%to, index, "a read from the WAL hangs; sending a snapshot instead");
            self.give_up_on_entry(member, index);
        }
    }

    /// Sends a follower the entries that were read for it, or a snapshot if the WAL has none.
    pub(super) fn send_read_back(&mut self, read: &LogRead, entries: Vec<eraftpb::Entry>) {
        self.read_backs.deadlines.remove(&read.member);
        if entries.is_empty() {
            self.give_up_on_entry(read.member, read.indexes.start);
        } else {
            self.node.send_evicted(read.member, entries);
        }
    }

    /// Compacts the entry that could not be read. The follower's next heartbeat response then
    /// triggers a snapshot, or another read if the entry is not applied yet.
    fn give_up_on_entry(&mut self, follower: u64, index: u64) {
        if !self.node.store().is_evicted(index) {
            return;
        }
        // The entries after an older snapshot may be just as unavailable.
        self.offer_snapshot(self.node.raft.raft_log.applied);
        self.compact_to(index);
        self.node.pause_at(follower, index);
    }
}
