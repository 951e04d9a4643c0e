//! Test fixture: a fake store and a hub without threads.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::RawKv;
use bytes::Bytes;
use primitives::Mutex;

use crate::hub_state::HubState;
use crate::{
    Body, Config, Event, EventKind, History, HistoryChunk, HistoryError, Hold, Hub, Location,
    LogLimits, ManualDriver, Revision, StreamConfig, StreamControl, StreamReceiver, WatchItem,
    WatchSpec,
};

/// One change: a key, and its new value or `None` for a deletion.
pub type Change = (Bytes, Option<Bytes>);

#[derive(Default)]
struct Data {
    /// Events of revision 2, 3, …
    revisions: Vec<Arc<[Event]>>,
    live: BTreeMap<Bytes, RawKv>,
    compacted: i64,
    /// A compaction that happens in the middle of the next read.
    compact_in_read: Option<i64>,
    fail_reads: usize,
    /// The corrupt revision, or 0 for none.
    corrupt: i64,
}

/// The fake store, a list of revisions. Its first revision is 1 and has no events.
#[derive(Default)]
pub struct Store {
    located: Mutex<Vec<(Location, RawKv)>>,
    data: Mutex<Data>,
}

impl Store {
    /// Writes a revision, skipping deletions of missing keys. Returns `None` if there are no
    /// events.
    pub fn write(&self, changes: &[Change]) -> Option<Revision> {
        let mut data = self.data.lock();
        let revision = data.revisions.len() as i64 + 2;
        let mut events: Vec<Event> = Vec::new();
        for (key, value) in changes {
            let prev = data.live.get(key).cloned();
            let mut event = match value {
                Some(value) => put(key, value, revision, prev),
                None if prev.is_none() => continue,
                None => delete(key, revision, prev),
            };
            event.sub = events.len() as i64;
            match event.kind {
                EventKind::Put => data.live.insert(key.clone(), event.kv.clone()),
                EventKind::Delete => data.live.remove(key),
            };
            events.push(event);
        }
        if events.is_empty() {
            return None;
        }
        let events: Arc<[Event]> = events.into();
        data.revisions.push(Arc::clone(&events));
        Some(Revision::new(revision, events))
    }

    pub fn compact(&self, revision: i64) {
        let mut data = self.data.lock();
        data.compacted = data.compacted.max(revision);
    }

    pub fn compact_in_next_read(&self, revision: i64) {
        self.data.lock().compact_in_read = Some(revision);
    }

    pub fn fail_next_reads(&self, times: usize) {
        self.data.lock().fail_reads = times;
    }

    pub fn corrupt_revision(&self, revision: i64) {
        self.data.lock().corrupt = revision;
    }

    /// Returns all events of a revision, even a compacted one.
    pub fn events(&self, revision: i64) -> Arc<[Event]> {
        Arc::clone(&self.data.lock().revisions[revision as usize - 2])
    }
}

fn put(key: &Bytes, value: &Bytes, revision: i64, prev: Option<RawKv>) -> Event {
    let (create, version) = match &prev {
        Some(prev) => (prev.create_revision(), prev.version() + 1),
        None => (revision, 1),
    };
    Event {
        kind: EventKind::Put,
        key: key.clone(),
        kv: RawKv::encode(key, create, revision, version, value, 0),
        create: create == revision,
        prev,
        sub: 0,
    }
}

fn delete(key: &Bytes, revision: i64, prev: Option<RawKv>) -> Event {
    Event {
        kind: EventKind::Delete,
        key: key.clone(),
        kv: RawKv::encode(key, 0, revision, 0, b"", 0),
        create: false,
        prev,
        sub: 0,
    }
}

impl Store {
    pub fn kv_at(&self, key: &[u8], revision: i64) -> Option<RawKv> {
        let data = self.data.lock();
        if revision < data.compacted {
            return None;
        }
        let before = &data.revisions[..(revision - 1).max(0) as usize];
        let last = before.iter().rev().flat_map(|events| events.iter().rev());
        let event = last.into_iter().find(|event| event.key == key)?;
        (event.kind == EventKind::Put).then(|| event.kv.clone())
    }
}

impl History for Store {
    /// As in the real store, the events have no previous pairs, and a concurrent compaction may
    /// leave gaps below its revision.
    fn events_since(
        &self,
        _: &[api::KeyRange<&[u8]>],
        from: i64,
        max_revisions: usize,
        max_bytes: usize,
    ) -> Result<HistoryChunk, HistoryError> {
        let mut data = self.data.lock();
        if data.fail_reads > 0 {
            data.fail_reads -= 1;
            return Err(HistoryError::Store("disk on fire".into()));
        }
        if from < data.compacted {
            return Err(HistoryError::Compacted);
        }
        let hole = data.compact_in_read.take().unwrap_or(0);
        let mut chunk = HistoryChunk {
            revisions: Vec::new(),
            // Revision 1 has no events.
            next: from.max(2),
        };
        let mut bytes = 0;
        let all = data
            .revisions
            .iter()
            .zip(2i64..)
            .skip((from - 2).max(0) as usize);
        for (events, revision) in all.take(max_revisions) {
            if revision == data.corrupt {
                if revision == from {
                    return Err(HistoryError::Corrupt);
                }
                break;
            }
            let events: Vec<Event> = events
                .iter()
                .map(|event| Event {
                    prev: None,
                    ..event.clone()
                })
                .collect();
            let entry = Revision::new(revision, events.into());
            bytes += entry.bytes;
            if bytes > max_bytes && revision > from.max(2) {
                break;
            }
            chunk.next = revision + 1;
            if revision >= hole {
                chunk.revisions.push(entry);
            }
        }
        data.compacted = data.compacted.max(hole);
        Ok(chunk)
    }

