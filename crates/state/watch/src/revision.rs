//! The events of one revision, shared by the event log and all responses that refer to them.

use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use mvcc::Location;

use crate::Event;
use crate::budget::Retained;
use crate::sorted_runs::SortedRuns;

/// A shared reference to all events of one revision.
#[derive(Debug, Clone)]
pub struct Revision(Arc<RevisionData>);

/// The contents of a [`Revision`].
#[derive(Debug)]
pub struct RevisionData {
    /// Main revision.
    pub revision: i64,
    /// The events, in execution order.
    pub events: Arc<[Event]>,
    /// The approximate bytes of memory that the revision retains.
    pub(crate) bytes: usize,
    /// Present if the revision is large and can be searched by key.
    pub(crate) runs: Option<SortedRuns>,
    /// The location of each event's previous pair, once a large response has needed them.
    pub(crate) previous: OnceLock<Box<[Option<Location>]>>,
    /// Set once streams alone keep the revision in memory.
    pub(crate) charge: OnceLock<Retained>,
}

impl Revision {
    /// Wraps the events of a revision and computes their size.
    pub fn new(revision: i64, events: Arc<[Event]>) -> Self {
        let bytes: usize = events.iter().map(event_bytes).sum();
        Self::with_size(revision, events, size_of::<RevisionData>() + bytes)
    }

    pub(crate) fn with_size(revision: i64, events: Arc<[Event]>, bytes: usize) -> Self {
        Self(Arc::new(RevisionData {
            revision,
            runs: SortedRuns::of(&events),
            events,
            bytes,
            previous: OnceLock::new(),
            charge: OnceLock::new(),
        }))
    }

    pub(crate) fn from_data(data: Arc<RevisionData>) -> Self {
        Self(data)
    }

    pub(crate) fn into_data(self) -> Arc<RevisionData> {
        self.0
    }

    /// Returns whether both refer to the same memory.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Deref for Revision {
    type Target = RevisionData;

    fn deref(&self) -> &RevisionData {
        &self.0
    }
}

/// Returns the approximate memory that an event retains. Its key shares the pair's allocation.
fn event_bytes(event: &Event) -> usize {
    let prev = event.prev.as_ref().map_or(0, |prev| prev.encoded().len());
    size_of::<Event>() + event.kv.encoded().len() + prev
}
