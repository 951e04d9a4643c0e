//! Tests of snapshots, hashes and defragmentation while the database is in use.

#![allow(clippy::disallowed_methods)] // Tests may use real clocks and threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use backend::{Backend, Bucket, Config, Op, Writer};
use bytes::Bytes;
use disk::testing::RecordingFs;

use crate::common::{self, at, bytes, config, content, open, real, revision};

fn fill(writer: &mut Writer, from: u64, to: u64) {
    for index in from..=to {
        writer.put(
            Bucket::Key,
            revision(index),
            Bytes::from(vec![index as u8; 200]),
        );
        writer.end_entry(at(index));
    }
}

fn delete_revisions(backend: &Backend, range: std::ops::Range<u64>) {
    let ops = range
        .map(|i| Op::Delete {
            bucket: Bucket::Key,
            key: revision(i).into(),
        })
        .collect();
    backend.background(ops).wait().unwrap();
}

/// Asserts that the database file is valid and is the only file in `dir`.
fn check_file(dir: &std::path::Path) {
    let db = bbolt::Db::open(real(), &dir.join("db"), bbolt::Options::default()).unwrap();
    let errors = db.read().unwrap().check();
    assert!(errors.is_empty(), "{errors:?}");
    assert_eq!(std::fs::read_dir(dir).unwrap().count(), 1);
}

#[test]
fn defrag_writes_the_page_size_of_the_host() {
    let page_size = |dir: &std::path::Path| {
        let db = bbolt::Db::open(real(), &dir.join("db"), bbolt::Options::default());
        db.unwrap().page_size()
    };
    let native = page_size(tempfile::tempdir().unwrap().path());
    for foreign in [native / 4, native * 16] {
        let dir = tempfile::tempdir().unwrap();
        let mut elsewhere = config(dir.path());
        elsewhere.bbolt.page_size = foreign;
        drop(backend::open(real(), elsewhere).unwrap());
        assert_eq!(page_size(dir.path()), foreign);

        let (backend, mut writer) = open(dir.path());
        fill(&mut writer, 1, 500);
        backend.flush().unwrap();
        backend.defrag().unwrap();
        fill(&mut writer, 501, 600);
        backend.flush().unwrap();
        let before = content(&backend);
        assert_eq!(before.len(), 600);
        drop((writer, backend));
        assert_eq!(page_size(dir.path()), native);
        check_file(dir.path());
        assert_eq!(content(&open(dir.path()).0), before);
    }
}

#[test]
fn defrag_leaves_no_holes_between_large_values() {
    let dir = tempfile::tempdir().unwrap();
    let (backend, mut writer) = open(dir.path());
    for index in 1..=40 {
        let value = vec![index as u8; 300_000 + index as usize * 377_777 % 1_200_000];
        writer.put(Bucket::Key, revision(index), Bytes::from(value));
        writer.end_entry(at(index));
    }
    backend.flush().unwrap();
    let before = content(&backend);
    backend.defrag().unwrap();
    let free = backend.size() - backend.size_in_use();
    assert!(free < 300_000, "{free} bytes are free");
    assert_eq!(content(&backend), before);
    drop((writer, backend));
    check_file(dir.path());
}

/// Each pair of 4,200 and 3,700 bytes takes two pages, but two values of 4,200 bytes take three.
#[test]
fn defrag_pairs_values_as_a_single_commit_does() {
    let dir = tempfile::tempdir().unwrap();
    let (backend, mut writer) = open(dir.path());
    let pattern = [4200, 3700, 3700, 4200].into_iter().cycle().take(4000);
    for (index, size) in (1..).zip([10, 10, 10].into_iter().chain(pattern)) {
        writer.put(Bucket::Key, revision(index), Bytes::from(vec![7; size]));
        writer.end_entry(at(index));
    }
    backend.flush().unwrap();
    backend.defrag().unwrap();
    let pages = backend.size() / 4096;
    assert!(pages < 4100, "{pages} pages");
}

