//! Tests of the threaded hub on a real store, as a member uses it.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;

use backend::{Backend, Position};
use bytes::Bytes;
use watch::{
    Body, Config, Hub, LogLimits, StreamConfig, StreamControl, StreamReceiver, WatchItem, WatchSpec,
};

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Runs a future on this thread.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => std::thread::park(),
        }
    }
}

/// A hub with its store and database.
struct Member {
    hub: Hub,
    store: Arc<mvcc::Store>,
    writer: mvcc::Writer,
    db: backend::Writer,
    index: u64,
    backend: Arc<Backend>,
    _dir: tempfile::TempDir,
}

impl Member {
    fn start(config: Config) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let db = backend::Config::new(dir.path().join("db"));
        let (backend, db) = backend::open(Arc::new(disk::RealFs), db).unwrap();
        let restored = mvcc::open(Arc::clone(&backend), mvcc::Config::default()).unwrap();
        let hub = Hub::start(restored.store.clone(), config).unwrap();
        restored.writer.maintenance().set_sink(hub.sink());
        let store = restored.store;
        let writer = restored.writer;
        Self {
            hub,
            store,
            writer,
            db,
            index: 0,
            backend,
            _dir: dir,
        }
    }

    fn end_entry(&mut self) {
        self.index += 1;
        self.db.end_entry(Position {
            index: self.index,
            term: 1,
        });
        let _role = threads::roles::Role::Apply.enter();
        let _work = threads::roles::Work::Apply.begin();
        self.hub.flush();
    }

    fn put(&mut self, key: &str) -> i64 {
        let mut txn = self.writer.begin(&mut self.db);
        txn.put(key, b"value", 0);
        let revision = txn.finish().revision;
        self.end_entry();
        revision
    }

    fn delete(&mut self, key: &str) -> i64 {
        let mut txn = self.writer.begin(&mut self.db);
        txn.delete_range(key.as_bytes(), b"");
        let revision = txn.finish().revision;
        self.end_entry();
        revision
    }

    fn compact(&mut self, revision: i64) {
        let job = self.writer.compact(&mut self.db, revision).unwrap();
        self.end_entry();
        job.wait().unwrap();
    }
}

