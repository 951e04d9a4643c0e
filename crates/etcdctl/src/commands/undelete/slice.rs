//! The deleted keys, one *slice* at a time: as many of the first keys of a range as fit into memory.
//!
//! Whether a key may return depends on all of its later events, so each slice reads the history again.

use std::cell::Cell;
use std::collections::BTreeMap;

use bytes::Bytes;
use client::Error;

use super::cluster::{Cluster, revision};
use super::history::{Event, History, KeyRange};

/// Maximum memory of a slice, in bytes.
const MAX_BYTES: usize = 32 << 20;
/// Memory of a key in a slice apart from its own bytes, in bytes.
const OVERHEAD_BYTES: usize = 64;

/// The revisions whose deletions are undone.
#[derive(Clone, Copy)]
pub(super) struct Window {
    pub since: i64,
    /// `None` stands for the present.
    pub until: Option<i64>,
}

impl Window {
    pub const fn at(revision: i64) -> Self {
        Self {
            since: revision,
            until: Some(revision),
        }
    }
}

/// The last thing that has happened to a key after its deletion.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Later {
    Nothing,
    Written,
    DeletedAgain,
}

/// A key's last deletion in the window.
pub(super) struct Deletion {
    pub revision: i64,
    pub later: Cell<Later>,
}

/// All deletions of a range in the window, including those beyond a slice.
#[derive(Clone, Copy)]
pub(super) struct Extent {
    pub count: u64,
    pub first: i64,
    pub last: i64,
}

pub(super) struct Slice {
    pub keys: BTreeMap<Box<[u8]>, Deletion>,
    pub extent: Option<Extent>,
    range: KeyRange,
    /// The first key that did not fit.
    next: Option<Bytes>,
    bytes: usize,
    /// The revision up to which the history was read.
    present: i64,
}

impl Slice {
    pub async fn read(cluster: &Cluster, range: &KeyRange, window: Window) -> Result<Self, Error> {
        let present = revision(&cluster.client, range, 0).await?;
        let mut slice = Self::new(range, present);
        let mut history = cluster.history(range, [window.since, present]);
        while let Some(events) = history.next().await? {
            for event in &events {
                slice.add(event, window);
                slice.shrink_to(MAX_BYTES);
            }
        }
        Ok(slice)
    }

    fn new(range: &KeyRange, present: i64) -> Self {
        Self {
            keys: BTreeMap::new(),
            extent: None,
            range: range.clone(),
            next: None,
            bytes: 0,
            present,
        }
    }

    fn add(&mut self, event: &Event, window: Window) {
        let revision = event.revision;
        if !event.is_deletion || window.until.is_some_and(|until| revision > until) {
            return self.note(event);
        }
        self.extent = Some(Extent {
            count: self.extent.map_or(0, |extent| extent.count) + 1,
            first: self.extent.map_or(revision, |extent| extent.first),
            last: revision,
        });
        if self.next.as_ref().is_some_and(|next| event.key >= *next) {
            return;
        }
        let later = Cell::new(Later::Nothing);
        let deletion = Deletion { revision, later };
        if self.keys.insert(event.key[..].into(), deletion).is_none() {
            self.bytes += event.key.len() + OVERHEAD_BYTES;
        }
    }

    /// Records an event that follows a key's deletion.
    fn note(&self, event: &Event) {
        if let Some(deletion) = self.keys.get(&event.key[..]) {
            deletion.later.set(if event.is_deletion {
                Later::DeletedAgain
            } else {
                Later::Written
            });
        }
    }

    /// Leaves the last keys to the next slice.
    fn shrink_to(&mut self, max_bytes: usize) {
        while self.bytes > max_bytes
            && self.keys.len() > 1
            && let Some((key, _)) = self.keys.pop_last()
        {
            self.bytes -= key.len() + OVERHEAD_BYTES;
            self.next = Some(key.into());
        }
    }

    /// Returns the range that is left for further slices.
    pub fn rest(&self) -> Option<KeyRange> {
        Some(KeyRange {
            key: self.next.clone()?,
            end: self.range.end.clone(),
        })
    }

    /// Notes new deletions until that fails. No comparison can tell a key that was written and deleted
    /// again from one that has stayed deleted.
    pub async fn follow(&self, cluster: &Cluster) -> Error {
        let mut history = History::deletions_from(&cluster.client, &self.range, self.present + 1);
        loop {
            match history.next().await {
                Ok(events) => events.iter().flatten().for_each(|event| self.note(event)),
                Err(error) => return error,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    fn in_slices(events: &[Event], max_bytes: usize) -> Vec<(Box<[u8]>, i64, u8)> {
        let window = Window {
            since: 1,
            until: Some(150),
        };
        let mut all = Vec::new();
        let mut rest = Some(KeyRange {
            key: Bytes::new(),
            end: Bytes::new(),
        });
        while let Some(range) = rest {
            let mut slice = Slice::new(&range, 0);
            for event in events.iter().filter(|event| event.key >= range.key) {
                slice.add(event, window);
                slice.shrink_to(max_bytes);
                assert!(slice.bytes <= max_bytes);
            }
            rest = slice.rest();
            let keys = slice.keys.into_iter();
            all.extend(keys.map(|(key, it)| (key, it.revision, it.later.get() as u8)));
        }
        all
    }

    #[test]
    fn small_slices_add_up_to_a_large_one() {
        for seed in 0..50 {
            let mut random = StdRng::seed_from_u64(seed);
            let event = |revision| Event {
                key: vec![random.random_range(1..50_u8)].into(),
                revision,
                is_deletion: random.random(),
            };
            let events: Vec<_> = (1..200).map(event).collect();
            let whole = in_slices(&events, usize::MAX);
            assert_eq!(in_slices(&events, 5 * OVERHEAD_BYTES), whole, "{seed}");
        }
    }
}