    fn locate(&self, keys: &[&[u8]], revision: i64) -> Result<Vec<Option<Location>>, HistoryError> {
        let mut located = self.located.lock();
        let locate = |key: &&[u8]| {
            let pair = self.kv_at(key, revision)?;
            let location = Location::identifying(&pair);
            located.push((location, pair));
            Some(location)
        };
        Ok(keys.iter().map(locate).collect())
    }

    fn read(
        &self,
        pairs: &[Location],
        _: Option<&Hold>,
    ) -> Result<Vec<Option<RawKv>>, HistoryError> {
        let located = self.located.lock();
        let read =
            |location: &Location| Some(located.iter().rfind(|it| it.0 == *location)?.1.clone());
        Ok(pairs.iter().map(read).collect())
    }

    fn current_revision(&self) -> i64 {
        self.data.lock().revisions.len() as i64 + 1
    }

    fn compact_revision(&self) -> i64 {
        self.data.lock().compacted
    }
}

/// A hub without threads, so that the test controls the interleaving.
pub struct Sim {
    pub store: Arc<Store>,
    pub shared: Arc<HubState>,
    driver: ManualDriver,
    pub hub: Hub,
}

impl Sim {
    pub fn new() -> Self {
        Self::with(LogLimits::default(), usize::MAX)
    }

    pub fn with(limits: LogLimits, batch_bytes: usize) -> Self {
        Self::in_pool(limits, batch_bytes, Config::default().responses)
    }

    pub fn in_pool(limits: LogLimits, batch_bytes: usize, responses: in_flight::InFlight) -> Self {
        let store = Arc::new(Store::default());
        let config = Config {
            log: limits,
            batch_bytes,
            responses,
            ..Config::default()
        };
        let (hub, driver) = Hub::without_threads(store.clone(), config);
        let shared = Arc::clone(&driver.shared);
        Self {
            store,
            shared,
            driver,
            hub,
        }
    }

    pub fn stream(&mut self) -> (StreamControl, StreamReceiver) {
        self.stream_with(StreamConfig::default())
    }

    pub fn stream_with(&mut self, config: StreamConfig) -> (StreamControl, StreamReceiver) {
        self.hub.stream(config)
    }

    pub fn write(&self, changes: &[Change]) -> Option<i64> {
        let entry = self.store.write(changes)?;
        let revision = entry.revision;
        self.shared.append(entry);
        Some(revision)
    }

    /// Writes a revision without publishing it, as if it came from a snapshot.
    pub fn write_unpublished(&self, changes: &[Change]) -> i64 {
        self.store.write(changes).unwrap().revision
    }

    pub fn put(&self, key: &'static str) -> i64 {
        let value = Bytes::from_static(b"value");
        self.write(&[(Bytes::from_static(key.as_bytes()), Some(value))])
            .unwrap()
    }

    pub fn delete(&self, key: &'static str) -> i64 {
        self.write(&[(Bytes::from_static(key.as_bytes()), None)])
            .unwrap()
    }

    pub fn compact(&self, revision: i64) {
        self.store.compact(revision);
        self.shared.set_compacted(revision);
    }

    /// Notifies the hub that the store was replaced.
    pub fn restored(&self) {
        self.shared.restored();
    }

    /// Ends a batch of the apply thread.
    pub fn flush(&self) {
        let _role = threads::roles::Role::Apply.enter();
        let _work = threads::roles::Work::Apply.begin();
        self.hub.flush();
    }

    /// Runs one dispatch pass. Returns `true` if more work can be done immediately.
    pub fn run_pass(&mut self) -> bool {
        self.driver.run_pass()
    }

    /// Runs the pending history read. Returns `false` if there is none.
    pub fn read_history(&mut self) -> bool {
        self.driver.read_history()
    }

    /// Runs the dispatcher and the history reads until both are idle.
    pub fn settle(&mut self) {
        for _ in 0..100_000 {
            if !self.run_pass() && !self.read_history() {
                return;
            }
        }
        panic!("the dispatcher never becomes idle");
    }
}

pub fn key(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

/// Returns the spec for watching one key from `start_revision` on.
pub fn watch(id: i64, name: &'static str, start_revision: i64) -> WatchSpec {
    WatchSpec {
        id,
        key: key(name),
        start_revision,
        ..WatchSpec::default()
    }
}

/// Returns all responses that are ready.
pub fn drain(receiver: &mut StreamReceiver) -> Vec<WatchItem> {
    std::iter::from_fn(|| receiver.try_recv()).collect()
}

/// Summarizes each response as watch ID, type, event revisions and header revision.
pub fn summarize(items: &[WatchItem]) -> Vec<String> {
    items
        .iter()
        .map(|item| {
            let body = match &item.body {
                Body::Created => "created".to_owned(),
                Body::Rejected { reason } => format!("rejected {reason}"),
                Body::Progress => "progress".to_owned(),
                Body::Canceled => "canceled".to_owned(),
                Body::Compacted { compact_revision } => format!("compacted {compact_revision}"),
                Body::Interrupted => "interrupted".to_owned(),
                Body::Corrupt => "corrupt".to_owned(),
                Body::Events(events) => {
                    let revisions: Vec<String> = events
                        .iter()
                        .map(|event| event.kv.mod_revision().to_string())
                        .collect();
                    format!("events {}", revisions.join(" "))
                }
            };
            format!("{} {body} @{}", item.watch_id, item.revision)
        })
        .collect()
}
