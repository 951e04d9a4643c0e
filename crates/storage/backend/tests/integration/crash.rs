//! Crash recovery and disk failure tests.

#![allow(clippy::disallowed_methods)] // Tests may use real clocks and threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use backend::{Backend, Bucket, Config, Error, Observer, Op, Writer};
use bytes::Bytes;
use disk::Fs;
use disk::testing::{Fault, OpKind, RecordingFs};

use crate::common::{self, Model, at, bytes, config, content};

/// Applies entry `index`: appends a revision, overwrites a record and occasionally deletes one. The
/// changes depend only on the index, so the state after each entry is known.
fn apply(writer: &mut Writer, index: u64) {
    writer.put(
        Bucket::Key,
        common::revision(index),
        Bytes::from(vec![index as u8; 300]),
    );
    writer.put(
        Bucket::Lease,
        (index % 7).to_be_bytes(),
        bytes(&index.to_string()),
    );
    if index.is_multiple_of(5) {
        writer.delete(Bucket::Lease, (index % 3).to_be_bytes());
    }
    if index.is_multiple_of(11) {
        writer.set_conf_state(bytes(&format!("conf {index}")));
    }
    writer.end_entry(at(index));
}

fn model(index: u64) -> Model {
    let mut model = Model::new();
    for i in 1..=index {
        model.insert((Bucket::Key, common::revision(i)), vec![i as u8; 300]);
        model.insert(
            (Bucket::Lease, (i % 7).to_be_bytes().to_vec()),
            i.to_string().into_bytes(),
        );
        if i % 5 == 0 {
            model.remove(&(Bucket::Lease, (i % 3).to_be_bytes().to_vec()));
        }
    }
    model
}

/// Asserts that the database holds exactly the state at its consistent index, and returns that
/// index.
fn check(backend: &Backend) -> u64 {
    let index = backend.position().map_or(0, |position| position.index);
    assert_eq!(content(backend), model(index), "state at {index}");
    let conf = backend.get(Bucket::Meta, b"confState").unwrap();
    let expected = (index / 11 > 0).then(|| bytes(&format!("conf {}", index / 11 * 11)));
    assert_eq!(conf, expected);
    index
}

/// Runs `work` on a recording file system and checks crash images taken throughout the run. `work`
/// returns the operation count and index of each acknowledged entry.
fn check_crash_images(
    work: impl FnOnce(&Arc<Backend>, &mut Writer, &RecordingFs) -> Vec<(usize, u64)>,
) {
    let dir = tempfile::tempdir().unwrap();
    let fs = RecordingFs::new(dir.path()).unwrap();
    let (backend, mut writer) = backend::open(Arc::new(fs.clone()), config(dir.path())).unwrap();
    let acknowledged = work(&backend, &mut writer, &fs);
    drop((writer, backend));
    let total = fs.op_count();
    let stride = (total / 60).max(1);
    for n in (0..=total).step_by(stride) {
        for seed in [0, 1, n as u64 + 2] {
            let image = tempfile::tempdir().unwrap();
            fs.crash_image(n, seed, image.path()).unwrap();
            if !image.path().join("db").exists() {
                assert!(acknowledged.iter().all(|(ops, _)| *ops > n));
                continue;
            }
            let (backend, _writer) = common::open(image.path());
            let index = check(&backend);
            let last_acknowledged = acknowledged
                .iter()
                .filter(|(ops, _)| *ops <= n)
                .map(|(_, index)| *index)
                .max()
                .unwrap_or(0);
            assert!(
                index >= last_acknowledged,
                "operation {n}, seed {seed}: {index} < {last_acknowledged}"
            );
            let leftovers = std::fs::read_dir(image.path()).unwrap().count();
            assert_eq!(leftovers, 1, "only the database is left");
        }
    }
}

/// Regression test for etcd issues 13766 and 14370: after a crash the consistent index did not
/// match the data, so entries were applied twice or lost. Every crash must leave the state after
/// some entry together with that entry's index, and must not lose a durable entry.
#[test]
fn issue_13766_data_and_consistent_index_agree_after_any_crash() {
    check_crash_images(|backend, writer, fs| {
        let mut acknowledged = Vec::new();
        for index in 1..=120 {
            apply(writer, index);
            if index.is_multiple_of(7) {
                writer.commit().wait().unwrap();
                acknowledged.push((fs.op_count(), index));
            }
            if index.is_multiple_of(13) {
                // Deleting a missing key changes no data, but commits a batch that has no position
                // of its own.
                let key = Bytes::from_static(b"none");
                backend
                    .background(vec![Op::Delete {
                        bucket: Bucket::Cluster,
                        key,
                    }])
                    .wait()
                    .unwrap();
                acknowledged.push((fs.op_count(), index));
            }
        }
        acknowledged
    });
}

