//! Backpressure near the quota: apply waits for the background work that it has outrun.
//!
//! etcd's apply waits for every commit, and for every batch of a compaction. Stele's runs ahead of
//! both, and would fill a quota that etcd does not reach. It may therefore use only half of the room
//! below the quota before that work has caught up.
//!
//! A follower waits for as long as that takes, because its own size is no reason to stop the cluster.
//! A leader waits only briefly for a compaction, and may then use half of the remaining room.

use std::ops::ControlFlow;
use std::time::Duration;

use member_api::State as _;
use threads::roles::Role;

use crate::Member;

/// Bytes by which apply may run ahead even without room, so that it keeps a useful speed.
const MIN_LEAD_BYTES: u64 = 1 << 20;
/// The quota divided by this number takes the place of [`MIN_LEAD_BYTES`] if it is larger.
const MIN_LEAD_DIVISOR: u64 = 128;
/// How often apply checks whether a compaction has made room.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Number of polls after which a leader continues. Lease requests fail after waiting for a second.
const MAX_LEADER_POLLS: u32 = 75;

/// What apply waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wait {
    Commit,
    Compaction,
}

/// The space of a database, in bytes.
#[derive(Clone, Copy, Debug)]
struct Usage {
    quota: u64,
    size: u64,
    in_use: u64,
    uncommitted: u64,
    is_compacting: bool,
    /// Whether the file has outgrown the quota of a member that raises no alarm while it compacts.
    is_excused: bool,
}

impl Usage {
    /// Returns `None` without a quota, and during the alarm, whose remedies must not wait.
    fn of(member: &Member) -> Option<Self> {
        let (quota, backend) = (member.space.quota, &member.backend);
        Some(Self {
            quota: quota.limit().filter(|_| !member.alarms.no_space())?,
            uncommitted: backend.pending_record_bytes(),
            size: backend.size(),
            in_use: backend.size_in_use(),
            is_compacting: member.store.is_compacting(i64::MAX),
            is_excused: quota.is_outgrown(backend) && !member.is_leader(),
        })
    }

    /// Returns by how many bytes apply may run ahead if `taken` bytes of the quota are taken.
    fn lead(&self, taken: u64) -> u64 {
        let least = MIN_LEAD_BYTES.max(self.quota / MIN_LEAD_DIVISOR);
        least.max(self.quota.saturating_sub(taken) / 2)
    }
}

/// Decides when apply waits.
#[derive(Debug, Default)]
pub(crate) struct Backpressure {
    /// The bytes that may be in use until the pending compactions have finished.
    ceiling: Option<u64>,
    due: Option<Wait>,
}

impl Backpressure {
    fn decide(&mut self, usage: &Usage) -> Option<Wait> {
        let used = usage.in_use + usage.uncommitted;
        let ceiling = self.ceiling.unwrap_or_else(|| used + usage.lead(used));
        self.ceiling = usage.is_compacting.then_some(ceiling);
        if usage.is_compacting && (used > ceiling || usage.is_excused) {
            return Some(Wait::Compaction);
        }
        // Only the commit shows whether the records fit into free pages.
        (usage.uncommitted > usage.lead(usage.size)).then_some(Wait::Commit)
    }

    /// Returns whether to [wait](Self::wait) before the next entry. The Ready loop must not block, so
    /// it leaves the next batch to the apply thread instead.
    pub fn must_wait(&mut self, member: &Member) -> bool {
        let usage = Usage::of(member);
        self.ceiling = usage.and(self.ceiling);
        self.due = usage.and_then(|usage| self.decide(&usage));
        self.is_due() && Role::current() == Role::Apply
    }

    /// Returns whether apply was too far ahead after the last entry.
    pub fn is_due(&self) -> bool {
        self.due.is_some()
    }

    /// Blocks until apply may continue. A stop does not wait for a compaction, so apply must then end
    /// instead, and leave its backlog in the WAL.
    pub fn wait(&mut self, member: &Member) -> ControlFlow<()> {
        let mut polls = 0;
        while self.must_wait(member) {
            if self.due == Some(Wait::Commit) {
                // A failed commit stops the member.
                let _ = member.backend.flush();
                break;
            }
            if member.is_stopping() {
                return ControlFlow::Break(());
            }
            member.store.hurry_compactions();
            member.store.drain_compactions(POLL_INTERVAL);
            polls += u32::from(member.is_leader());
            if polls >= MAX_LEADER_POLLS {
                self.ceiling = None;
            }
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the usage of a quota of 100 MiB, from sizes in MiB.
    fn usage(size: u64, in_use: u64, uncommitted: u64, is_compacting: bool) -> Usage {
        Usage {
            quota: 100 << 20,
            size: size << 20,
            in_use: in_use << 20,
            uncommitted: uncommitted << 20,
            is_compacting,
            is_excused: false,
        }
    }

    #[test]
    fn uncommitted_records_may_take_half_of_what_the_file_may_grow() {
        let decide = |size, uncommitted| {
            Backpressure::default().decide(&usage(size, 10, uncommitted, false))
        };
        assert_eq!([decide(20, 40), decide(150, 1)], [None; 2]);
        assert_eq!([decide(20, 41), decide(150, 2)], [Some(Wait::Commit); 2]);
    }

    #[test]
    fn writes_during_a_compaction_may_take_half_of_the_room_and_what_it_frees() {
        let mut rule = Backpressure::default();
        let mut decide = |in_use, is_compacting| rule.decide(&usage(95, in_use, 0, is_compacting));
        assert_eq!([decide(40, true), decide(70, true)], [None; 2]);
        assert_eq!(
            [decide(71, true), decide(69, true)],
            [Some(Wait::Compaction), None]
        );
        // Live data near the quota does not make every compaction stop the writes.
        assert_eq!(
            [decide(90, false), decide(90, true), decide(95, true)],
            [None; 3]
        );
    }

    #[test]
    fn follower_that_has_outgrown_its_quota_waits_until_it_may_raise_the_alarm() {
        for (is_compacting, wait) in [(true, Some(Wait::Compaction)), (false, None)] {
            let usage = Usage {
                is_excused: true,
                ..usage(101, 10, 0, is_compacting)
            };
            assert_eq!(Backpressure::default().decide(&usage), wait);
        }
    }
}
