//! Opening a long log takes bounded memory and reads only the segments that it needs.

#![allow(clippy::disallowed_methods)] // Tests change files directly.

use std::path::Path;

use api::raftpb::HardState;
use disk::RealFs;
use wal::{Options, Preallocation, Recovered, Wal, WalSnapshot};

use crate::common::{METADATA, entry, real, segment_names, small_segments, snapshot};

const ENTRY_BYTES: usize = 1000;

/// Writes 1,000 entries in about 60 segments. The commit index stops at `commit`.
fn write_log(dir: &Path, commit: u64, snapshot_at: u64) {
    let mut wal = Wal::create(real(), dir, METADATA, options()).unwrap();
    for index in 1..=1000 {
        let state = HardState {
            term: 1,
            vote: 7,
            commit: commit.min(index),
        };
        wal.append(Some(&state), &[entry(1, index, ENTRY_BYTES)])
            .unwrap();
        if index == snapshot_at {
            wal.save_snapshot(&snapshot(1, index)).unwrap();
        }
    }
    wal.close().unwrap();
}

fn options() -> Options {
    Options {
        no_sync: true,
        ..small_segments(Preallocation::OnDemand)
    }
}

/// Replays with room for 100 entries. Entry 5 is always needed.
fn replay(commit: u64, applied: u64) -> Recovered {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("wal");
    write_log(&dir, commit, 0);
    let options = Options {
        applied,
        max_replay_bytes: 100 * ENTRY_BYTES,
        is_always_needed: |entry| entry.index == 5,
        ..options()
    };
    Wal::open(real(), &dir, &WalSnapshot::default(), options)
        .unwrap()
        .1
}

#[test]
fn replay_discards_only_the_oldest_entries_that_are_committed() {
    for (commit, applied, discarded_to) in [
        (1000, 1000, 901),
        (1000, 300, 901),
        (200, 1000, 200),
        (1000, 0, 901),
    ] {
        let recovered = replay(commit, applied);
        assert_eq!(
            (recovered.discarded_to, recovered.entries.len()),
            (discarded_to, 1000)
        );
        for (found, index) in recovered.entries.iter().zip(1..) {
            let is_kept = index > discarded_to || index == 5;
            assert_eq!(
                *found,
                entry(1, index, if is_kept { ENTRY_BYTES } else { 0 })
            );
        }
    }
}

#[test]
fn newest_snapshot_is_the_last_valid_one() {
    for (commit, snapshot_at) in [(1000, 990), (1000, 500), (1000, 3), (1000, 0), (980, 990)] {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("wal");
        write_log(&dir, commit, snapshot_at);
        let last = wal::valid_snapshots(&RealFs, &dir).unwrap().pop();
        assert_eq!(wal::newest_snapshot(&RealFs, &dir).unwrap(), last);
    }
}

#[test]
fn segments_long_before_the_newest_snapshot_are_not_read() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("wal");
    write_log(&dir, 1000, 990);
    std::fs::write(dir.join(&segment_names(&dir)[3]), [0xff; 4096]).unwrap();
    assert_eq!(
        wal::newest_snapshot(&RealFs, &dir).unwrap(),
        Some(snapshot(1, 990))
    );
}

#[test]
fn every_replay_finds_the_last_entry_from_before_the_tag() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("wal");
    write_log(&dir, 990, 0);
    for index in 1001..1004 {
        let opened = Wal::open(real(), &dir, &WalSnapshot::default(), options());
        let (mut wal, recovered) = opened.unwrap();
        assert_eq!(recovered.untagged_to, 1000);
        wal.set_tag(4).unwrap();
        wal.append(None, &[entry(1, index, ENTRY_BYTES)]).unwrap();
        wal.close().unwrap();
    }
}
