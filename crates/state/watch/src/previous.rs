//! The previous pairs of a response's events: which ones it needs, and where they are.

use api::RawKv;
use mvcc::{Hold, Location};

use crate::history::{History, HistoryError};
use crate::item::{Events, Part};
use crate::{Event, EventKind};

/// Responses with more events of one revision share the locations of its previous pairs.
const MAX_UNSHARED_LOCATIONS: usize = 256;

/// The previous pair that an event is sent with.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Previous<'e> {
    /// The event is sent without one.
    None,
    /// The event carries it, even after a compaction, as on a member that catches up after a long
    /// pause. This matters because clients such as Kubernetes abort a watch if `prev_kv` is missing.
    Known(&'e RawKv),
    /// It must be read from the store.
    Stored,
}

impl Events {
    /// Returns for each event whether it is a deletion, its pair, and its previous pair if the watcher
    /// needs that; or `None` if the previous pair must be read from the store.
    pub fn in_memory(
        &self,
    ) -> impl Iterator<Item = Option<(bool, &RawKv, Option<&RawKv>)>> + Clone {
        self.parts.iter().flat_map(move |part| {
            part.iter().map(move |event| {
                let previous = match self.previous(part, event) {
                    Previous::None => None,
                    Previous::Known(pair) => Some(pair),
                    Previous::Stored => return None,
                };
                Some((event.kind == EventKind::Delete, &event.kv, previous))
            })
        })
    }

    fn part_needs_store(&self, part: &Part) -> bool {
        let is_stored = |event| matches!(self.previous(part, event), Previous::Stored);
        self.prev_kv && part.iter().any(is_stored)
    }

    /// Returns the key's pair at the previous revision, if the watcher needs it. That pair is never
    /// the result of a change in the same transaction.
    pub(crate) fn previous<'e>(&self, part: &Part, event: &'e Event) -> Previous<'e> {
        let revision = part.entry.revision;
        match &event.prev {
            _ if !self.prev_kv || revision <= self.compacted || event.create => Previous::None,
            Some(prev) if event.sub == 0 || prev.mod_revision() < revision => Previous::Known(prev),
            _ => Previous::Stored,
        }
    }
}

/// Where one part's locations are.
#[derive(Clone, Copy)]
enum Table {
    /// It has no previous pairs in the store, or they are compacted.
    None,
    /// In its revision, by the index of the event.
    Shared,
    /// In [`StoredPairs::own`] from this offset on, in the order of the part.
    Own(usize),
}

/// The previous pairs that a response must read from the store. The index provides their sizes, so
/// the length of the response is known before any of them is read.
#[derive(Default)]
pub(crate) struct StoredPairs {
    /// One for each part, or none if the response needs no pair from the store.
    tables: Vec<Table>,
    own: Vec<Option<Location>>,
    hold: Option<Hold>,
}

impl StoredPairs {
    pub fn locate(events: &Events, history: &dyn History) -> Result<Self, HistoryError> {
        let mut stored = Self::default();
        if let Some(first) = events
            .parts
            .iter()
            .find(|part| events.part_needs_store(part))
        {
            // A compaction either fails the lookups below or sees this hold.
            stored.hold = history.hold(first.entry.revision - 1);
            for part in &events.parts {
                let is_needed = part.entry.revision > history.compact_revision()
                    && events.part_needs_store(part);
                let table = is_needed.then(|| locate_part(part, history, &mut stored.own));
                stored.tables.push(table.unwrap_or(Ok(Table::None))?);
            }
        }
        Ok(stored)
    }

    /// Returns the location for event `number` of `part`, which is at `position` in the response.
    pub fn get(&self, position: usize, part: &Part, number: usize) -> Option<Location> {
        match self.tables.get(position)? {
            Table::None => None,
            Table::Shared => part.entry.previous.get()?[part.index(number)],
            Table::Own(offset) => self.own[offset + number],
        }
    }

    pub const fn hold(&self) -> Option<&Hold> {
        self.hold.as_ref()
    }
}

fn locate_part(
    part: &Part,
    history: &dyn History,
    own: &mut Vec<Option<Location>>,
) -> Result<Table, HistoryError> {
    let entry = &part.entry;
    let locate = |events: &mut dyn Iterator<Item = &Event>| {
        let keys: Vec<_> = events.map(|event| &event.key[..]).collect();
        history.locate(&keys, entry.revision - 1)
    };
    if part.len() <= MAX_UNSHARED_LOCATIONS {
        let offset = own.len();
        own.extend(locate(&mut part.iter())?);
        return Ok(Table::Own(offset));
    }
    if entry.previous.get().is_none() {
        // Another thread may have been faster.
        let _ = entry.previous.set(locate(&mut entry.events.iter())?.into());
    }
    Ok(Table::Shared)
}
