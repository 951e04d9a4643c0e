//! Registry of corrupt records, and their repair.
//!
//! The index holds the checksum of every record. A read that finds a record changed or missing registers it as a suspect.
//! [`Corruption::review`] confirms suspects against the index and drops records that are intact again or
//! compacted. [`Maintenance::repair`](crate::Maintenance::repair) writes back a copy that matches the index's checksum.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use backend::{Bucket, View};
use bytes::Bytes;
use primitives::{Mutex, MutexGuard};

use crate::index::Entry;
use crate::{Error, Revision, Store, record};

/// Capacity of the registry. Reads of further corrupt records fail too, and register them once there is room.
pub(crate) const MAX_CORRUPT_RECORDS: usize = 1 << 16;

/// A record in the `key` bucket that does not match the index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorruptRecord {
    /// The record's key in the bucket: its encoded revision.
    pub position: Bytes,
    /// The record that the index expects at this position. `None` if there is none, because the
    /// position itself is corrupt.
    pub expected: Option<Expected>,
}

/// What the index knows about a record: enough to verify a copy, and to rebuild the index without the record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expected {
    /// The user's key.
    pub key: Bytes,
    /// CRC-32C of the record.
    pub checksum: u32,
    /// Create revision of the key.
    pub create: i64,
    /// Version of the key.
    pub version: i64,
    /// The lease that the key is attached to, or 0. The index does not track leases; the caller fills this in.
    pub lease: i64,
}

/// The corrupt records of a store at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CorruptList {
    /// The store's compacted revision at that moment.
    pub compacted: i64,
    /// The records, ordered by position.
    pub records: Vec<CorruptRecord>,
}

impl CorruptRecord {
    /// Returns the record's revision, if its position is well-formed.
    pub fn revision(&self) -> Option<Revision> {
        Some(Revision::parse(&self.position).ok()?.0)
    }

    /// Returns whether `copy` is the record that belongs at this position.
    pub fn matches(&self, copy: &[u8]) -> bool {
        self.expected.as_ref().is_some_and(|expected| {
            crc32c::crc32c(copy) == expected.checksum
                && record::parse(copy).is_ok_and(|parsed| parsed.key == expected.key)
        })
    }

    fn is_after(&self, compacted: i64) -> bool {
        self.revision().is_none_or(|at| at.main > compacted)
    }
}

impl CorruptList {
    /// Returns the records of an earlier process's list that are still corrupt in `view`, which is
    /// compacted at `compacted`.
    pub(crate) fn still_corrupt(
        &self,
        view: &View,
        compacted: i64,
    ) -> Result<Vec<CorruptRecord>, Error> {
        let mut corrupt = Vec::new();
        for record in &self.records {
            let keep = match (&record.expected, view.get(Bucket::Key, &record.position)?) {
                (None, _) => record.is_after(compacted),
                (Some(_), Some(stored)) => !record.matches(&stored),
                // A later compaction may have deleted the record legitimately.
                (Some(_), None) => record.is_after(compacted) || compacted == self.compacted,
            };
            corrupt.extend(keep.then(|| record.clone()));
        }
        corrupt.sort_by(|a, b| a.position.cmp(&b.position));
        Ok(corrupt)
    }
}

#[derive(Debug, Default)]
struct Slot {
    /// `None` until a review has confirmed the suspicion.
    confirmed: Option<CorruptRecord>,
    /// The first attempt at a repair is over, so readers no longer wait for it.
    overdue: bool,
}

type Slots = BTreeMap<Bytes, Slot>;

