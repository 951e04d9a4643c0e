//! The lease table, with stable indexes and lookup by ID.

use std::time::Duration;

use bytes::Bytes;
use hashbrown::{HashMap, HashSet};

use crate::timers::{Handle, Slot};

/// One lease as kept in memory.
#[derive(Clone, Debug)]
pub(crate) struct Lease {
    pub id: i64,
    /// The granted TTL in seconds, already raised to the minimum.
    pub ttl: i64,
    /// Remaining seconds of the last checkpoint; 0 when there is none.
    pub remaining_ttl: i64,
    pub keys: HashSet<Bytes>,
    pub timing: Timing,
}

/// A lease's timers on the primary. They are valid only while `promotion` equals the primary's.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timing {
    /// The number of the promotion in which the timers were set, or 0 if they never were.
    pub promotion: u64,
    pub expiry: Duration,
    /// The slot of the expiry timer.
    pub expiry_slot: Option<Slot>,
    /// The slot of the checkpoint timer.
    pub checkpoint_slot: Option<Slot>,
    /// Whether a checkpoint was decided, and may not be applied yet.
    pub is_checkpointing: bool,
}

impl Timing {
    pub(crate) const NONE: Self = Self {
        promotion: 0,
        expiry: Duration::MAX,
        expiry_slot: None,
        checkpoint_slot: None,
        is_checkpointing: false,
    };
}

#[derive(Clone, Debug, Default)]
struct Entry {
    generation: u32,
    lease: Option<Lease>,
}

/// A generational arena of leases, with an index by ID.
#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    by_id: HashMap<i64, u32>,
    entries: Vec<Entry>,
    free: Vec<u32>,
}

impl Table {
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Returns the number of entries, used or free, which is the bound for [`Table::at_index`].
    pub(crate) fn capacity(&self) -> u32 {
        self.entries.len() as u32
    }

    pub(crate) fn index_of(&self, id: i64) -> Option<u32> {
        self.by_id.get(&id).copied()
    }

    /// Returns the lease at an index, if the entry is in use.
    pub(crate) fn at_index(&mut self, index: u32) -> Option<&mut Lease> {
        self.entries.get_mut(index as usize)?.lease.as_mut()
    }

    pub(crate) fn get(&self, id: i64) -> Option<&Lease> {
        let index = self.index_of(id)?;
        self.entries[index as usize].lease.as_ref()
    }

    pub(crate) fn get_mut(&mut self, id: i64) -> Option<&mut Lease> {
        let index = self.index_of(id)?;
        self.entries[index as usize].lease.as_mut()
    }

    /// Returns the lease that a handle refers to, unless it has been removed.
    pub(crate) fn by_handle(&mut self, handle: Handle) -> Option<&mut Lease> {
        let entry = self.entries.get_mut(handle.index as usize)?;
        if entry.generation == handle.generation {
            entry.lease.as_mut()
        } else {
            None
        }
    }

    pub(crate) fn handle(&self, index: u32) -> Handle {
        Handle {
            index,
            generation: self.entries[index as usize].generation,
        }
    }

    /// Adds a lease whose ID is not in the table. Returns its index.
    pub(crate) fn insert(&mut self, lease: Lease) -> u32 {
        let id = lease.id;
        debug_assert!(id != 0 && !self.by_id.contains_key(&id));
        let index = match self.free.pop() {
            Some(index) => {
                debug_assert!(self.entries[index as usize].lease.is_none());
                self.entries[index as usize].lease = Some(lease);
                index
            }
            None => {
                self.entries.push(Entry {
                    generation: 0,
                    lease: Some(lease),
                });
                (self.entries.len() - 1) as u32
            }
        };
        self.by_id.insert(id, index);
        debug_assert_eq!(self.by_id.len() + self.free.len(), self.entries.len());
        index
    }

    pub(crate) fn remove(&mut self, id: i64) -> Option<Lease> {
        let index = self.by_id.remove(&id)?;
        let entry = &mut self.entries[index as usize];
        debug_assert_eq!(entry.lease.as_ref().map(|lease| lease.id), Some(id));
        entry.generation = entry.generation.wrapping_add(1);
        self.free.push(index);
        entry.lease.take()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Lease> {
        self.entries.iter().filter_map(|entry| entry.lease.as_ref())
    }
}
