//! The responses that a stream's receiver yields.

use std::borrow::Cow;
use std::sync::Arc;

use smallvec::SmallVec;

use crate::revision::Revision;
use crate::{Event, EventKind};

/// One response on a watch stream.
#[derive(Debug, Clone)]
pub struct WatchItem {
    /// The ID of the watcher, or −1 if the response belongs to none.
    pub watch_id: i64,
    /// Revision for the response header.
    pub revision: i64,
    /// The payload.
    pub body: Body,
}

/// The payload of a watch response.
#[derive(Debug, Clone)]
pub enum Body {
    /// The watcher was created. This is the first response for its ID.
    Created,
    /// A create request was rejected.
    Rejected {
        /// The reason, sent to the client as `cancel_reason`.
        reason: Cow<'static, str>,
    },
    /// Events on the watched keys.
    Events(Events),
    /// All events up to `revision` have been sent to this watcher or, with ID −1, to all watchers
    /// of the stream.
    Progress,
    /// The watcher was cancelled at the client's request.
    Canceled,
    /// The watcher was terminated because it needs compacted revisions. Its ID stays in use until
    /// the client cancels it.
    Compacted {
        /// The store's compaction revision.
        compact_revision: i64,
    },
    /// The watcher was terminated because it needs a corrupt revision. Its ID stays in use until
    /// the client cancels it.
    Corrupt,
    /// The result of [`crate::StreamControl::interrupt`]. It is not a message: the stream must end here.
    Interrupted,
}

/// The events of one response: one revision for a synced watcher, possibly several for an unsynced
/// one. A revision is never split.
#[derive(Debug, Clone)]
pub struct Events {
    pub(crate) parts: SmallVec<Part, 1>,
    /// Whether the watcher requested each event's previous pair.
    pub prev_kv: bool,
    /// The compacted revision when the watcher was created. Previous pairs below it are omitted,
    /// even if the event log has them.
    pub(crate) compacted: i64,
    /// Whether the watcher accepts fragmented responses.
    pub fragment: bool,
}

impl Events {
    /// Returns the events in order.
    pub fn iter(&self) -> impl Iterator<Item = &Event> {
        self.parts.iter().flat_map(Part::iter)
    }

    /// Returns the number of events.
    pub fn len(&self) -> usize {
        self.parts.iter().map(Part::len).sum()
    }

    /// Returns the bytes of the list of parts and of the selections that only these events use.
    pub(crate) fn own_bytes(&self) -> usize {
        let selections = self.parts.iter().filter_map(|part| part.selected.as_ref());
        let own = selections.filter(|selected| Arc::strong_count(selected) == 1);
        self.list_bytes() + own.map(|own| size_of_val(&**own)).sum::<usize>()
    }

    fn list_bytes(&self) -> usize {
        usize::from(self.parts.spilled()) * self.parts.capacity() * size_of::<Part>()
    }

    /// If `other` retains all revisions of these events, returns the bytes that they allocate in
    /// addition: the list of parts, and the selections that are not shared.
    pub(crate) fn bytes_beyond(&self, other: &Self) -> Option<usize> {
        let mut bytes = self.list_bytes();
        for part in &self.parts {
            let revision = |part: &Part| part.entry.revision;
            let found = other.parts.binary_search_by_key(&revision(part), revision);
            let retained = &other.parts[found.ok()?];
            if !retained.entry.is_same(&part.entry) {
                return None;
            }
            bytes += match (&part.selected, &retained.selected) {
                (Some(own), Some(shared)) if Arc::ptr_eq(own, shared) => 0,
                (own, _) => own.as_deref().map_or(0, size_of_val),
            };
        }
        Some(bytes)
    }

    /// Returns whether there are no events, which is never the case for a received response.
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }
}

/// A selection of one revision's events, which are shared with the event log.
#[derive(Debug, Clone)]
pub(crate) struct Part {
    pub entry: Revision,
    pub selected: Selection,
}

/// The indexes of some of a revision's events; `None` selects all.
pub(crate) type Selection = Option<Arc<[u32]>>;

impl Part {
    pub(crate) fn len(&self) -> usize {
        self.selected
            .as_ref()
            .map_or(self.entry.events.len(), |selected| selected.len())
    }

    /// Returns the index in the revision of the selected event with this number.
    pub(crate) fn index(&self, number: usize) -> usize {
        let selected = self.selected.as_ref();
        selected.map_or(number, |selected| selected[number] as usize)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Event> + Clone {
        let all = if self.selected.is_none() {
            &self.entry.events[..]
        } else {
            &[]
        };
        let some = self.selected.as_deref().unwrap_or_default();
        all.iter()
            .chain(some.iter().map(|&index| &self.entry.events[index as usize]))
    }
}

/// The event types that a watcher filters out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Filters {
    /// Filter out puts.
    pub no_put: bool,
    /// Filter out deletions.
    pub no_delete: bool,
}

impl Filters {
    /// Returns whether an event passes the filters.
    pub fn pass(self, event: &Event) -> bool {
        match event.kind {
            EventKind::Put => !self.no_put,
            EventKind::Delete => !self.no_delete,
        }
    }

    /// Returns the events of `indexes` that pass the filters, or `None` if there are none.
    pub(crate) fn part(self, entry: &Revision, indexes: Selection) -> Option<Part> {
        let events = &entry.events;
        let selected = if self == Self::default() {
            indexes
        } else {
            let passes = |index: &u32| self.pass(&events[*index as usize]);
            let selected: Arc<[u32]> = match indexes {
                Some(indexes) => indexes.iter().copied().filter(passes).collect(),
                None => (0..events.len() as u32).filter(passes).collect(),
            };
            if selected.is_empty() {
                return None;
            }
            (selected.len() < events.len()).then_some(selected)
        };
        Some(Part {
            entry: entry.clone(),
            selected,
        })
    }
}
