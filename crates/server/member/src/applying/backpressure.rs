//! Backpressure in apply: near the quota, an entry waits until [`mvcc::quota`] lets it proceed.
//!
//! This holds up the member's reads too. A leader's entries have therefore waited at its
//! [gate](crate::write_gate) instead.

use std::ops::ControlFlow;

use api::raftpb::{Entry, EntryType};
use apply::Footprint;
use backend::Additions;
use mvcc::quota::Pace;

use crate::applying::applier::{Applier, ApplyFlow};

impl Applier {
    /// Decides whether all of `entries` may be applied next.
    pub(super) fn pace(&self, entries: &[Entry]) -> Pace {
        let member = &self.member;
        let needs_check = |entry: &&Entry| {
            entry.r#type == EntryType::Normal as i32
                && entry.index > self.machine.position().index
                && !member.space.gate.has_checked(entry)
        };
        let additions = |entry: &Entry| Footprint::of(&entry.data, &member.store).additions;
        let writes: Additions = entries.iter().filter(needs_check).map(additions).sum();
        if writes.is_empty() {
            return Pace::Proceed;
        }
        let usage = member.store.usage(&member.backend);
        usage.map_or(Pace::Proceed, |it| it.pace(Additions::default(), writes))
    }

    /// Blocks until `entry` may be applied. A stop does not wait for a compaction, so apply must then
    /// end instead, and leave its backlog in the WAL. A failed commit stops the member too.
    pub(super) fn wait_for_room(&self, entry: &Entry) -> ApplyFlow {
        while let Pace::Wait(remedy) = self.pace(std::slice::from_ref(entry)) {
            if self.member.is_stopping() || self.member.maintenance.make_room(remedy).is_err() {
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }
}
