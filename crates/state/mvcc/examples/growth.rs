//! Microbenchmark of the operations whose cost could grow faster than their result:
//! `cargo run --release -p mvcc --example growth`.
//!
//! The results are only comparable between runs on the same machine.

#![allow(clippy::disallowed_methods)] // The benchmark reads clocks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use backend::Position;
use disk::RealFs;
use mvcc::{Config, RangeOptions, SortOrder, SortTarget, WriteTxn};

const PREFIX: &[u8] = b"/registry/pods/";
const PREFIX_END: &[u8] = b"/registry/pods0";

struct Member {
    writer: mvcc::Writer,
    log: backend::Writer,
    index: u64,
    _dir: tempfile::TempDir,
}

impl Member {
    /// Opens a store with `keys` keys, of which `per_revision` share a create revision.
    fn with_keys(keys: usize, per_revision: usize, value: &[u8]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let config = backend::Config::new(dir.path().join("db"));
        let (backend, log) = backend::open(Arc::new(RealFs), config).unwrap();
        let mut member = Self {
            writer: mvcc::open(backend, Config::default()).unwrap().writer,
            log,
            index: 0,
            _dir: dir,
        };
        for first in (0..keys).step_by(per_revision) {
            member.write(|txn| put_all(txn, first..first + per_revision, value));
        }
        member.flush();
        member
    }

    fn write(&mut self, change: impl FnOnce(&mut WriteTxn<'_>)) {
        let mut txn = self.writer.begin(&mut self.log);
        change(&mut txn);
        txn.finish();
        self.end_entry();
    }

    fn end_entry(&mut self) {
        self.index += 1;
        let index = self.index;
        self.log.end_entry(Position { index, term: 1 });
    }

    fn flush(&self) {
        self.writer.store().backend().flush().unwrap();
    }
}

fn key(i: usize) -> String {
    format!("/registry/pods/{i:08}")
}

fn put_all(txn: &mut WriteTxn<'_>, keys: impl Iterator<Item = usize>, value: &[u8]) {
    for i in keys {
        txn.put(key(i), value, 0);
    }
}

/// Prints the mean CPU time of `run`, which is less sensitive to other load than wall-clock time.
fn measure(label: &str, repetitions: u32, mut run: impl FnMut()) {
    let cpu = || {
        let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
        Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
    };
    let start = cpu();
    (0..repetitions).for_each(|_| run());
    let each = cpu().saturating_sub(start) / repetitions;
    println!("{label:<60} {each:>10.2?} CPU");
}

fn paged_list(keys: usize) {
    let mut member = Member::with_keys(keys, 1000, b"value");
    let options = RangeOptions {
        limit: 500,
        revision: member.writer.store().current_revision(),
        ..RangeOptions::default()
    };
    member.write(|txn| put_all(txn, (0..keys).step_by(10), b"changed"));
    member.flush();
    measure(&format!("list of {keys} keys, a tenth changed"), 1, || {
        for first in (0..keys).step_by(500) {
            let store = member.writer.store();
            let page = store.range(key(first).as_bytes(), PREFIX_END, &options);
            assert_eq!(page.unwrap().count as usize, keys - first);
        }
    });
}

fn queue_head(deleted: usize) {
    let mut member = Member::with_keys(deleted + 1000, 1000, b"value");
    member.write(|txn| drop(txn.delete_range(PREFIX, key(deleted).as_bytes())));
    let options = RangeOptions {
        limit: 1,
        ..RangeOptions::default()
    };
    measure(&format!("first key after {deleted} deleted"), 100, || {
        let first = member.writer.store().range(PREFIX, PREFIX_END, &options);
        assert_eq!(first.unwrap().kvs[0].key_slice(), key(deleted).as_bytes());
    });
}

fn lock_owner(keys: usize) {
    let mut member = Member::with_keys(keys, 1, b"");
    for sort_order in [SortOrder::Ascend, SortOrder::Descend] {
        for max_create_revision in [0, keys as i64 - 10] {
            let options = RangeOptions {
                limit: 1,
                sort_order,
                sort_target: SortTarget::Create,
                max_create_revision,
                ..RangeOptions::default()
            };
            let label = format!("{sort_order:?} of {keys} by creation, max {max_create_revision}");
            measure(&label, 50, || {
                member.write(|txn| {
                    txn.put(key(keys), b"", 0);
                    assert!(txn.range(PREFIX, PREFIX_END, &options).unwrap().more);
                });
            });
        }
    }
}

fn compaction(keys: usize, size: usize, rewrite_every: usize) {
    let value = vec![b'v'; size];
    let mut member = Member::with_keys(keys, 100, &value);
    member.write(|txn| put_all(txn, (0..keys).step_by(rewrite_every), &value));
    member.flush();
    let (start, revision) = (Instant::now(), member.writer.store().current_revision());
    let job = member.writer.compact(&mut member.log, revision).unwrap();
    member.end_entry();
    job.wait().unwrap();
    let label = format!("compaction of {keys} x {size} B, 1 in {rewrite_every} rewritten");
    println!("{label:<60} {:>10.2?}", start.elapsed());
}

fn main() {
    for scale in [1, 10] {
        paged_list(50_000 * scale);
        queue_head(10_000 * scale);
    }
    lock_owner(50_000);
    for rewrite_every in [20_000, 20] {
        compaction(20_000, 15_000, rewrite_every);
    }
}