/// Regression test for etcd issue 14685: a crash during defragmentation corrupted the database.
/// Also checks that commits made during the copy survive in the new file.
#[test]
fn issue_14685_a_crash_during_defragmentation_loses_nothing() {
    check_crash_images(|backend, writer, fs| {
        let mut acknowledged = Vec::new();
        for round in 0..4 {
            let other = backend.clone();
            let defrag = std::thread::spawn(move || other.defrag());
            for index in round * 40 + 1..=round * 40 + 40 {
                apply(writer, index);
                if index.is_multiple_of(3) {
                    writer.commit().wait().unwrap();
                    acknowledged.push((fs.op_count(), index));
                }
            }
            defrag.join().unwrap().unwrap();
        }
        acknowledged
    });
}

#[derive(Default)]
struct FatalCounter(AtomicUsize);

impl Observer for FatalCounter {
    fn fatal(&self, error: &Error) {
        assert!(matches!(error, Error::Poisoned(_)));
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

#[test]
fn failed_commit_poisons_backend_without_blocking() {
    for kind in [OpKind::Sync, OpKind::Write] {
        let dir = tempfile::tempdir().unwrap();
        let fs = RecordingFs::new(dir.path()).unwrap();
        let observer = Arc::new(FatalCounter::default());
        let config = Config {
            observer: Some(observer.clone()),
            max_pending_bytes: 50_000,
            ..config(dir.path())
        };
        let (backend, mut writer) = backend::open(Arc::new(fs.clone()), config).unwrap();
        for index in 1..=10 {
            apply(&mut writer, index);
        }
        writer.commit().wait().unwrap();
        fs.fail(Fault {
            kind,
            skip: 0,
            errno: libc::EIO,
            forever: true,
        });
        apply(&mut writer, 11);
        assert!(matches!(writer.commit().wait(), Err(Error::Poisoned(_))));
        assert!(backend.failure().is_some());
        assert_eq!(observer.0.load(Ordering::SeqCst), 1);
        for index in 12..=1000 {
            apply(&mut writer, index);
        }
        assert!(backend.snapshot().is_err());
        assert!(backend.hash().is_err());
        assert_eq!(content(&backend), model(1000), "reads keep working");
        drop((writer, backend));
        let (backend, _writer) = common::open(dir.path());
        assert!([10, 11].contains(&check(&backend)));
    }
}

#[test]
fn failed_defrag_keeps_old_file() {
    for kind in [OpKind::Sync, OpKind::Write, OpKind::Open, OpKind::Rename] {
        let dir = tempfile::tempdir().unwrap();
        let fs = RecordingFs::new(dir.path()).unwrap();
        let (backend, mut writer) =
            backend::open(Arc::new(fs.clone()), config(dir.path())).unwrap();
        for index in 1..=50 {
            apply(&mut writer, index);
        }
        backend.flush().unwrap();
        fs.fail(Fault {
            kind,
            skip: 0,
            errno: libc::ENOSPC,
            forever: false,
        });
        backend.defrag().unwrap_err();
        fs.clear_faults();
        assert!(backend.failure().is_none(), "{kind:?}");
        for index in 51..=60 {
            apply(&mut writer, index);
        }
        backend.flush().unwrap();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
        backend.defrag().unwrap();
        drop((writer, backend));
        let (backend, _writer) = common::open(dir.path());
        assert_eq!(check(&backend), 60);
    }
}

/// Commits and WAL appends continue during defragmentation, so filling the disk would stop the
/// member.
#[test]
fn rejects_defrag_that_would_fill_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let fs = RecordingFs::new(dir.path()).unwrap();
    let (backend, mut writer) = backend::open(Arc::new(fs.clone()), config(dir.path())).unwrap();
    for index in 1..=500 {
        apply(&mut writer, index);
    }
    backend.flush().unwrap();
    fs.set_free_space(backend.size_in_use());
    let error = backend.defrag().unwrap_err().to_string();
    assert!(error.contains("not enough disk space"), "{error}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    fs.set_free_space(backend.size_in_use() * 3);
    backend.defrag().unwrap();
    assert_eq!(check(&backend), 500);
}

/// Opens a database without its page scan.
fn open_deferred(dir: &std::path::Path) -> (Arc<Backend>, Writer) {
    let mut config = config(dir);
    config.bbolt.max_scan_at_open_bytes = 0;
    backend::open(common::real(), config).unwrap()
}

/// Creates a database with these entries, each in its own commit. Returns its size in use.
fn create(dir: &std::path::Path, entries: u64) -> u64 {
    let (backend, mut writer) = common::open(dir);
    for index in 1..=entries {
        apply(&mut writer, index);
        backend.flush().unwrap();
    }
    backend.close().unwrap();
    drop((backend, writer));
    common::open(dir).0.size_in_use()
}

#[test]
fn deferred_scan_finds_the_same_free_pages() {
    let dir = tempfile::tempdir().unwrap();
    let in_use = create(dir.path(), 50);
    let (backend, _writer) = open_deferred(dir.path());
    assert_eq!(check(&backend), 50);
    assert!(backend.size_in_use() > in_use);
    backend.scan().unwrap();
    assert_eq!(backend.size_in_use(), in_use);
    assert_eq!(backend.take_peak_in_use(), in_use);
}

#[test]
fn commit_before_the_deferred_scan_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    create(dir.path(), 50);
    let (backend, mut writer) = open_deferred(dir.path());
    apply(&mut writer, 51);
    backend.flush().unwrap();
    backend.scan().unwrap();
    apply(&mut writer, 52);
    backend.close().unwrap();
    drop((backend, writer));
    assert_eq!(check(&common::open(dir.path()).0), 52);
}

#[test]
fn replace_rejects_corrupt_file_although_scans_are_deferred() {
    let dir = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    create(other.path(), 50);
    let mut file = std::fs::read(other.path().join("db")).unwrap();
    let record = [7; 300];
    let has_record = |page: &&mut [u8]| page.windows(record.len()).any(|bytes| bytes == record);
    for page in file.chunks_mut(4096).filter(has_record) {
        page.fill(0);
    }
    let received = dir.path().join("0000000000000032.snap.db");
    std::fs::write(&received, file).unwrap();
    let (backend, mut writer) = open_deferred(dir.path());
    apply(&mut writer, 1);
    backend.replace(&received).unwrap_err();
    assert_eq!(check(&backend), 1);
}

#[test]
fn replace_rejects_missing_file() {
    let dir = tempfile::tempdir().unwrap();
    let (backend, mut writer) = common::open(dir.path());
    apply(&mut writer, 1);
    let missing = dir.path().join("0000000000000009.snap.db");
    backend.replace(&missing).unwrap_err();
    assert_eq!(check(&backend), 1);
    assert!(!missing.exists());
}

#[test]
fn failed_directory_sync_after_rename_is_fatal() {
    let dir = tempfile::tempdir().unwrap();
    let fs = RecordingFs::new(dir.path()).unwrap();
    let (backend, mut writer) = backend::open(Arc::new(fs.clone()), config(dir.path())).unwrap();
    apply(&mut writer, 1);
    backend.flush().unwrap();
    let syncs = (0..fs.op_count())
        .filter(|n| fs.op_kind(*n) == Some(OpKind::SyncDir))
        .count();
    fs.fail(Fault {
        kind: OpKind::SyncDir,
        skip: 1,
        errno: libc::EIO,
        forever: true,
    });
    backend.defrag().unwrap_err();
    assert!(
        backend.failure().is_some(),
        "{syncs} directory syncs before"
    );
}

#[test]
fn open_returns_file_system_errors() {
    for kind in [
        OpKind::Open,
        OpKind::Write,
        OpKind::Sync,
        OpKind::Map,
        OpKind::Lock,
    ] {
        let dir = tempfile::tempdir().unwrap();
        let fs = RecordingFs::new(dir.path()).unwrap();
        fs.fail(Fault {
            kind,
            skip: 0,
            errno: libc::EIO,
            forever: true,
        });
        let fs: Arc<dyn Fs> = Arc::new(fs);
        assert!(backend::open(fs, config(dir.path())).is_err(), "{kind:?}");
    }
}
