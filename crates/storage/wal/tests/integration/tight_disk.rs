//! Preallocation and deletion of segments while disk space is short.

use std::path::Path;
use std::sync::Arc;

use api::raftpb::{HardState, Snapshot, SnapshotMetadata};
use disk::testing::{Fault, OpKind, RecordingFs};
use disk::{Fs as _, OpenOptions};
use wal::snap::Snapshotter;
use wal::{Options, Preallocation, Wal};

use crate::common::{METADATA, entry, segment_names, small_segments, snapshot};

const LAST: u64 = 80;
const ENOSPC: i32 = 28;

fn options(makes_room: bool, applied: u64) -> Options {
    Options {
        makes_room,
        applied,
        no_sync: true,
        ..small_segments(Preallocation::OnDemand)
    }
}

/// Writes five segments, and then the record of a snapshot at `index`.
fn write(disk: &Arc<RecordingFs>, dir: &Path, index: u64) -> Wal {
    let mut wal = Wal::create(disk.clone(), dir, METADATA, options(true, 0)).unwrap();
    for commit in 1..=LAST {
        let state = HardState {
            term: 1,
            vote: 1,
            commit,
        };
        wal.save(Some(&state), &[entry(1, commit, 1000)]).unwrap();
    }
    wal.save_snapshot(&snapshot(1, index)).unwrap();
    wal
}

#[test]
fn full_disk_keeps_every_entry_after_the_snapshot() {
    // The range includes both sides of a segment boundary.
    for index in 25..45 {
        let root = tempfile::tempdir().unwrap();
        let disk = Arc::new(RecordingFs::new(root.path()).unwrap());
        let dir = root.path().join("wal");
        disk.set_free_space(0);
        let mut wal = write(&disk, &dir, index);
        let before = segment_names(&dir);
        assert_eq!(
            crate::common::read_back(&wal, 1..LAST + 1).unwrap().len() as u64,
            LAST
        );
        wal.release_to(index);
        let after = segment_names(&dir);
        assert!(after.len() < before.len() && before.ends_with(&after));
        let needed = crate::common::read_back(&wal, index + 1..LAST + 1).unwrap();
        assert_eq!(needed.len() as u64, LAST - index);
        drop(wal);
        // The first start may delete a further segment.
        for _ in 0..2 {
            let start = wal::newest_snapshot(disk.as_ref(), &dir).unwrap().unwrap();
            let (_, log) = Wal::open(disk.clone(), &dir, &start, options(true, index)).unwrap();
            assert_eq!(log.entries, needed);
        }
    }
}

#[test]
fn start_deletes_segments_only_if_space_is_short_and_the_database_covers_them() {
    let root = tempfile::tempdir().unwrap();
    let disk = Arc::new(RecordingFs::new(root.path()).unwrap());
    let dir = root.path().join("wal");
    drop(write(&disk, &dir, 60));
    let count = segment_names(&dir).len();
    let deletes = |free, index, options| {
        disk.set_free_space(free);
        Wal::open(disk.clone(), &dir, &snapshot(1, index), options).unwrap();
        segment_names(&dir).len() < count
    };
    assert!(!deletes(1 << 20, 60, options(true, 60)));
    assert!(!deletes(0, 60, options(false, 60)));
    assert!(!deletes(0, 60, options(true, 59)));
    assert!(!deletes(0, 70, options(true, 70)), "no such snapshot");
    assert!(deletes(0, 60, options(true, 60)));
}

#[test]
fn segments_grow_if_preallocation_fails() {
    let root = tempfile::tempdir().unwrap();
    let disk = Arc::new(RecordingFs::new(root.path()).unwrap());
    let dir = root.path().join("wal");
    disk.fail(Fault {
        kind: OpKind::Allocate,
        skip: 0,
        errno: ENOSPC,
        forever: true,
    });
    drop(write(&disk, &dir, 60));
    let (_, log) = Wal::open(disk, &dir, &snapshot(1, 60), options(true, 60)).unwrap();
    assert_eq!(log.entries.len() as u64, LAST - 60);
}

#[test]
fn received_database_is_kept_if_the_log_has_even_an_uncommitted_record_of_it() {
    let root = tempfile::tempdir().unwrap();
    let disk = Arc::new(RecordingFs::new(root.path()).unwrap());
    let dir = root.path().join("wal");
    write(&disk, &dir, 60)
        .save_snapshot(&snapshot(1, 100))
        .unwrap();
    let paths = [60, 90, 100, 110].map(|index| root.path().join(format!("{index:016x}.snap.db")));
    for path in &paths {
        disk.open(path, OpenOptions::create()).unwrap();
    }
    wal::purge::unrecorded_databases(disk.as_ref(), root.path(), &dir, 60).unwrap();
    assert_eq!(
        paths.map(|path| disk.exists(&path)),
        [true, false, true, false]
    );
}

#[test]
fn snapshot_on_a_full_disk_frees_the_promised_segment_even_without_room_for_its_file() {
    for (fails, forever) in [(false, false), (true, false), (true, true)] {
        let root = tempfile::tempdir().unwrap();
        let disk = Arc::new(RecordingFs::new(root.path()).unwrap());
        let dir = root.path().join("wal");
        let mut wal = write(&disk, &dir, 0);
        disk.set_free_space(1 << 20);
        assert_eq!(wal.frees_segment_at(), None);
        disk.set_free_space(0);
        let index = wal.frees_segment_at().unwrap();
        let before = segment_names(&dir);
        if fails {
            disk.fail(Fault {
                kind: OpKind::Create,
                skip: 0,
                errno: ENOSPC,
                forever,
            });
        }
        let metadata = SnapshotMetadata {
            conf_state: snapshot(1, index).conf_state.unwrap(),
            index,
            term: 1,
        };
        let saved = Snapshot {
            data: "members".into(),
            metadata,
        };
        let files = Snapshotter::new(disk.clone(), root.path(), Arc::new(wal::NoObserver));
        wal.save_snapshot_on_full_disk(&saved, &files).unwrap();
        drop(wal);
        assert_eq!(segment_names(&dir), before[1..]);
        assert_eq!(files.load().ok(), (!forever).then_some(saved));
        let start = wal::newest_snapshot(disk.as_ref(), &dir).unwrap().unwrap();
        let log = wal::read_only(disk.as_ref(), &dir, &start).unwrap();
        assert_eq!(start.index, index);
        assert_eq!(log.entries.len() as u64, LAST - index);
    }
}
