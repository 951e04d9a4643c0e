//! Crash and fault injection at every file operation.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::Arc;

use bbolt::{Db, Error, Options};
use disk::RealFs;
use disk::testing::{Fault, OpKind, RecordingFs};
use primitives::Rng;

use crate::support::{Item, Model, assert_valid, content, open_on};

fn options() -> Options {
    Options {
        page_size: 1024,
        ..Options::default()
    }
}

/// Changes two buckets in one transaction and returns the expected content.
fn step(db: &Db, model: &Model, random: &mut Rng) -> Result<Model, Error> {
    let mut model = model.clone();
    let mut tx = db.write()?;
    for name in [b"a".to_vec(), b"b".to_vec()] {
        let mut bucket = tx.create_bucket_if_missing(&name)?;
        let entry = model
            .items
            .entry(name)
            .or_insert_with(|| Item::Bucket(Model::default()));
        let Item::Bucket(items) = entry else {
            unreachable!()
        };
        for _ in 0..random.below(12) {
            let key = format!("key{:03}", random.below(60)).into_bytes();
            if random.below(3) == 0 {
                bucket.delete(&key)?;
                items.items.remove(&key);
            } else {
                let len = [10, 100, 700, 2500][random.below(4)];
                let value = random.bytes(len);
                bucket.put(&key, &value)?;
                items.items.insert(key, Item::Value(value));
            }
        }
    }
    tx.commit()?;
    Ok(model)
}

fn read_image(path: &Path) -> Result<Model, Error> {
    let db = open_on(Arc::new(RealFs), path, options())?;
    let tx = db.read()?;
    assert_valid(&tx);
    content(&tx)
}

fn check_crash_images(options: Options, steps: usize, seed: u64) {
    let dir = tempfile::tempdir().unwrap();
    let fs = RecordingFs::new(dir.path()).unwrap();
    let mut random = Rng::new(seed);
    // Acknowledged states, keyed by the operation count at that time.
    let mut acknowledged = BTreeMap::new();
    let mut model = Model::default();
    {
        let db = open_on(Arc::new(fs.clone()), &dir.path().join("db"), options).unwrap();
        acknowledged.insert(fs.op_count(), model.clone());
        let reader = db.read().unwrap();
        for i in 0..steps {
            model = step(&db, &model, &mut random).unwrap();
            acknowledged.insert(fs.op_count(), model.clone());
            if i == steps / 2 {
                assert_eq!(content(&reader).unwrap(), Model::default());
            }
        }
    }
    for n in 0..=fs.op_count() {
        let before = acknowledged.range(..=n).next_back().map(|(_, m)| m);
        let after = acknowledged.range(n + 1..).next().map(|(_, m)| m);
        for seed in 0..5 {
            let image = tempfile::tempdir().unwrap();
            fs.crash_image(n, seed, image.path()).unwrap();
            let found = read_image(&image.path().join("db")).unwrap();
            let empty = Model::default();
            assert!(
                Some(&found) == before
                    || Some(&found) == after
                    || (before.is_none() && found == empty),
                "operation {n}, seed {seed}: neither the last nor the next state"
            );
        }
    }
}

#[test]
fn crash_leaves_old_or_new_state() {
    check_crash_images(options(), 25, 1);
}

#[test]
fn crash_leaves_valid_state_with_chunked_writeback() {
    for no_freelist_sync in [true, false] {
        let options = Options {
            no_freelist_sync,
            writeback_chunk_bytes: NonZeroUsize::new(3000),
            ..options()
        };
        check_crash_images(options, 12, 3);
    }
}

#[test]
fn crash_leaves_valid_state_with_persisted_freelist() {
    check_crash_images(
        Options {
            no_freelist_sync: false,
            ..options()
        },
        15,
        2,
    );
}

/// Crashes, commits more and crashes again. Pages of the fallback state must not be reused too
/// early.
#[test]
fn survives_repeated_crashes() {
    let mut random = Rng::new(7);
    let mut dir = tempfile::tempdir().unwrap();
    let mut model = Model::default();
    for round in 0..12 {
        let fs = RecordingFs::new(dir.path()).unwrap();
        let mut states = vec![model.clone()];
        {
            let db = open_on(Arc::new(fs.clone()), &dir.path().join("db"), options()).unwrap();
            for _ in 0..3 {
                model = step(&db, &model, &mut random).unwrap();
                states.push(model.clone());
            }
        }
        let next = tempfile::tempdir().unwrap();
        let n = random.below(fs.op_count() as u64 + 1) as usize;
        fs.crash_image(n, random.bits(), next.path()).unwrap();
        model = read_image(&next.path().join("db")).unwrap();
        assert!(states.contains(&model), "round {round}");
        dir = next;
    }
}

