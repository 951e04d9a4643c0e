//! The previous pairs of a response's events: where they are, and reading those in the store.

use std::sync::Arc;

use api::RawKv;
use mvcc::{Hold, Location};

use crate::Event;
use crate::history::{History, HistoryError, Stored};
use crate::item::{Events, Part};

/// Responses with more events of one revision share the locations of its previous pairs.
const MAX_UNSHARED_LOCATIONS: usize = 256;

/// The previous pair that an event is sent with.
#[derive(Clone, Copy, Debug)]
pub enum Previous<'e> {
    /// The event is sent without one.
    None,
    /// The event carries it, even after a compaction, as on a member that catches up after a long
    /// pause. This matters because clients such as Kubernetes abort a watch if `prev_kv` is missing.
    Known(&'e RawKv),
    /// It must be read from the store at this revision.
    Stored(i64),
}

impl<'e> Previous<'e> {
    fn of(event: &'e Event, revision: i64) -> Self {
        match &event.prev {
            _ if event.create => Self::None,
            Some(prev) if event.sub == 0 || prev.mod_revision() < revision => Self::Known(prev),
            _ => Self::Stored(revision - 1),
        }
    }

    fn locate(
        self,
        event: &Event,
        history: &dyn History,
    ) -> Result<Option<Location>, HistoryError> {
        match self {
            Self::Stored(revision) => history.locate(&event.key, revision),
            Self::None | Self::Known(_) => Ok(None),
        }
    }
}

impl Events {
    /// Returns the events in order, each with the key's pair at the previous revision if the
    /// watcher needs it. That pair is never the result of a change in the same transaction.
    pub fn with_previous(&self) -> impl Iterator<Item = (&Event, Previous<'_>)> {
        self.parts.iter().flat_map(move |part| {
            part.iter()
                .map(move |event| (event, self.previous(part, event)))
        })
    }

    pub(crate) fn previous<'e>(&self, part: &Part, event: &'e Event) -> Previous<'e> {
        let revision = part.entry.revision;
        if self.prev_kv && revision > self.compacted {
            Previous::of(event, revision)
        } else {
            Previous::None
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
pub(crate) struct StoredPairs {
    history: Arc<dyn History>,
    /// One for each part, or none if the response needs no pair from the store.
    tables: Vec<Table>,
    own: Vec<Option<Location>>,
    hold: Option<Hold>,
}

impl StoredPairs {
    pub fn locate(events: &Events, history: Arc<dyn History>) -> Result<Self, HistoryError> {
        let needs_store = |part: &Part| {
            let is_stored = |event| matches!(events.previous(part, event), Previous::Stored(_));
            events.prev_kv && part.iter().any(is_stored)
        };
        let (mut tables, mut own, mut hold) = (Vec::new(), Vec::new(), None);
        if let Some(first) = events.parts.iter().find(|part| needs_store(part)) {
            // In this order, every compaction either is seen here or sees the hold.
            hold = history.hold(first.entry.revision - 1);
            let compacted = history.compact_revision();
            tables.reserve_exact(events.parts.len());
            for part in &events.parts {
                tables.push(if part.entry.revision > compacted && needs_store(part) {
                    locate_part(part, &*history, &mut own)?
                } else {
                    Table::None
                });
            }
        }
        Ok(Self {
            history,
            tables,
            own,
            hold,
        })
    }

    /// Returns the location for event `number` of `part`, which is at `position` in the response.
    pub fn get(&self, position: usize, part: &Part, number: usize) -> Option<Location> {
        match self.tables.get(position)? {
            Table::None => None,
            Table::Shared => part.entry.previous.get()?[part.index(number)],
            Table::Own(offset) => self.own[offset + number],
        }
    }

    /// Reads a located pair. Returns `None` if its record is corrupt.
    pub fn read(&self, stored: &Stored<'_>) -> Result<Option<RawKv>, HistoryError> {
        let pair = self.history.read(stored, self.hold.as_ref())?;
        Ok(pair.filter(|pair| pair.encoded().len() == stored.location.size()))
    }
}

fn locate_part(
    part: &Part,
    history: &dyn History,
    own: &mut Vec<Option<Location>>,
) -> Result<Table, HistoryError> {
    let entry = &part.entry;
    let locate = |event: &Event| Previous::of(event, entry.revision).locate(event, history);
    if part.len() > MAX_UNSHARED_LOCATIONS {
        if entry.previous.get().is_none() {
            let all: Result<_, _> = entry.events.iter().map(locate).collect();
            // Another thread may have been faster.
            let _ = entry.previous.set(all?);
        }
        return Ok(Table::Shared);
    }
    let offset = own.len();
    for event in part.iter() {
        own.push(locate(event)?);
    }
    Ok(Table::Own(offset))
}
