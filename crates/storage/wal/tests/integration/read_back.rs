//! Reading entries back from a WAL that is being written, and retaining segments for that.

#![allow(clippy::disallowed_methods)] // Tests change files directly.

use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use api::raftpb::{Entry, HardState};
use disk::testing::RecordingFs;
use proptest::prelude::*;
use wal::{Options, Preallocation, Wal, WalSnapshot};

use crate::common::{METADATA, entry, read_back, real, segment_names, small_segments, snapshot};

fn options() -> Options {
    Options {
        no_sync: true,
        ..small_segments(Preallocation::OnDemand)
    }
}

fn write(wal: &mut Wal, indexes: std::ops::RangeInclusive<u64>) {
    for index in indexes {
        wal.save(None, &[entry(1, index, 1000)]).unwrap();
    }
}

fn first_readable(wal: &Wal) -> u64 {
    let is_readable = |index: &u64| !read_back(wal, *index..index + 1).unwrap().is_empty();
    (1..=wal.last_index()).find(is_readable).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// An overwritten entry may keep its term, as after `--force-new-cluster`.
    #[test]
    fn read_returns_the_last_version_of_each_entry(
        appends in prop::collection::vec((0..4_usize, 1..6_u64, 0..90_000_usize), 1..30),
        segment_size in prop::sample::select(vec![100_000, 2_000_000]),
    ) {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("wal");
        let options = Options { segment_size, ..options() };
        let mut wal = Wal::create(real(), &dir, METADATA, options.clone()).unwrap();
        let mut log: Vec<Entry> = Vec::new();
        for (overwritten, count, size) in appends {
            log.truncate(log.len().saturating_sub(overwritten));
            let first = log.len() as u64 + 1;
            let entries: Vec<_> = (first..first + count).map(|at| entry(1, at, size)).collect();
            wal.save(Some(&HardState { term: 1, vote: 1, commit: 0 }), &entries).unwrap();
            log.extend(entries);
        }
        for _ in 0..2 {
            for from in (0..log.len()).step_by(3) {
                let first = from as u64 + 1;
                prop_assert!(read_back(&wal, first..u64::MAX).unwrap() == log[from..]);
                prop_assert!(read_back(&wal, first..first + 1).unwrap() == log[from..=from]);
                let rest = || wal.reader().locate(first..u64::MAX);
                prop_assert!(rest().read(0, &|| false).unwrap() == log[from..=from]);
                // An empty result would cost a follower a snapshot.
                let overdue = rest().read(usize::MAX, &|| true).unwrap();
                prop_assert!(!overdue.is_empty() && log[from..].starts_with(&overdue));
                prop_assert!(overdue.iter().map(|it| it.data.len()).sum::<usize>() < 400_000);
            }
            wal.close().unwrap();
            wal = Wal::open(real(), &dir, &WalSnapshot::default(), options.clone()).unwrap().0;
        }
    }
}

#[test]
fn read_ends_at_the_gap_before_a_received_snapshot() {
    let root = tempfile::tempdir().unwrap();
    let mut wal = Wal::create(real(), &root.path().join("wal"), METADATA, options()).unwrap();
    write(&mut wal, 1..=3);
    wal.save_snapshot(&snapshot(1, 9)).unwrap();
    write(&mut wal, 10..=12);
    let count = |first| read_back(&wal, first..99).unwrap().len();
    assert_eq!([count(2), count(5), count(10), count(13)], [2, 0, 3, 0]);
}

#[test]
fn corrupt_entry_is_an_error_that_leaves_the_wal_usable() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("wal");
    let mut wal = Wal::create(real(), &dir, METADATA, options()).unwrap();
    write(&mut wal, 1..=40);
    let first = dir.join(&segment_names(&dir)[0]);
    let file = std::fs::File::options().write(true).open(first).unwrap();
    file.write_all_at(b"corrupt", 500).unwrap();
    assert!(read_back(&wal, 1..40).is_err());
    write(&mut wal, 41..=41);
    assert_eq!(read_back(&wal, 40..42).unwrap().len(), 2);
}

#[test]
fn retained_segments_are_released_before_the_disk_runs_low() {
    let root = tempfile::tempdir().unwrap();
    let disk = Arc::new(RecordingFs::new(root.path()).unwrap());
    let mut wal = Wal::create(disk.clone(), &root.path().join("wal"), METADATA, options()).unwrap();
    write(&mut wal, 1..=300);
    wal.retain(wal::Retained::ForLaggingMember(50));
    wal.release_to(290);
    assert!((20..=51).contains(&first_readable(&wal)));
    wal.retain(wal::Retained::ForLaggingMember(100));
    assert!((70..=101).contains(&first_readable(&wal)));
    // The retained entries take about 190 kB.
    disk.set_free_space(150_000);
    write(&mut wal, 301..=330);
    assert!((260..=291).contains(&first_readable(&wal)));
}

#[test]
fn read_survives_the_purge_of_its_segment() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("wal");
    let mut wal = Wal::create(real(), &dir, METADATA, options()).unwrap();
    write(&mut wal, 1..=100);
    let located = wal.reader().locate(2..5);
    let first = segment_names(&dir).remove(0);
    wal.release_to(99);
    wal::purge::segments(real().as_ref(), &dir, 1).unwrap();
    assert!(!segment_names(&dir).contains(&first));
    assert!(read_back(&wal, 2..5).unwrap().is_empty());
    let entries = located.read(usize::MAX, &|| false).unwrap();
    assert_eq!(entries, [2, 3, 4].map(|index| entry(1, index, 1000)));
}

#[test]
fn only_four_segments_are_retained_while_no_member_lags() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("wal");
    let mut wal = Wal::create(real(), &dir, METADATA, options()).unwrap();
    write(&mut wal, 1..=300);
    wal.retain(wal::Retained::AsPrecaution(0));
    wal.release_to(299);
    wal::purge::segments(real().as_ref(), &dir, 1).unwrap();
    assert_eq!(segment_names(&dir).len(), 4);
}