/// Simulates one process run on `fs`: opens the database and commits up to `steps` times, until
/// something fails. Records each acknowledged state by operation count. Returns the last
/// acknowledged state and the one that was being committed.
fn run_process(
    fs: &RecordingFs,
    steps: usize,
    random: &mut Rng,
    acknowledged: &mut BTreeMap<usize, Model>,
) -> Option<(Model, Model)> {
    let db = open_on(Arc::new(fs.clone()), &fs.root().join("db"), options()).ok()?;
    let mut model = content(&db.read().unwrap()).unwrap();
    acknowledged.insert(fs.op_count(), model.clone());
    for _ in 0..steps {
        let mut attempted = random.clone();
        match step(&db, &model, random) {
            Ok(next) => model = next,
            Err(_) => return Some((model.clone(), state_after(&model, &mut attempted))),
        }
        acknowledged.insert(fs.op_count(), model.clone());
    }
    Some((model.clone(), model))
}

/// Interrupts one run at every possible point with `interrupt`, then simulates a power loss at
/// every point of the next run.
fn check_power_loss_after_restart(interrupt: impl Fn(&RecordingFs, usize)) {
    let mut interruptions = 0;
    for skip in 0.. {
        let dir = tempfile::tempdir().unwrap();
        let fs = RecordingFs::new(dir.path()).unwrap();
        let mut random = Rng::new(5);
        let mut acknowledged = BTreeMap::new();
        run_process(&fs, 3, &mut random, &mut acknowledged).unwrap();
        interrupt(&fs, skip);
        let interrupted = run_process(&fs, 2, &mut random, &mut acknowledged);
        fs.clear_faults();
        fs.restart();
        if interrupted
            .as_ref()
            .is_some_and(|(last, next)| last == next)
        {
            break; // The run completed before the fault was injected.
        }
        interruptions += 1;
        let reopened = fs.op_count();
        // The state that the next run finds must be durable once it has opened the file, even if
        // that commit was never acknowledged.
        let (found, _) = run_process(&fs, 0, &mut random, &mut acknowledged).unwrap();
        if let Some((last, next)) = &interrupted {
            assert!(found == *last || found == *next);
        }
        run_process(&fs, 1, &mut random, &mut acknowledged).unwrap();
        for n in reopened..=fs.op_count() {
            let mut possible: Vec<&Model> = Vec::new();
            possible.extend(acknowledged.range(..=n).next_back().map(|(_, model)| model));
            possible.extend(acknowledged.range(n + 1..).next().map(|(_, model)| model));
            for seed in [0, 1]
                .into_iter()
                .chain(n as u64 * 10 + 2..n as u64 * 10 + 10)
            {
                let image = tempfile::tempdir().unwrap();
                fs.crash_image(n, seed, image.path()).unwrap();
                let left = read_image(&image.path().join("db")).unwrap_or_else(|e| {
                    panic!("interruption {skip}, operation {n}, seed {seed}: {e}")
                });
                assert!(
                    possible.contains(&&left),
                    "interruption {skip}, operation {n}, seed {seed}: unexpected state"
                );
            }
        }
    }
    assert!(interruptions > 3, "{interruptions}");
}

/// A killed process leaves a meta page in the page cache. The next process must sync it before
/// building on it, or the older meta page on disk would point to reused pages.
#[test]
fn survives_power_loss_after_kill_and_restart() {
    check_power_loss_after_restart(|fs, skip| fs.kill_at(fs.op_count() + skip));
}

/// After a failed sync, the kernel considers a page clean although it never reached the disk.
#[test]
fn survives_power_loss_after_failed_sync_and_restart() {
    check_power_loss_after_restart(|fs, skip| {
        fs.fail(Fault {
            kind: OpKind::Sync,
            skip: skip as u64,
            errno: libc::EIO,
            forever: true,
        });
    });
}

