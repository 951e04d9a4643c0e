//! Keys and bytes per subtree, and their sums over key ranges.

use std::ops::{Add, AddAssign, Sub, SubAssign};

use crate::index::Entry;
use crate::index::tree::{Child, Node, child_of};

/// What a set of keys stores.
///
/// The arithmetic wraps, so that a value can also stand for a difference.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Number of live keys.
    pub keys: u64,
    /// Size of the records of their current values.
    pub live_bytes: u64,
    /// Number of all records, including earlier versions and tombstones.
    pub records: u64,
    /// Size of all records.
    pub bytes: u64,
}

impl Usage {
    /// Runs `change`, which adds at most one change to `entry`, and returns the difference that it
    /// makes. This does not read the entry's history.
    pub(super) fn of_change(entry: &mut Entry, change: impl FnOnce(&mut Entry)) -> Self {
        let head = entry.head();
        let was_live = entry.is_live();
        let live_bytes = entry.live_bytes();
        change(entry);
        let records = u64::from(entry.head() != head);
        Self {
            keys: u64::from(entry.is_live()).wrapping_sub(was_live.into()),
            live_bytes: entry.live_bytes().wrapping_sub(live_bytes),
            records,
            bytes: records * entry.head_bytes(),
        }
    }

    fn combine(self, other: Self, op: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            keys: op(self.keys, other.keys),
            live_bytes: op(self.live_bytes, other.live_bytes),
            records: op(self.records, other.records),
            bytes: op(self.bytes, other.bytes),
        }
    }

    pub(super) fn of_entries(entries: &[Entry]) -> Self {
        entries
            .iter()
            .map(Entry::usage)
            .fold(Self::default(), Add::add)
    }

    pub(super) fn of_children(children: &[Child]) -> Self {
        children
            .iter()
            .map(|child| child.usage)
            .fold(Self::default(), Add::add)
    }

    /// Returns the usage of a subtree's keys that are lower than `key`, along one path.
    pub(super) fn below(mut node: &Node, key: &[u8]) -> Self {
        let mut usage = Self::default();
        loop {
            match node {
                Node::Inner(children) => {
                    let i = child_of(children, key);
                    usage += Self::of_children(&children.items()[..i]);
                    node = &children.items()[i].node;
                }
                Node::Leaf(entries) => {
                    let i = entries.search(key).unwrap_or_else(|i| i);
                    return usage + Self::of_entries(&entries.items()[..i]);
                }
            }
        }
    }
}

impl Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.combine(other, u64::wrapping_add)
    }
}

impl Sub for Usage {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.combine(other, u64::wrapping_sub)
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl SubAssign for Usage {
    fn sub_assign(&mut self, other: Self) {
        *self = *self - other;
    }
}
