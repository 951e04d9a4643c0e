//! Queue of held proposals.
//!
//! Proposals that Raft cannot accept now (no leader, a leadership transfer, too much unpersisted
//! data) are held for a while instead of dropped, as etcd's clients expect. Their callers can
//! withdraw them meanwhile. A leader's gate can also *delay* single proposals, which others then
//! overtake. The delayed ones stay at the front of the queue, in their order.

use std::collections::VecDeque;

use raft::eraftpb::Entry;

use crate::storage::entry_size;
use crate::{Handoff, NextEntry, Position};

/// How many ticks a proposal is held if its client may have given up. That client may soon write
/// elsewhere, and the proposal would overwrite that. The first tick can come at once.
const ABANDONED_HOLD_TICKS: u64 = 2;

/// Where a proposal comes from.
#[derive(Debug)]
pub(crate) enum Origin {
    /// A caller on this member, which knows it by this ID and can withdraw it.
    Local(u64, Handoff),
    Forwarded,
}

impl Origin {
    /// Claims the proposal for `term`. Returns false if it was withdrawn.
    fn take(&self, term: u64) -> bool {
        match self {
            Self::Local(_, handoff) => handoff.take(term),
            Self::Forwarded => true,
        }
    }

    fn may_be_abandoned(&self) -> bool {
        matches!(self, Self::Local(_, handoff) if handoff.may_be_abandoned())
    }
}

/// The queue has no room for a proposal.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Full;

/// A held proposal.
#[derive(Debug)]
struct Pending {
    origin: Origin,
    entry: Entry,
    /// The tick at which it is dropped.
    deadline: u64,
    is_delayed: bool,
}

impl Pending {
    fn id(&self) -> Option<u64> {
        match self.origin {
            Origin::Local(id, _) => Some(id),
            Origin::Forwarded => None,
        }
    }
}

/// A FIFO queue bounded in bytes and items.
#[derive(Debug)]
pub(crate) struct Proposals {
    queue: VecDeque<Pending>,
    bytes: usize,
    max_bytes: usize,
    max_items: usize,
    hold_ticks: u64,
}