/// Each step frees a short run. A value that moved there alone would shift all later pairs.
#[test]
fn defrag_divides_no_pair_to_fill_a_free_run() {
    // The sizes of one period, and the pages of its pairs. Shifted by one value, they take more.
    let patterns: [(&[usize], usize); 3] = [
        (&[7200, 4500, 2000, 1900, 2400, 1500, 2800, 1100], 6),
        (&[7500, 4500, 3000, 900], 4),
        (&[4500, 7500, 900, 3000], 4),
    ];
    for (pattern, pages_per_period) in patterns {
        let dir = tempfile::tempdir().unwrap();
        let (backend, mut writer) = open(dir.path());
        let periods = 2000;
        for (index, size) in (1..).zip(pattern.repeat(periods)) {
            writer.put(Bucket::Key, revision(index), Bytes::from(vec![7; size]));
            writer.end_entry(at(index));
        }
        backend.flush().unwrap();
        backend.defrag().unwrap();
        let pages = backend.size() / 4096;
        let limit = periods * pages_per_period * 102 / 100;
        assert!(pages < limit as u64, "{pages} pages for {pattern:?}");
    }
}

#[test]
fn defrag_reclaims_space_of_deleted_records() {
    let dir = tempfile::tempdir().unwrap();
    let (backend, mut writer) = open(dir.path());
    fill(&mut writer, 1, 20_000);
    backend.flush().unwrap();
    delete_revisions(&backend, 1..19_000);
    let before = content(&backend);
    let size = backend.size();
    assert!(
        backend.size_in_use() < size / 5,
        "pages of deleted records are freed immediately"
    );
    assert!(!backend.defrag_if(1 << 40).unwrap());
    assert!(backend.defrag_if(1).unwrap());
    assert!(backend.size() < size / 5, "{} of {size}", backend.size());
    assert!(backend.size() - backend.size_in_use() < size / 20);
    assert_eq!(content(&backend), before);
    fill(&mut writer, 20_001, 20_100);
    let after = content(&backend);
    drop((writer, backend));
    check_file(dir.path());
    let (backend, _writer) = open(dir.path());
    assert_eq!(content(&backend), after);
    assert_eq!(backend.position(), Some(at(20_100)));
}

/// Changes all buckets during repeated defragmentations: before, after and at the position of the
/// copy.
#[test]
fn defrag_under_load_loses_no_change() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config {
        batch_interval: Duration::from_millis(1),
        ..config(dir.path())
    };
    let (backend, mut writer) = backend::open(real(), config).unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let defragmenter = std::thread::spawn({
        let backend = backend.clone();
        let stop = stop.clone();
        move || {
            let mut runs = 0;
            while !stop.load(Ordering::SeqCst) {
                backend.defrag().unwrap();
                runs += 1;
            }
            runs
        }
    });
    let mut model = common::Model::new();
    let mut random = 1_u64;
    for index in 1..=8_000 {
        random = random
            .wrapping_mul(6364136223846793005)
            .wrapping_add(1442695040888963407);
        let bucket = Bucket::ALL[(random >> 60) as usize % 9];
        let key = if bucket == Bucket::Key {
            revision(index)
        } else {
            vec![1, (random >> 40) as u8]
        };
        if random.is_multiple_of(5) {
            writer.delete(bucket, &key);
            model.remove(&(bucket, key));
        } else {
            writer.put(bucket, &key, bytes(&index.to_string()));
            model.insert((bucket, key), index.to_string().into_bytes());
        }
        writer.end_entry(at(index));
        if index.is_multiple_of(500) {
            assert_eq!(content(&backend), model);
            backend.flush().unwrap();
        }
    }
    stop.store(true, Ordering::SeqCst);
    assert!(defragmenter.join().unwrap() > 0);
    assert_eq!(content(&backend), model);
    drop((writer, backend));
    check_file(dir.path());
    let (backend, _writer) = open(dir.path());
    assert_eq!(content(&backend), model);
}

/// Shutdown waits for a compaction, which in turn waits for the defragmentation.
#[test]
fn cancel_defrag_aborts_running_defrag() {
    let dir = tempfile::tempdir().unwrap();
    let (backend, mut writer) = open(dir.path());
    fill(&mut writer, 1, 30_000);
    backend.flush().unwrap();
    let before = content(&backend);
    let cancel_guard = std::cell::OnceCell::new();
    let result = backend.defrag_while(&|_| {
        cancel_guard.get_or_init(|| backend.cancel_defrag());
        true
    });
    let error = result.unwrap_err().to_string();
    assert!(error.contains("about to be closed or replaced"), "{error}");
    assert!(backend.defrag().is_err());
    assert_eq!(content(&backend), before);
    drop(cancel_guard);
    backend.defrag().unwrap();
    assert_eq!(content(&backend), before);
}