fn key(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn next(receiver: &mut StreamReceiver) -> WatchItem {
    block_on(receiver.recv()).unwrap()
}

/// Returns the event revisions of the next response.
fn revisions(receiver: &mut StreamReceiver) -> Vec<i64> {
    match next(receiver).body {
        Body::Events(events) => events.iter().map(|event| event.kv.mod_revision()).collect(),
        other => panic!("{other:?}"),
    }
}

const SHORT_LOG: LogLimits = LogLimits {
    revisions: 2,
    bytes: usize::MAX,
};

/// Runs a writer, slow and fast readers and progress requests concurrently: once with a log so
/// short that most events come from the store, and once with the default log.
#[test]
fn many_threads_lose_nothing() {
    const REVISIONS: i64 = 3000;
    for log in [SHORT_LOG, LogLimits::default()] {
        let mut member = Member::start(Config {
            log,
            ..Config::default()
        });
        std::thread::scope(|scope| {
            for reader in 0..4 {
                let config = StreamConfig {
                    items: 1 << (3 * reader),
                    ..StreamConfig::default()
                };
                let (control, receiver) = member.hub.stream(config);
                scope.spawn(move || read_all(&control, receiver, 1 + REVISIONS));
            }
            for n in 0..REVISIONS {
                assert_eq!(member.put(["a", "b", "c"][n as usize % 3]), n + 2);
            }
        });
    }
}

/// Watches all keys from the start, one key from the start, and all keys from now on, while
/// continuously requesting progress.
fn read_all(control: &StreamControl, mut receiver: StreamReceiver, last: i64) {
    let all = WatchSpec {
        key: key("a"),
        end: key("\0"),
        ..WatchSpec::default()
    };
    let one = WatchSpec {
        key: key("b"),
        ..WatchSpec::default()
    };
    control
        .create(WatchSpec {
            id: 1,
            start_revision: 1,
            ..all.clone()
        })
        .unwrap();
    control
        .create(WatchSpec {
            id: 2,
            start_revision: 2,
            ..one
        })
        .unwrap();
    control.create(WatchSpec { id: 3, ..all }).unwrap();
    // For each watcher, the next expected revision and the distance to the one after it.
    let mut expected = BTreeMap::new();
    while expected.len() < 3 || expected.values().any(|&(revision, _)| revision <= last) {
        let item = next(&mut receiver);
        match item.body {
            Body::Created => {
                let first = [(2, 1), (3, 3), (item.revision + 1, 1)];
                expected.insert(item.watch_id, first[item.watch_id as usize - 1]);
            }
            Body::Events(events) => {
                let (revision, step) = expected.get_mut(&item.watch_id).unwrap();
                for event in events.iter() {
                    assert_eq!(event.kv.mod_revision(), *revision);
                    *revision += *step;
                }
            }
            Body::Progress => {
                assert_eq!(item.watch_id, -1);
                assert!(
                    expected
                        .values()
                        .all(|&(revision, _)| revision > item.revision)
                );
            }
            other => panic!("{other:?}"),
        }
        // This fails while too many requests are outstanding.
        let _ = control.progress();
    }
}

/// Upstream issues 18089 and 19179 with the real store: the deletion at the compacted revision is
/// still readable from the file after the compaction has finished.
#[test]
fn a_deletion_at_the_compaction_revision_is_read_from_the_store() {
    let mut member = Member::start(Config {
        log: SHORT_LOG,
        ..Config::default()
    });
    member.put("a");
    let deleted = member.delete("a");
    for _ in 0..3 {
        member.put("b");
    }
    member.compact(deleted);
    let (control, mut receiver) = member.hub.stream(StreamConfig::default());
    let spec = WatchSpec {
        key: key("a"),
        prev_kv: true,
        ..WatchSpec::default()
    };
    control
        .create(WatchSpec {
            start_revision: deleted,
            ..spec.clone()
        })
        .unwrap();
    assert!(matches!(next(&mut receiver).body, Body::Created));
    assert_eq!(revisions(&mut receiver), [deleted]);
    control
        .create(WatchSpec {
            start_revision: deleted - 1,
            ..spec
        })
        .unwrap();
    assert!(matches!(next(&mut receiver).body, Body::Created));
    match next(&mut receiver).body {
        Body::Compacted { compact_revision } => assert_eq!(compact_revision, deleted),
        other => panic!("{other:?}"),
    }
}

#[test]
fn response_reflects_writes_acknowledged_before_the_request() {
    let mut member = Member::start(Config::default());
    for _ in 0..200 {
        let (control, mut receiver) = member.hub.stream(StreamConfig::default());
        let before = member.put("a");
        control
            .create(WatchSpec {
                key: key("a"),
                ..WatchSpec::default()
            })
            .unwrap();
        let created = next(&mut receiver);
        assert_eq!(created.revision, before);
        let after = member.put("a");
        control.progress().unwrap();
        assert_eq!(revisions(&mut receiver), [after]);
        let progress = next(&mut receiver);
        assert_eq!((progress.watch_id, progress.revision), (-1, after));
    }
}

/// Revision 1 belongs to the empty store. It has no events and is never in the log.
#[test]
fn an_empty_store_can_be_watched_from_its_first_revision() {
    let mut member = Member::start(Config::default());
    let (control, mut receiver) = member.hub.stream(StreamConfig::default());
    let spec = WatchSpec {
        key: key("a"),
        start_revision: 1,
        ..WatchSpec::default()
    };
    control.create(spec).unwrap();
    assert_eq!(next(&mut receiver).revision, 1);
    member.put("a");
    assert_eq!(revisions(&mut receiver), [2]);
}

/// A snapshot from another member replaces the store's contents while the hub is running.
#[test]
fn watchers_continue_after_the_store_was_replaced() {
    let mut member = Member::start(Config::default());
    let mut leader = Member::start(Config::default());
    let (control, mut receiver) = member.hub.stream(StreamConfig::default());
    control
        .create(WatchSpec {
            key: key("a"),
            ..WatchSpec::default()
        })
        .unwrap();
    assert!(matches!(next(&mut receiver).body, Body::Created));
    for _ in 0..3 {
        member.put("a");
        leader.put("a");
        next(&mut receiver);
    }
    for _ in 0..3 {
        leader.put("a");
    }
    member.writer.restore(Arc::clone(&leader.backend)).unwrap();
    assert_eq!(revisions(&mut receiver), [5, 6, 7]);
}

#[test]
fn shutting_down_ends_streams_and_requests() {
    let mut member = Member::start(Config::default());
    let (control, mut receiver) = member.hub.stream(StreamConfig::default());
    control
        .create(WatchSpec {
            key: key("a"),
            ..WatchSpec::default()
        })
        .unwrap();
    assert!(matches!(next(&mut receiver).body, Body::Created));
    member.hub.shutdown();
    assert!(block_on(receiver.recv()).is_none());
    block_on(control.ready());
    assert!(control.progress().is_err());
    drop((receiver, control));
    let (control, mut receiver) = member.hub.stream(StreamConfig::default());
    assert!(block_on(receiver.recv()).is_none());
    assert!(control.progress().is_err());
    // Publishing still works after shutdown.
    member.put("a");
    let store = Arc::downgrade(&member.store);
    drop((receiver, control));
    drop(member);
    assert!(
        store.upgrade().is_none(),
        "hub and store form a reference cycle"
    );
}

/// A caller that saw `is_quiet` would stop polling and never be woken again.
#[test]
fn stream_closed_after_last_response_is_not_quiet() {
    let member = Member::start(Config::default());
    let [(first, mut unread), (_second, mut read)] = [(); 2].map(|()| {
        let (control, receiver) = member.hub.stream(StreamConfig {
            requests: 1,
            ..StreamConfig::default()
        });
        let spec = WatchSpec {
            key: key("a"),
            ..WatchSpec::default()
        };
        control.create(spec).unwrap();
        (control, receiver)
    });
    // Requests are processed in order, so the first stream's response is queued too.
    assert!(matches!(next(&mut read).body, Body::Created));
    member.hub.shutdown();
    // Its only request slot is still in use, so this returns only when the stream closes.
    block_on(first.ready());
    assert!(block_on(unread.recv()).is_some());
    assert!(!unread.is_quiet());
    assert!(block_on(unread.recv()).is_none());
}

#[test]
fn counts_watchers_with_prev_kv() {
    let member = Member::start(Config::default());
    let (control, mut receiver) = member.hub.stream(StreamConfig::default());
    for prev_kv in [true, false, false] {
        let spec = WatchSpec {
            key: key("a"),
            prev_kv,
            ..WatchSpec::default()
        };
        control.create(spec).unwrap();
        next(&mut receiver);
    }
    assert_eq!(member.hub.stats().with_prev_kv, 1);
    for id in [0, 1] {
        control.cancel(id).unwrap();
        next(&mut receiver);
    }
    assert_eq!(member.hub.stats().with_prev_kv, 0);
}

/// Begins the response to a deletion whose previous pairs are only in the store, and compacts them
/// after its first chunk.
fn compact_during_a_response() -> (Member, watch::Encoder, Vec<u8>) {
    let mut member = Member::start(Config {
        log: SHORT_LOG,
        ..Config::default()
    });
    let mut txn = member.writer.begin(&mut member.db);
    for number in 0..1000 {
        txn.put(format!("k{number}"), [7; 1000], 0);
    }
    txn.finish();
    member.end_entry();
    let mut txn = member.writer.begin(&mut member.db);
    txn.delete_range(b"k", b"l");
    let deletion = txn.finish().revision;
    member.end_entry();
    member.put("a");
    let last = member.put("a");
    let (control, mut receiver) = member.hub.stream(StreamConfig::default());
    let spec = WatchSpec {
        key: key("k"),
        end: key("l"),
        start_revision: deletion,
        prev_kv: true,
        ..WatchSpec::default()
    };
    control.create(spec).unwrap();
    next(&mut receiver);
    let Body::Events(events) = next(&mut receiver).body else {
        panic!("no events");
    };
    let header = api::etcdserverpb::ResponseHeader::default();
    let mut encoder = watch::Encoder::new(header, 0, &events, &*member.store, usize::MAX).unwrap();
    encoder.begin_message(|_| []).unwrap();
    let first = encoder.next_chunk(&*member.store).unwrap().to_vec();
    member.compact(last);
    (member, encoder, first)
}

/// Lets the store release views, some `minutes` into a NOSPACE alarm.
fn check_space(member: &Member, minutes: u64) {
    member.writer.maintenance().release_views(|| mvcc::Space {
        now: std::time::Duration::from_mins(minutes),
        has_alarm: true,
        ..mvcc::Space::default()
    });
}

#[test]
fn a_response_that_is_read_keeps_its_previous_pairs_across_a_compaction() {
    let (member, mut encoder, mut bytes) = compact_during_a_response();
    while encoder.is_in_message() {
        check_space(&member, bytes.len() as u64);
        bytes.extend_from_slice(&encoder.next_chunk(&*member.store).unwrap());
    }
    let response: api::etcdserverpb::WatchResponse = prost::Message::decode(&bytes[..]).unwrap();
    assert_eq!(response.events.len(), 1000);
    for event in response.events {
        let pair = event.kv.unwrap();
        let previous = event.prev_kv.unwrap();
        assert_eq!(pair.key(), previous.key());
        assert_eq!(previous.value_slice(), [7; 1000]);
    }
}

#[test]
fn a_response_that_stalls_while_space_is_short_releases_the_database_and_fails() {
    let (member, mut encoder, _) = compact_during_a_response();
    for minutes in 0..2 {
        check_space(&member, minutes);
    }
    assert_eq!(
        encoder.next_chunk(&*member.store),
        Err(watch::HistoryError::Compacted)
    );
}

#[test]
fn quiet_watcher_outlasts_a_burst_and_a_compaction_that_outrun_the_dispatcher() {
    let mut member = Member::start(Config {
        log: SHORT_LOG,
        ..Config::default()
    });
    let (control, mut receiver) = member.hub.stream(StreamConfig::default());
    control
        .create(WatchSpec {
            key: key("quiet"),
            ..WatchSpec::default()
        })
        .unwrap();
    assert!(matches!(next(&mut receiver).body, Body::Created));
    // Nothing wakes the dispatcher before the end of this batch.
    let _role = threads::roles::Role::Apply.enter();
    let _work = threads::roles::Work::Apply.begin();
    for _ in 0..100 {
        let mut txn = member.writer.begin(&mut member.db);
        txn.put("busy", b"value", 0);
        txn.finish();
    }
    member.compact(member.store.current_revision());
    let revision = member.put("quiet");
    assert_eq!(revisions(&mut receiver), [revision]);
}