/// Suspected and confirmed corrupt records by position.
#[derive(Default)]
pub(crate) struct Registry {
    slots: Mutex<Slots>,
    /// Whether any slot is not yet overdue. Read for every watch response with `prev_kv`.
    pending: AtomicBool,
    changes: AtomicU64,
    /// See [`Registry::was_ever_seen`].
    was_seen: AtomicBool,
    pub listener: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl Registry {
    fn lock(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock()
    }

    /// Runs `change`, which returns whether it changed anything.
    fn update(&self, change: impl FnOnce(&mut Slots) -> bool) -> bool {
        let mut slots = self.lock();
        let changed = change(&mut slots);
        if changed {
            let pending = slots.values().any(|slot| !slot.overdue);
            self.pending.store(pending, Ordering::Release);
            self.changes.fetch_add(1, Ordering::AcqRel);
        }
        if !slots.is_empty() {
            self.mark_seen();
        }
        changed
    }

    /// Returns whether this process has seen a corrupt or missing record. Even after a repair, the
    /// file may then have a record at a wrong position, which the index lacks.
    pub fn was_ever_seen(&self) -> bool {
        self.was_seen.load(Ordering::Acquire)
    }

    pub fn mark_seen(&self) {
        self.was_seen.store(true, Ordering::Release);
    }

    /// Replaces the registry's contents with already confirmed records.
    pub fn reset(&self, records: Vec<CorruptRecord>) {
        self.update(|slots| {
            let slot = |record: CorruptRecord| {
                let position = record.position.clone();
                let confirmed = Some(record);
                let overdue = false;
                (position, Slot { confirmed, overdue })
            };
            *slots = records.into_iter().map(slot).collect();
            true
        });
    }

    /// Records that the first attempt to repair these records has failed.
    pub fn mark_overdue(&self, records: &[CorruptRecord]) {
        self.update(|slots| {
            let mut changed = false;
            for record in records {
                if let Some(slot) = slots.get_mut(&record.position) {
                    changed |= !std::mem::replace(&mut slot.overdue, true);
                }
            }
            changed
        });
    }

    /// Removes a repaired record, and returns whether it was registered.
    pub fn remove(&self, record: &CorruptRecord) -> bool {
        self.update(|slots| slots.remove(&record.position).is_some())
    }
}

/// Reads and reviews the list of the corrupt records of a store.
#[derive(Clone, Copy, Debug)]
pub struct Corruption<'s>(pub(crate) &'s Store);