#[test]
fn defrag_gives_up_if_the_disk_has_no_room_for_what_is_appended_meanwhile() {
    const APPENDED: u64 = 5000;
    for (appended, has_room) in [(0, true), (APPENDED, false)] {
        let dir = tempfile::tempdir().unwrap();
        let fs = Arc::new(RecordingFs::new(dir.path()).unwrap());
        let (backend, mut writer) = backend::open(fs.clone(), config(dir.path())).unwrap();
        fill(&mut writer, 1, 15_000);
        backend.flush().unwrap();
        let writer = std::cell::Cell::new(Some(writer));
        let result = backend.defrag_while(&|_| {
            if let Some(mut writer) = writer.take() {
                fill(&mut writer, 15_001, 15_000 + appended);
                backend.flush().unwrap();
                // The usual reserve fits, but only half of the new records.
                fs.set_free_space(backend.size_in_use() + APPENDED * 100);
            }
            true
        });
        let is_refused = matches!(result, Err(backend::Error::NoRoom { .. }));
        assert!(
            if has_room { result.is_ok() } else { is_refused },
            "{result:?}"
        );
        assert_eq!(content(&backend).len() as u64, 15_000 + appended);
    }
}

#[test]
fn snapshot_stays_consistent_across_defrag() {
    let dir = tempfile::tempdir().unwrap();
    let (backend, mut writer) = open(dir.path());
    fill(&mut writer, 1, 500);
    let expected = content(&backend);
    let image = backend.snapshot().unwrap();
    fill(&mut writer, 501, 900);
    backend.flush().unwrap();
    backend.defrag().unwrap();
    let copy = tempfile::tempdir().unwrap();
    let mut data = vec![0; image.len() as usize];
    let mut done = 0;
    while done < data.len() {
        let end = (done + 1000).min(data.len());
        done += image.read_at(done as u64, &mut data[done..end]).unwrap();
    }
    std::fs::OpenOptions::new()
        .create(true)
        .write(true)
        .truncate(true)
        .open(copy.path().join("db"))
        .and_then(|mut f| std::io::Write::write_all(&mut f, &data))
        .unwrap();
    check_file(copy.path());
    let (restored, _) = open(copy.path());
    assert_eq!(content(&restored), expected);
    assert_eq!(restored.position(), Some(at(500)));
    assert_eq!(restored.hash().unwrap(), {
        let mut same = common::Model::new();
        same.extend(expected);
        naive_hash(&same)
    });
}

/// Reference implementation of the Maintenance hash.
fn naive_hash(content: &common::Model) -> u32 {
    let mut crc = 0;
    for bucket in Bucket::ALL {
        crc = crc32c::crc32c_append(crc, bucket.name().as_bytes());
        for ((_, key), value) in content.iter().filter(|((b, _), _)| *b == bucket) {
            if bucket == Bucket::Meta && key == b"storageVersion" {
                continue;
            }
            crc = crc32c::crc32c_append(crc, key);
            crc = crc32c::crc32c_append(crc, value);
        }
    }
    crc
}

#[test]
fn hash_excludes_member_local_records() {
    let dir = tempfile::tempdir().unwrap();
    let (backend, mut writer) = open(dir.path());
    let empty = backend.hash().unwrap();
    let names = Bucket::ALL
        .iter()
        .fold(0, |crc, b| crc32c::crc32c_append(crc, b.name().as_bytes()));
    assert_eq!(empty, names);
    writer.end_entry(backend::Position { index: 5, term: 2 });
    writer.put(Bucket::Meta, b"storageVersion", bytes("3.7.0"));
    writer.end_entry(backend::Position { index: 6, term: 2 });
    assert_eq!(backend.hash().unwrap(), empty);
    fill(&mut writer, 10, 20);
    assert_eq!(backend.hash().unwrap(), naive_hash(&content(&backend)));
}