impl Proposals {
    pub fn new(hold_ticks: u64, max_bytes: usize, max_items: usize) -> Self {
        Self {
            queue: VecDeque::new(),
            bytes: 0,
            max_bytes,
            max_items,
            hold_ticks,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Queues an entry. An empty queue takes one of any size.
    pub fn push(&mut self, origin: Origin, entry: Entry, now: u64) -> Result<(), Full> {
        let size = entry_size(&entry);
        let exceeds_bytes = self.bytes + size > self.max_bytes && !self.queue.is_empty();
        if exceeds_bytes || self.queue.len() >= self.max_items {
            return Err(Full);
        }
        debug_assert!(
            self.queue
                .back()
                .is_none_or(|last| last.deadline <= now + self.hold_ticks)
        );
        self.bytes += size;
        self.queue.push_back(Pending {
            origin,
            entry,
            deadline: now + self.hold_ticks,
            is_delayed: false,
        });
        Ok(())
    }

    /// Removes the entries for one message: at least one, and otherwise at most `max_bytes`. Returns
    /// those that were not withdrawn.
    pub fn take(&mut self, max_bytes: u64, term: u64) -> Vec<Entry> {
        let unused = Position { index: 0, term };
        self.take_admitted(max_bytes, unused, &mut |_| true)
    }

    /// Like [`Self::take`], for entries from position `first` on. It leaves those that `gate` delays,
    /// and offers only the oldest of them again.
    pub fn take_admitted(
        &mut self,
        max_bytes: u64,
        first: Position,
        gate: &mut dyn FnMut(NextEntry<'_>) -> bool,
    ) -> Vec<Entry> {
        let mut entries = Vec::with_capacity(self.queue.len().min(1024));
        let mut size = 0;
        let mut skipped = 0;
        while let Some(next) = self.queue.get(skipped) {
            let bytes = entry_size(&next.entry) as u64;
            if !entries.is_empty() && size + bytes > max_bytes {
                break;
            }
            let index = first.index + entries.len() as u64;
            let is_admitted = gate(NextEntry {
                at: Position { index, ..first },
                data: &next.entry.data,
                overtakes: skipped > 0,
            });
            if !is_admitted {
                skipped = self.delay(skipped);
                continue;
            }
            let Some(next) = self.remove(skipped) else {
                break;
            };
            let is_taken = next.origin.take(first.term);
            if is_taken {
                size += bytes;
                entries.push(next.entry);
            }
        }
        debug_assert_eq!(self.queue.is_empty(), self.bytes == 0);
        entries
    }

    /// Delays the proposal at `place`, and returns the number of delayed ones. They must leave an eighth
    /// of the queue to the proposals that may overtake them, so any more are lost and time out.
    fn delay(&mut self, place: usize) -> usize {
        let is_crowded =
            self.bytes > self.max_bytes / 8 * 7 || self.queue.len() > self.max_items / 8 * 7;
        if is_crowded && place > 0 {
            self.remove(place);
        } else {
            self.queue[place].is_delayed = true;
        }
        self.queue.partition_point(|held| held.is_delayed)
    }

    fn remove(&mut self, place: usize) -> Option<Pending> {
        let removed = self.queue.remove(place)?;
        self.bytes -= entry_size(&removed.entry);
        Some(removed)
    }

    /// Returns whether the gate has delayed a proposal.
    pub fn has_delayed(&self) -> bool {
        self.queue.front().is_some_and(|held| held.is_delayed)
    }

    /// Drops withdrawn and expired proposals, and adds the IDs of expired local ones to `dropped`.
    pub fn expire(&mut self, now: u64, dropped: &mut Vec<u64>) {
        self.queue.retain(|held| {
            let is_withdrawn =
                matches!(&held.origin, Origin::Local(_, handoff) if handoff.is_claimed());
            let mut deadline = held.deadline;
            if held.origin.may_be_abandoned() {
                deadline -= self.hold_ticks.saturating_sub(ABANDONED_HOLD_TICKS);
            }
            if !is_withdrawn && now < deadline {
                return true;
            }
            self.bytes -= entry_size(&held.entry);
            dropped.extend(held.id().filter(|_| !is_withdrawn));
            false
        });
    }

    /// Drops all proposals and adds the IDs of local ones to `dropped`.
    pub fn clear(&mut self, dropped: &mut Vec<u64>) {
        dropped.extend(self.queue.drain(..).filter_map(|held| held.id()));
        self.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn entry(size: usize) -> Entry {
        Entry {
            data: vec![0; size].into(),
            ..Default::default()
        }
    }

    #[test]
    fn entries_are_merged_up_to_the_message_size() {
        let mut proposals = Proposals::new(7, 1000, 100);
        for id in 0..5 {
            proposals
                .push(Origin::Local(id, Handoff::default()), entry(84), 0)
                .unwrap();
        }
        assert_eq!(proposals.take(250, 3).len(), 2);
        assert_eq!(proposals.take(1, 3).len(), 1);
        assert_eq!(proposals.take(1000, 3).len(), 2);
        assert!(proposals.is_empty());
        assert_eq!(proposals.bytes, 0);
    }

    #[test]
    fn proposal_is_either_withdrawn_or_taken() {
        let mut proposals = Proposals::new(7, 1000, 100);
        let handoffs: [Handoff; 3] = Default::default();
        for (size, handoff) in handoffs.iter().enumerate() {
            proposals
                .push(Origin::Local(0, handoff.clone()), entry(size), 0)
                .unwrap();
        }
        assert!(handoffs[0].claim());
        proposals.expire(1, &mut Vec::new());
        assert_eq!(proposals.queue.len(), 2);
        assert!(handoffs[1].claim());
        assert_eq!(proposals.take(1000, 3), [entry(2)]);
        assert_eq!(
            handoffs.each_ref().map(|handoff| handoff.was_taken_in(3)),
            [false, false, true]
        );
        assert!(!handoffs[2].claim());
    }

    #[test]
    fn proposal_whose_client_may_have_left_is_held_only_briefly() {
        let mut proposals = Proposals::new(7, 1000, 100);
        for (id, may_have_left) in [(1, true), (2, false)] {
            let handoff = Handoff::for_doubtful_caller(Arc::new(may_have_left.into()), Some(3));
            let origin = Origin::Local(id, handoff);
            proposals.push(origin, entry(id as usize), 10).unwrap();
        }
        let mut dropped = Vec::new();
        proposals.expire(11, &mut dropped);
        assert!(dropped.is_empty());
        proposals.expire(12, &mut dropped);
        assert_eq!(dropped, [1]);
        assert_eq!(proposals.take(1000, 3), [entry(2)]);
    }

    #[test]
    fn delayed_proposals_keep_their_order_and_leave_room_for_others() {
        let mut proposals = Proposals::new(7, 10_000, 8);
        let first = Position { index: 5, term: 3 };
        let mut gate = |next: NextEntry<'_>| next.data.len() < 10;
        for size in 10..30 {
            proposals.push(Origin::Forwarded, entry(size), 0).unwrap();
            assert_eq!(proposals.take_admitted(1000, first, &mut gate), []);
            proposals.push(Origin::Forwarded, entry(1), 0).unwrap();
            assert_eq!(proposals.take_admitted(1000, first, &mut gate), [entry(1)]);
        }
        assert!(proposals.has_delayed());
        assert_eq!(
            proposals.take(1000, 4),
            [10, 11, 12, 13, 14, 15, 16].map(entry)
        );
    }

    #[test]
    fn queue_is_bounded_in_time_and_bytes() {
        let mut proposals = Proposals::new(7, 200, 3);
        proposals
            .push(Origin::Local(1, Handoff::default()), entry(84), 0)
            .unwrap();
        proposals.push(Origin::Forwarded, entry(84), 1).unwrap();
        assert_eq!(
            proposals.push(Origin::Local(3, Handoff::default()), entry(84), 1),
            Err(Full)
        );
        let mut dropped = Vec::new();
        proposals.expire(6, &mut dropped);
        assert!(dropped.is_empty());
        proposals.expire(8, &mut dropped);
        assert_eq!(dropped, [1]);
        assert!(proposals.is_empty());
        proposals
            .push(Origin::Local(4, Handoff::default()), entry(5000), 8)
            .unwrap();
        proposals.clear(&mut dropped);
        assert_eq!(dropped, [1, 4]);
    }
}