impl Corruption<'_> {
    /// Returns whether any record is known or suspected to be corrupt.
    pub fn exists(self) -> bool {
        !self.0.corrupt.lock().is_empty()
    }

    /// Returns whether this record is still registered as corrupt.
    pub fn contains(self, record: &CorruptRecord) -> bool {
        self.0.corrupt.lock().contains_key(&record.position)
    }

    /// Returns whether the first attempt to repair some record is still in progress, so that a read
    /// is worth retrying.
    pub fn is_repair_pending(self) -> bool {
        self.0.corrupt.pending.load(Ordering::Acquire) && self.0.corrupt.listener.get().is_some()
    }

    /// Runs `read`. Returns `None` if it needs a record whose repair is pending; the caller should retry shortly.
    pub fn unless_repairing<T>(
        self,
        read: impl Fn() -> Result<T, Error>,
    ) -> Option<Result<T, Error>> {
        match read() {
            Err(Error::CorruptRecord(_)) if self.is_repair_pending() => None,
            // The repair may have completed since the read.
            Err(Error::CorruptRecord(_)) => Some(read()),
            result => Some(result),
        }
    }

    /// Returns a counter that increases whenever the set of corrupt records or their state changes.
    pub fn changes(self) -> u64 {
        self.0.corrupt.changes.load(Ordering::Acquire)
    }

    /// Returns the corrupt records whose first repair attempt has failed.
    pub fn unrepaired(self) -> Vec<CorruptRecord> {
        let slots = self.0.corrupt.lock();
        let overdue = slots.values().filter(|slot| slot.overdue);
        overdue.filter_map(|slot| slot.confirmed.clone()).collect()
    }

    /// Registers the record at `position` as a suspect, unless the database of `epoch` has been
    /// replaced. The caller must not hold the index lock.
    pub(crate) fn suspect(self, epoch: u64, position: &[u8]) {
        let state = self.0.read();
        if state.epoch != epoch || state.frozen.is_some() {
            return;
        }
        let added = self.0.corrupt.update(|slots| {
            let add = slots.len() < MAX_CORRUPT_RECORDS && !slots.contains_key(position);
            if add {
                slots.insert(Bytes::copy_from_slice(position), Slot::default());
            }
            add
        });
        drop(state);
        if added && let Some(listener) = self.0.corrupt.listener.get() {
            listener();
        }
    }

    /// Confirms suspects, drops records that are intact or compacted, and returns the rest. Walks
    /// the whole index if there is a new suspect. Fails with [`Error::Closed`] while the database
    /// is being replaced.
    pub fn review(self) -> Result<CorruptList, Error> {
        let epoch = self.0.read().epoch;
        let mut records = Vec::new();
        let mut suspects = BTreeSet::new();
        for (position, slot) in &*self.0.corrupt.lock() {
            match &slot.confirmed {
                Some(record) => records.push(record.clone()),
                None => drop(suspects.insert(position.clone())),
            }
        }
        records.extend(self.identify(epoch, &suspects)?);
        records.sort_by(|a, b| a.position.cmp(&b.position));
        let view = self.0.backend().view().with_checked_reads();
        // Treat a record on an unreadable page as missing.
        let read = |record: &CorruptRecord| view.get(Bucket::Key, &record.position).ok().flatten();
        let stored: Vec<Option<Bytes>> = records.iter().map(read).collect();

        let state = self.0.read();
        if state.epoch != epoch || state.frozen.is_some() {
            return Err(Error::Closed);
        }
        let mut list = CorruptList {
            compacted: state.compacted,
            records: Vec::new(),
        };
        let mut dropped = Vec::new();
        for (record, stored) in records.into_iter().zip(stored) {
            let is_corrupt = match (&record.expected, stored) {
                (None, _) => record.is_after(state.compacted),
                // This holds even if the index has compacted it: until it is deleted, a restart
                // would read it.
                (Some(_), Some(stored)) => !record.matches(&stored),
                (Some(_), None) => is_indexed(&state.tree, &record),
            };
            if is_corrupt {
                list.records.push(record);
            } else {
                dropped.push(record.position);
            }
        }
        self.confirm(&list.records, &dropped);
        Ok(list)
    }

    fn confirm(self, corrupt: &[CorruptRecord], dropped: &[Bytes]) {
        self.0.corrupt.update(|slots| {
            for record in corrupt {
                if let Some(slot) = slots.get_mut(&record.position)
                    && slot.confirmed.replace(record.clone()).is_none()
                {
                    let error = Error::CorruptRecord(record.revision().unwrap_or_default());
                    tracing::error!(%error, "found damaged data");
                }
            }
            for position in dropped {
                slots.remove(position);
            }
            !dropped.is_empty()
        });
    }

    /// Looks up what belongs at each position. A corrupt record cannot be trusted to name its key, so this walks the index.
    fn identify(self, epoch: u64, suspects: &BTreeSet<Bytes>) -> Result<Vec<CorruptRecord>, Error> {
        let mut found = BTreeMap::new();
        if !suspects.is_empty() {
            self.0.each_entry(epoch, &mut |entry| {
                for (stamp, tombstone) in entry.changes() {
                    let position = stamp.revision().key(tombstone);
                    if let Some(position) = suspects.get(position.as_ref()) {
                        found.insert(position, expected(entry, stamp.revision(), stamp.checksum));
                    }
                }
            })?;
        }
        let record = |position: &Bytes| CorruptRecord {
            position: position.clone(),
            expected: found.remove(position),
        };
        Ok(suspects.iter().map(record).collect())
    }

    /// Returns the record at `position` if it has this checksum. Used to serve another member's
    /// repair.
    pub fn intact_record(self, position: &[u8], checksum: u32) -> Option<Bytes> {
        let view = self.0.backend().view().with_checked_reads();
        let stored = view.get(Bucket::Key, position).ok()??;
        (crc32c::crc32c(&stored) == checksum).then_some(stored)
    }

    /// Returns an intact copy of a corrupt record from the value cache, if there is one.
    pub fn cached_copy(self, record: &CorruptRecord) -> Option<Bytes> {
        let state = self.0.read();
        let entry = state.tree.get(&record.expected.as_ref()?.key)?;
        let copy = entry.cached()?.encoded().clone();
        drop(state);
        record.matches(&copy).then_some(copy)
    }
}

fn expected(entry: &Entry, revision: Revision, checksum: u32) -> Expected {
    // Tombstones have no such state, nor do puts that their own transaction deleted.
    let state = entry.at(revision.main);
    Expected {
        key: Bytes::copy_from_slice(entry.key()),
        checksum,
        create: state.map_or(revision.main, |state| state.create),
        version: state.map_or(1, |state| state.version),
        lease: 0,
    }
}

/// Returns whether the index still expects this record.
pub(crate) fn is_indexed(index: &crate::index::Tree, record: &CorruptRecord) -> bool {
    let (Some(expected), Ok((revision, tombstone))) =
        (&record.expected, Revision::parse(&record.position))
    else {
        return false;
    };
    let entry = index.get(&expected.key);
    entry.and_then(|entry| entry.checksum_of(revision, tombstone)) == Some(expected.checksum)
}