/// Returns the model after one step, which does not depend on the database.
fn state_after(model: &Model, random: &mut Rng) -> Model {
    let dir = tempfile::tempdir().unwrap();
    let db = open_on(Arc::new(RealFs), &dir.path().join("db"), options()).unwrap();
    step(&db, model, random).unwrap()
}

/// Fails the n-th operation of each kind, for every n. The commit must report the error, reads must
/// return the last state, writes may continue only if the disk state is known, and the file must
/// reopen in the old or the new state.
#[test]
fn every_failed_operation_is_reported_and_loses_nothing() {
    for kind in [OpKind::Write, OpKind::Sync, OpKind::SetLen, OpKind::Map] {
        let mut failures = 0;
        for skip in 0..60 {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("db");
            let fs = RecordingFs::new(dir.path()).unwrap();
            let db = open_on(Arc::new(fs.clone()), &path, options()).unwrap();
            let mut random = Rng::new(3);
            let mut model = Model::default();
            fs.fail(Fault {
                kind,
                skip,
                errno: libc::EIO,
                forever: false,
            });
            let mut failed = None;
            for _ in 0..12 {
                let before = random.clone();
                match step(&db, &model, &mut random) {
                    Ok(next) => model = next,
                    Err(error) => {
                        failed = Some((error, before));
                        break;
                    }
                }
            }
            let Some((error, mut before)) = failed else {
                break;
            };
            failures += 1;
            assert!(matches!(error, Error::Io { .. }), "{error}");
            assert_eq!(content(&db.read().unwrap()).unwrap(), model);
            let mut attempted = before.clone();
            let retried = step(&db, &model, &mut before);
            match kind {
                OpKind::SetLen | OpKind::Map => model = retried.unwrap(),
                _ => assert!(matches!(retried, Err(Error::Poisoned(_))), "{retried:?}"),
            }
            assert_eq!(content(&db.read().unwrap()).unwrap(), model);
            db.close().unwrap();
            let found = read_image(&path).unwrap();
            // The meta page may have been written even if its write or sync reported an error.
            let unknown = matches!(kind, OpKind::Sync | OpKind::Write);
            let next = state_after(&model, &mut attempted);
            assert!(found == model || (unknown && found == next));
        }
        assert!(failures > 0, "{kind:?} never failed");
    }
}

/// Go's bbolt initializes an empty file, but rejects one that has only some of its first pages.
#[test]
fn creation_never_syncs_a_file_without_its_meta_pages() {
    for skip in 0..3 {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        let fs = RecordingFs::new(dir.path()).unwrap();
        fs.fail(Fault {
            kind: OpKind::Sync,
            skip,
            errno: libc::EIO,
            forever: true,
        });
        drop(open_on(Arc::new(fs), &path, options()));
        let read_only = Options {
            read_only: true,
            ..options()
        };
        open_on(Arc::new(RealFs), &path, read_only).unwrap();
    }
}

#[test]
#[allow(clippy::disallowed_methods)] // The test writes what a crash has left.
fn file_with_any_part_of_its_initial_pages_is_created_again() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    read_image(&path).unwrap();
    let whole = std::fs::read(&path).unwrap();
    for lost_pages in 0..16 {
        let mut torn = whole[..4096].to_vec();
        for (number, page) in torn.chunks_mut(1024).enumerate() {
            if lost_pages & (1 << number) != 0 {
                page.fill(0);
            }
        }
        for len in [512, 2048, 4096] {
            std::fs::write(&path, &torn[..len]).unwrap();
            assert_eq!(read_image(&path).unwrap(), Model::default());
        }
    }
}

#[test]
fn failed_creation_can_be_retried() {
    for kind in [
        OpKind::Write,
        OpKind::Sync,
        OpKind::SyncDir,
        OpKind::Create,
        OpKind::Open,
    ] {
        for skip in 0..3 {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("db");
            let fs = RecordingFs::new(dir.path()).unwrap();
            fs.fail(Fault {
                kind,
                skip,
                errno: libc::ENOSPC,
                forever: false,
            });
            let first = open_on(Arc::new(fs.clone()), &path, options()).map(drop);
            fs.clear_faults();
            let db = open_on(Arc::new(fs), &path, options()).unwrap();
            assert_eq!(
                content(&db.read().unwrap()).unwrap(),
                Model::default(),
                "{first:?}"
            );
        }
    }
}