#[test]
fn open_removes_orphaned_defrag_files() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()));
    for name in ["db.tmp.123", "db.tmp.9"] {
        std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(dir.path().join(name))
            .unwrap();
    }
    drop(open(dir.path()));
    check_file(dir.path());
}

#[test]
fn open_times_out_on_locked_database() {
    let dir = tempfile::tempdir().unwrap();
    let (_backend, _writer) = open(dir.path());
    let mut config = config(dir.path());
    config.bbolt.lock_timeout = Some(Duration::from_millis(60));
    let error = backend::open(real(), config).unwrap_err();
    assert_eq!(error.to_string(), "timeout");
}

#[test]
fn drop_commits_pending_changes() {
    let dir = tempfile::tempdir().unwrap();
    let (backend, mut writer) = open(dir.path());
    fill(&mut writer, 1, 10);
    let pinned = backend.view();
    drop((writer, backend));
    assert_eq!(pinned.position(), Some(at(10)));
    drop(pinned);
    let (backend, _writer) = open(dir.path());
    assert_eq!(content(&backend).len(), 10);
}

#[test]
fn cancelable_defrag_never_leaves_the_old_file_to_a_long_reader() {
    let dir = tempfile::tempdir().unwrap();
    let (backend, mut writer) = open(dir.path());
    fill(&mut writer, 1, 30_000);
    backend.flush().unwrap();
    delete_revisions(&backend, 1..15_000);
    let before = content(&backend);
    let size = backend.size();
    let readers: [&dyn Fn() -> backend::View; 3] = [
        &|| backend.snapshot().unwrap().view().unwrap(),
        &|| backend.view().with_checked_reads(),
        &|| backend.latest(Bucket::Key),
    ];
    for begin in readers {
        // The reader starts during the copy.
        let reader = std::cell::OnceCell::new();
        let result = backend.defrag_while(&|_| {
            reader.get_or_init(begin);
            true
        });
        let error = result.unwrap_err().to_string();
        assert!(error.contains("would keep the old file"), "{error}");
        assert!(backend.size() >= size);
    }
    // A reader that finishes soon only delays the switch.
    let reader = std::cell::RefCell::new(Some(backend.view()));
    let steps = std::cell::Cell::new(0);
    let result = backend.defrag_while(&|_| {
        if steps.replace(steps.get() + 1) == 5 {
            reader.take();
        }
        true
    });
    result.unwrap();
    assert!(backend.size() < size);
    assert_eq!(content(&backend), before);
    drop((writer, backend));
    check_file(dir.path());
}

#[test]
fn syncs_of_a_defragmentation_do_not_depend_on_its_size() {
    let syncs = [1, 14].map(|megabytes| {
        let dir = tempfile::tempdir().unwrap();
        let fs = Arc::new(RecordingFs::new(dir.path()).unwrap());
        let (backend, mut writer) = backend::open(fs.clone(), config(dir.path())).unwrap();
        for index in 1..=megabytes {
            writer.put(Bucket::Key, revision(index), Bytes::from(vec![0; 1 << 20]));
            writer.end_entry(at(index));
        }
        backend.flush().unwrap();
        let before = fs.op_count();
        backend.defrag().unwrap();
        let is_sync = |op: &usize| fs.op_kind(*op) == Some(disk::testing::OpKind::Sync);
        (before..fs.op_count()).filter(is_sync).count()
    });
    assert_eq!(syncs[0], syncs[1]);
}

#[test]
fn job_rests_only_while_clients_write_and_it_has_time_and_space() {
    let dir = tempfile::tempdir().unwrap();
    let (backend, mut writer) = open(dir.path());
    let [mut pacer, mut late] = [None, Some(std::time::Instant::now())].map(|it| backend.pacer(it));
    let rest = |pacer: &mut backend::Pacer| pacer.rest_after(Duration::from_millis(80)).as_millis();
    fill(&mut writer, 1, 1);
    assert_eq!(
        [rest(&mut pacer), rest(&mut pacer), rest(&mut late)],
        [10, 0, 0]
    );
    backend.set_quota(backend.size_in_use());
    fill(&mut writer, 2, 2);
    assert_eq!(rest(&mut pacer), 0);
}
