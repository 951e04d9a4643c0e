//! The changes of a write transaction, and their lookup by key.
//!
//! One deletion can cover hundreds of thousands of keys, and its time goes mostly to fresh memory.
//! So a change stores nothing that its event already has, and the map by key is built only if the
//! transaction reads after it has written.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::ops::Bound;

use api::RawKv;
use bytes::Bytes;

use crate::index::KeyMeta;
use crate::record;
use crate::span::Span;
use crate::{Event, EventKind, Revision};

/// What the index needs to know about a change, in addition to its event.
#[derive(Clone, Copy)]
pub(crate) struct Detail {
    /// CRC-32C of the stored record.
    pub checksum: u32,
    /// The key's create revision and version after a put.
    create: i64,
    version: i64,
}

/// A key that the transaction has changed.
#[derive(Clone, Copy)]
pub(crate) struct Latest {
    /// The sub-revision of the key's latest change.
    pub change: usize,
    /// Whether the key existed before the transaction.
    pub existed: bool,
}

/// Changes in execution order.
pub(crate) struct Changes {
    /// The main revision of the changes.
    revision: i64,
    /// The sub-revision of the first change.
    first: usize,
    events: Vec<Event>,
    details: Vec<Detail>,
    by_key: OnceCell<BTreeMap<Bytes, Latest>>,
}

impl Changes {
    /// Creates the empty list of the transaction that produces `revision`.
    pub fn new(revision: i64) -> Self {
        Self {
            revision,
            first: 0,
            events: Vec::new(),
            details: Vec::new(),
            by_key: OnceCell::new(),
        }
    }

    /// Creates a list for about `capacity` changes that will be appended to this one.
    pub fn continuation(&self, capacity: usize) -> Self {
        Self {
            first: self.events.len(),
            events: Vec::with_capacity(capacity),
            details: Vec::with_capacity(capacity),
            ..Self::new(self.revision)
        }
    }

    /// Appends a [`Changes::continuation`], and returns its events.
    pub fn append(&mut self, mut more: Self) -> &[Event] {
        let first = more.first;
        debug_assert_eq!((more.revision, first), (self.revision, self.len()));
        if first == 0 {
            *self = more;
        } else {
            more.events.iter().for_each(|event| self.index(event));
            self.events.append(&mut more.events);
            self.details.append(&mut more.details);
        }
        &self.events[first..]
    }

    pub fn len(&self) -> usize {
        self.events.len()
    }

    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    pub fn into_parts(self) -> (Vec<Event>, Vec<Detail>) {
        (self.events, self.details)
    }

    /// Adds a put. `old` is the key's state before it, and `prev` its pair if that is in memory.
    pub fn put(
        &mut self,
        key: &[u8],
        value: &[u8],
        lease: i64,
        old: Option<KeyMeta>,
        prev: Option<RawKv>,
    ) {
        let (create, version) = old.map_or((self.revision, 1), |old| (old.create, old.version + 1));
        let fields = record::Parsed {
            key,
            create,
            version,
            lease,
        };
        let put = record::encode_put(fields, self.revision, value);
        let checksum = crc32c::crc32c(put.kv.encoded());
        let event = Event {
            kind: EventKind::Put,
            key: put.key,
            kv: put.kv,
            create: create == self.revision,
            prev,
            sub: self.next_sub(),
        };
        self.push(
            event,
            Detail {
                checksum,
                create,
                version,
            },
        );
    }

    /// Adds the deletion of a live key.
    pub fn delete(&mut self, key: &[u8], prev: Option<RawKv>) {
        let pair = record::encode_delete(key, self.revision);
        let checksum = crc32c::crc32c(&pair.kv.encoded()[..record::tombstone_len(key)]);
        let event = Event {
            kind: EventKind::Delete,
            key: pair.key,
            kv: pair.kv,
            create: false,
            prev,
            sub: self.next_sub(),
        };
        self.push(
            event,
            Detail {
                checksum,
                create: 0,
                version: 0,
            },
        );
    }

    fn next_sub(&self) -> i64 {
        (self.first + self.events.len()) as i64
    }

    fn push(&mut self, event: Event, detail: Detail) {
        self.index(&event);
        self.events.push(event);
        self.details.push(detail);
    }

    /// Keeps the map by key up to date, if it exists.
    fn index(&mut self, event: &Event) {
        if let Some(by_key) = self.by_key.get_mut() {
            insert(by_key, event);
        }
    }

    fn by_key(&self) -> Option<&BTreeMap<Bytes, Latest>> {
        let build = || {
            let mut by_key = BTreeMap::new();
            self.events
                .iter()
                .for_each(|event| insert(&mut by_key, event));
            by_key
        };
        (!self.is_empty()).then(|| self.by_key.get_or_init(build))
    }

    /// Returns the latest change of a key, if there is one.
    pub fn latest(&self, key: &[u8]) -> Option<Latest> {
        self.by_key()?.get(key).copied()
    }

    /// Returns the changed keys of a span in order.
    pub fn range(&self, span: Span<'_>) -> impl Iterator<Item = (&Bytes, &Latest)> {
        let upper = span.end.map_or(Bound::Unbounded, Bound::Excluded);
        let by_key = self.by_key().filter(|_| !span.is_empty());
        let range = by_key.map(|map| map.range::<[u8], _>((Bound::Included(span.start), upper)));
        range.into_iter().flatten()
    }

    /// Returns the event of a key's latest change.
    pub fn event(&self, latest: Latest) -> &Event {
        &self.events[latest.change]
    }

    /// Returns a key's state after its latest change; `None` after a deletion.
    pub fn meta(&self, latest: Latest) -> Option<KeyMeta> {
        let detail = self.details[latest.change];
        (self.event(latest).kind == EventKind::Put).then(|| KeyMeta {
            modified: Revision::new(self.revision, latest.change as i64),
            create: detail.create,
            version: detail.version,
            checksum: detail.checksum,
            size: self.event(latest).kv.encoded().len() as u32,
        })
    }
}

fn insert(by_key: &mut BTreeMap<Bytes, Latest>, event: &Event) {
    let change = event.sub as usize;
    // A key's first change creates it exactly if it did not exist before the transaction.
    let first = Latest {
        change,
        existed: !event.create,
    };
    by_key.entry(event.key.clone()).or_insert(first).change = change;
}

/// Returns the record that the `key` bucket stores for an event.
pub(crate) fn stored_record(event: &Event) -> Bytes {
    match event.kind {
        EventKind::Put => event.kv.encoded().clone(),
        EventKind::Delete => event
            .kv
            .encoded()
            .slice(..record::tombstone_len(&event.key)),
    }
}

/// Returns the length of [`stored_record`].
pub(crate) fn stored_len(event: &Event) -> usize {
    match event.kind {
        EventKind::Put => event.kv.encoded().len(),
        EventKind::Delete => record::tombstone_len(&event.key),
    }
}
