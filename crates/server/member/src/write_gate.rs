//! The leader's gate, at which writes wait near the quota before they are appended.
//!
//! A wait in apply would block the leader's reads, and the deletions and compactions that make room.
//! The gate asks [`mvcc::quota`] beforehand instead, and counts the entries that are not applied yet.
//!
//! It lets writes pass *unchecked* in two cases, and apply then waits as on a follower. A new leader
//! does not know the entries that it has inherited. And a leader whose database hangs must not stop the
//! writes of its followers; its stalled apply then makes it step aside.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use api::raftpb::Entry;
use apply::Footprint;
use backend::Additions;
use consensus::{NextEntry, Position};
use mvcc::quota::{Baseline, Pace, Remedy, Usage};
use primitives::Mutex;
use tokio::sync::Notify;

use crate::Member;

/// The election timeouts after which a commit that writes wait for counts as hung.
const HUNG_TIMEOUTS: u32 = 2;
/// The shortest time between two remedies.
const REMEDY_INTERVAL: Duration = Duration::from_millis(1);

/// Decides which proposals a leader appends now.
#[derive(Debug, Default)]
pub(crate) struct WriteGate {
    state: Mutex<State>,
    needs_room: Notify,
}

#[derive(Debug, Default)]
struct State {
    log: Appended,
    /// What the oldest delayed write waits for.
    remedy: Option<Remedy>,
    is_database_hung: bool,
}

/// What the gate knows of the log in one term.
#[derive(Debug, Default)]
struct Appended {
    term: u64,
    /// The index of the first entry that the gate has seen.
    first: u64,
    /// The index from which all writes were checked.
    checked_from: u64,
    /// The index of the last compaction, while it is not applied.
    compaction: Option<u64>,
    /// The index and the additions of each write that is not applied.
    writes: VecDeque<(u64, Additions)>,
    unapplied: Additions,
}

impl Appended {
    /// Forgets the entries up to `applied`, and those from `next` on, which were withdrawn.
    fn update(&mut self, applied: u64, next: Position) {
        if self.term != next.term {
            *self = Self {
                term: next.term,
                first: next.index,
                checked_from: next.index,
                ..Self::default()
            };
        }
        let pending = applied + 1..next.index;
        self.compaction.take_if(|index| !pending.contains(index));
        let mut ends = self.writes.front().into_iter().chain(self.writes.back());
        if ends.any(|(index, _)| !pending.contains(index)) {
            self.writes.retain(|(index, _)| pending.contains(index));
            self.unapplied = self.writes.iter().map(|(_, write)| *write).sum();
        }
    }

    fn pace(&self, mut usage: Usage, write: Additions) -> Pace {
        if self.compaction.is_some() && usage.compaction.is_none() {
            usage.compaction = Some(Baseline::of(&usage.file));
        }
        usage.pace(self.unapplied, write)
    }

    fn push(&mut self, index: u64, write: Additions) {
        self.writes.push_back((index, write));
        self.unapplied = self.unapplied + write;
    }
}

impl WriteGate {
    /// Returns whether `entry` may be appended now. `usage` must be no older than `applied`.
    fn admit(
        &self,
        entry: NextEntry<'_>,
        footprint: Footprint,
        applied: u64,
        usage: Usage,
    ) -> bool {
        let state = &mut *self.state.lock();
        let log = &mut state.log;
        log.update(applied, entry.at);
        if footprint.is_compaction {
            log.compaction = Some(entry.at.index);
        }
        let write = footprint.additions;
        if write.is_empty() {
            return true;
        }
        // Small writes would otherwise starve a large one.
        if entry.overtakes {
            return false;
        }
        let has_unknown_entries = applied + 1 < log.first;
        if has_unknown_entries || state.is_database_hung {
            log.checked_from = entry.at.index + 1;
        } else if let Pace::Wait(remedy) = log.pace(usage, write) {
            // A commit would miss the unapplied writes. Their apply offers this one again.
            let awaits_apply = remedy == Remedy::Commit && !log.writes.is_empty();
            if !awaits_apply {
                state.remedy = Some(remedy);
                self.needs_room.notify_one();
            }
            return false;
        }
        state.remedy = None;
        log.push(entry.at.index, write);
        true
    }

    /// Returns whether this gate has found room for `entry`.
    pub fn has_checked(&self, entry: &Entry) -> bool {
        let log = &self.state.lock().log;
        entry.term == log.term && entry.index >= log.checked_from
    }
}

impl Member {
    /// Returns whether this leader may append a proposal now.
    pub(crate) fn may_append(&self, entry: NextEntry<'_>) -> bool {
        let applied = self.applied();
        let Some(usage) = self.store.usage(&self.backend) else {
            return true;
        };
        let footprint = Footprint::of(entry.data, &self.store);
        self.space.gate.admit(entry, footprint, applied, usage)
    }
}

/// Makes room for the writes that wait at the gate.
pub(crate) async fn make_room(member: Arc<Member>) {
    let gate = &member.space.gate;
    loop {
        gate.needs_room.notified().await;
        let Some(remedy) = gate.state.lock().remedy else {
            continue;
        };
        let maintenance = member.maintenance.clone();
        // A failed commit stops the member.
        let work = move || drop(maintenance.make_room(remedy));
        let mut done = pin!(member.runtime.blocking("make-room", work));
        let limit = HUNG_TIMEOUTS * member.limits.election_timeout;
        if member.runtime.timeout(limit, &mut done).await.is_none() {
            gate.state.lock().is_database_hung = true;
            member.log.retry_delayed();
            let _ = done.await;
            gate.state.lock().is_database_hung = false;
        }
        gate.state.lock().remedy = None;
        member.log.retry_delayed();
        member.runtime.sleep(REMEDY_INTERVAL).await;
    }
}
