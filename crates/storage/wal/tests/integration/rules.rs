//! Checks that opening a WAL accepts and rejects the same input as etcd, with the same messages.

// These tests corrupt files directly, bypassing `disk::Fs`.
#![allow(clippy::disallowed_methods)]

use std::path::Path;

use api::raftpb::HardState;
use disk::{Fs, OpenOptions, RealFs};
use wal::{Error, Preallocation, Wal, WalSnapshot};

use crate::common::{self, METADATA, entry, open, real, small_segments, snapshot};

const FIRST_SEGMENT: &str = "0000000000000000-0000000000000000.wal";

fn create(dir: &Path) -> Wal {
    Wal::create(
        real(),
        dir,
        METADATA,
        small_segments(Preallocation::OnDemand),
    )
    .unwrap()
}

fn error_message<T: std::fmt::Debug>(result: Result<T, Error>) -> String {
    result.unwrap_err().to_string()
}

fn put(path: &Path, content: &[u8]) {
    let options = OpenOptions {
        truncate: true,
        ..OpenOptions::create()
    };
    RealFs
        .open(path, options)
        .unwrap()
        .write_all_at(content, 0)
        .unwrap();
}

#[test]
fn an_empty_directory_has_no_log() {
    let root = tempfile::tempdir().unwrap();
    assert_eq!(error_message(open(root.path())), "wal: file not found");
    assert_eq!(
        error_message(wal::valid_snapshots(&RealFs, root.path())),
        "wal: file not found"
    );
    put(&root.path().join("0.tmp"), b"");
    put(&root.path().join("x.wal"), b"");
    assert_eq!(error_message(open(root.path())), "wal: file not found");
}

#[test]
fn detects_missing_segment() {
    let root = tempfile::tempdir().unwrap();
    for name in ["1-5.wal", "2-8.wal", "4-9.wal"] {
        put(&root.path().join(name), b"");
    }
    let start = |index| WalSnapshot {
        index,
        ..WalSnapshot::default()
    };
    let read = |index| wal::read_only(&RealFs, root.path(), &start(index));
    assert_eq!(
        error_message(read(4)),
        "wal: file not found which matches the snapshot index '4'"
    );
    let gap = "wal: file sequence numbers (starting from 1) do not increase continuously";
    assert_eq!(error_message(read(7)), gap);
    // Starting at the last segment, no segment is missing.
    assert_eq!(error_message(read(9)), "wal: snapshot not found");
}

#[test]
fn snapshot_record_must_match_requested_snapshot() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("wal");
    let mut wal = create(&dir);
    let state = HardState {
        term: 1,
        vote: 1,
        commit: 4,
    };
    let entries: Vec<_> = (1..=6).map(|i| entry(1, i, 10)).collect();
    wal.save(Some(&state), &entries).unwrap();
    for index in [3, 5] {
        wal.save_snapshot(&snapshot(1, index)).unwrap();
    }
    wal.close().unwrap();

    // A snapshot above the commit index never became the base of the log.
    let valid = wal::valid_snapshots(&RealFs, &dir).unwrap();
    assert_eq!(valid, [WalSnapshot::default(), snapshot(1, 3)]);
    let read = wal::read_only(&RealFs, &dir, &valid[1]).unwrap();
    assert_eq!(read.entries, entries[3..]);
    assert_eq!(read.snapshot, snapshot(1, 3));
    assert_eq!(
        error_message(wal::verify(&RealFs, &dir, &snapshot(2, 3))),
        "wal: snapshot mismatch"
    );
    assert_eq!(
        error_message(wal::read_only(&RealFs, &dir, &snapshot(1, 4))),
        "wal: snapshot not found"
    );
    assert_eq!(wal::verify(&RealFs, &dir, &snapshot(1, 5)).unwrap(), state);
    // A missing record is not an error when opening for writing.
    let (_, recovered) = Wal::open(
        real(),
        &dir,
        &snapshot(1, 4),
        small_segments(Preallocation::OnDemand),
    )
    .unwrap();
    assert_eq!(recovered.entries, entries[4..]);
}

#[test]
fn later_entries_override_earlier_ones() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("wal");
    let mut wal = create(&dir);
    wal.save(None, &[entry(1, 1, 5), entry(1, 2, 5), entry(1, 3, 5)])
        .unwrap();
    wal.save(None, &[entry(2, 2, 5)]).unwrap();
    wal.close().unwrap();
    let (wal, recovered) = open(&dir).unwrap();
    assert_eq!(recovered.entries, [entry(1, 1, 5), entry(2, 2, 5)]);
    assert_eq!(wal.last_index(), 2);
}

#[test]
fn replay_rejects_gap() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("wal");
    let mut wal = create(&dir);
    wal.save_snapshot(&snapshot(1, 9)).unwrap();
    wal.save(None, &[entry(1, 10, 5)]).unwrap();
    wal.close().unwrap();
    assert_eq!(
        error_message(open(&dir)),
        "wal: slice bounds out of range, snapshot[Index: 0, Term: 0], current entry[Index: 10, Term: 1], len(ents): 0"
    );
}

/// A follower that has received a snapshot has only older entries in its log until the leader sends
/// the next one.
#[test]
fn log_continues_after_received_snapshot() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("wal");
    let mut wal = create(&dir);
    wal.save(None, &[entry(1, 1, 5), entry(1, 2, 5)]).unwrap();
    let received = snapshot(3, 90);
    wal.save_snapshot(&received).unwrap();
    let state = HardState {
        term: 3,
        vote: 0,
        commit: 90,
    };
    wal.save(Some(&state), &[]).unwrap();
    wal.close().unwrap();

    let again = || {
        Wal::open(
            real(),
            &dir,
            &received,
            small_segments(Preallocation::OnDemand),
        )
        .unwrap()
    };
    let (mut wal, recovered) = again();
    assert_eq!(recovered.entries, []);
    assert_eq!(wal.last_index(), 90);
    wal.save(None, &[entry(3, 91, 5)]).unwrap();
    wal.close().unwrap();
    assert_eq!(again().1.entries, [entry(3, 91, 5)]);
}

#[test]
fn rejects_segments_of_different_logs() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("wal");
    create(&dir).close().unwrap();
    let other = root.path().join("other");
    let wal = Wal::create(
        real(),
        &other,
        b"\x08\x08\x10\x09",
        small_segments(Preallocation::OnDemand),
    );
    wal.unwrap().close().unwrap();
    let second = std::fs::read(other.join(FIRST_SEGMENT)).unwrap();
    put(&dir.join("1-1.wal"), &second);
    // The second segment starts with checksum 0, which does not continue the first.
    let mismatch = "walpb: crc mismatch: expected: 0 computed: ";
    assert!(
        error_message(wal::verify(&RealFs, &dir, &WalSnapshot::default())).starts_with(mismatch)
    );

    // With a matching checksum, the metadata reveals the mismatch.
    let whole = std::fs::read(dir.join(FIRST_SEGMENT)).unwrap();
    let used = 16 + 8 + 16 + 8 + 16;
    let crc = crc_of_last_record(&whole[..used]);
    let mut forged = vec![];
    forged.extend(frame(4, crc, None));
    let metadata = b"\x08\x08\x10\x09";
    forged.extend(frame(
        1,
        crc32c::crc32c_append(crc, metadata),
        Some(metadata),
    ));
    put(&dir.join("1-1.wal"), &forged);
    assert_eq!(error_message(open(&dir)), "wal: conflicting metadata found");
}

/// Encodes a frame independently of the code under test.
fn frame(kind: u8, crc: u32, data: Option<&[u8]>) -> Vec<u8> {
    let mut record = vec![0x08, kind, 0x10];
    let mut rest = crc;
    while rest >= 0x80 {
        record.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    record.push(rest as u8);
    if let Some(data) = data {
        record.extend([0x1a, data.len() as u8]);
        record.extend(data);
    }
    let padding = (8 - record.len() % 8) % 8;
    let mut frame = (record.len() as u64).to_le_bytes().to_vec();
    frame[7] = if padding == 0 {
        0
    } else {
        0x80 | padding as u8
    };
    frame.extend(record);
    frame.resize(frame.len() + padding, 0);
    frame
}

/// Returns the rolling checksum after the metadata and the initial snapshot record.
fn crc_of_last_record(_log: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(METADATA), b"\x08\x00\x10\x00")
}

#[test]
fn rejects_unknown_record_type() {
    let root = tempfile::tempdir().unwrap();
    let mut log = frame(4, 0, None);
    log.extend(frame(6, crc32c::crc32c(b"x"), Some(b"x")));
    put(&root.path().join(FIRST_SEGMENT), &log);
    assert_eq!(error_message(open(root.path())), "unexpected block type 6");
    // The scan for snapshots skips unknown records, as in etcd.
    assert!(
        wal::valid_snapshots(&RealFs, root.path())
            .unwrap()
            .is_empty()
    );
}

/// 3.5 and 3.6 write zero fields, and 3.7 omits them. Snapshot records had no conf state before
/// 3.5.
#[test]
fn records_of_all_releases_are_read() {
    let root = tempfile::tempdir().unwrap();
    let mut log = frame(4, 0, None);
    let mut crc = 0;
    let records: [(u8, &[u8]); 7] = [
        (1, METADATA),
        (5, b"\x08\x00\x10\x00"),
        (2, b"\x08\x00\x10\x01\x18\x01"),
        (2, b"\x10\x02\x18\x02\x22\x00"),
        (3, b"\x08\x02\x10\x00\x18\x01"),
        (5, b"\x08\x01\x10\x01"),
        (3, b"\x08\x02\x18\x02"),
    ];
    for (kind, data) in records {
        crc = crc32c::crc32c_append(crc, data);
        log.extend(frame(kind, crc, Some(data)));
    }
    put(&root.path().join(FIRST_SEGMENT), &log);
    let (_, recovered) = open(root.path()).unwrap();
    assert_eq!(
        recovered.hard_state,
        HardState {
            term: 2,
            vote: 0,
            commit: 2
        }
    );
    assert_eq!(recovered.entries, [entry(1, 1, 0), entry(2, 2, 0)]);
    assert_eq!(recovered.metadata, METADATA);
    let bare = WalSnapshot {
        index: 1,
        term: 1,
        conf_state: None,
    };
    let valid = wal::valid_snapshots(&RealFs, root.path()).unwrap();
    assert_eq!(valid, [WalSnapshot::default(), bare]);
}

/// The metadata is copied into later segments byte for byte.
#[test]
fn metadata_is_not_reencoded() {
    let root = tempfile::tempdir().unwrap();
    // An explicit node ID of 0, and an unknown field.
    let metadata = b"\x08\x00\x10\x09\x78\x01";
    let mut log = frame(4, 0, None);
    log.extend(frame(1, crc32c::crc32c(metadata), Some(metadata)));
    put(&root.path().join(FIRST_SEGMENT), &log);
    let (mut wal, recovered) = open(root.path()).unwrap();
    assert_eq!(recovered.metadata, metadata);
    wal.save(None, &[entry(1, 1, 20_000), entry(1, 2, 1)])
        .unwrap();
    wal.close().unwrap();
    assert_eq!(common::segment_names(root.path()).len(), 2);
    let (wal, recovered) = open(root.path()).unwrap();
    assert_eq!(recovered.metadata, metadata);
    assert_eq!(wal.metadata(), metadata);
}

#[test]
fn torn_tail_is_truncated_and_backed_up() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("wal");
    let mut wal = create(&dir);
    wal.save(None, &[entry(1, 1, 100)]).unwrap();
    wal.save(None, &[entry(1, 2, 2000)]).unwrap();
    wal.close().unwrap();
    let path = dir.join(FIRST_SEGMENT);
    let intact = std::fs::read(&path).unwrap();
    let mut torn = intact.clone();
    torn[1024..1536].fill(0);
    put(&path, &torn);

    // A read-only open treats the torn record as the end of the log.
    let read = wal::read_only(&RealFs, &dir, &WalSnapshot::default()).unwrap();
    assert_eq!(read.entries, [entry(1, 1, 100)]);
    assert_eq!(std::fs::read(&path).unwrap(), torn);
    let (mut wal, recovered) = open(&dir).unwrap();
    assert_eq!(recovered.entries, read.entries);
    assert_eq!(
        std::fs::read(dir.join(format!("{FIRST_SEGMENT}.broken"))).unwrap(),
        torn
    );
    wal.save(None, &[entry(2, 2, 30)]).unwrap();
    wal.close().unwrap();
    // No remnant of the torn record follows the new one.
    let after = std::fs::read(&path).unwrap();
    assert_eq!(after.len(), intact.len());
    assert!(after[300..].iter().all(|b| *b == 0));
    let (_, recovered) = open(&dir).unwrap();
    assert_eq!(recovered.entries, [entry(1, 1, 100), entry(2, 2, 30)]);
}

#[test]
fn corruption_other_than_torn_write_is_not_repaired() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("wal");
    let mut wal = create(&dir);
    wal.save(None, &[entry(1, 1, 100)]).unwrap();
    wal.save(None, &[entry(1, 2, 2000)]).unwrap();
    wal.close().unwrap();
    let path = dir.join(FIRST_SEGMENT);
    let mut corrupt = std::fs::read(&path).unwrap();
    corrupt[1024] ^= 1;
    put(&path, &corrupt);
    let err = error_message(open(&dir));
    assert!(err.starts_with("walpb: crc mismatch: expected: "), "{err}");
    assert!(
        err.contains(&format!(": in file '{FIRST_SEGMENT}' at position: ")),
        "{err}"
    );
    assert!(error_message(wal::valid_snapshots(&RealFs, &dir)).starts_with("walpb: crc mismatch"));
    assert!(
        error_message(wal::read_only(&RealFs, &dir, &WalSnapshot::default())).starts_with("walpb")
    );
    assert_eq!(std::fs::read(&path).unwrap(), corrupt);
    assert!(!RealFs.exists(&dir.join(format!("{FIRST_SEGMENT}.broken"))));
}

/// A corrupt length word looks like a torn tail, but the records after it were acknowledged.
#[test]
fn corrupt_length_is_not_treated_as_end_of_log() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("wal");
    let options = wal::Options {
        segment_size: 1 << 20,
        ..small_segments(Preallocation::OnDemand)
    };
    let mut wal = Wal::create(real(), &dir, METADATA, options).unwrap();
    let entries: Vec<_> = (1..=8).map(|i| entry(1, i, 100)).collect();
    wal.save(None, &entries).unwrap();
    wal.close().unwrap();
    let path = dir.join(FIRST_SEGMENT);
    let whole = std::fs::read(&path).unwrap();
    // Skip the checksum, metadata and snapshot records and two entries.
    let mut third = 0;
    for _ in 0..5 {
        third += 8 + (whole[third] as usize).next_multiple_of(8);
    }
    // One length ends within the preallocated zeros, the other beyond the end of the file.
    for (byte, case) in [(2, "within"), (5, "beyond")] {
        let mut corrupt = whole.clone();
        corrupt[third + byte] = 1;
        std::fs::write(&path, &corrupt).unwrap();
        let error = error_message(open(&dir));
        assert!(
            error.contains("malformed length of a record"),
            "{case}: {error}"
        );
        assert!(std::fs::read(&path).unwrap() == corrupt, "{case}");
    }
    std::fs::write(&path, &whole).unwrap();
    assert_eq!(open(&dir).unwrap().1.entries.len(), 8);
}

#[test]
fn torn_entry_that_contains_frames_is_repaired() {
    // The first entry moves the header of the second across a sector boundary.
    for first_len in (350..450).step_by(8) {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("wal");
        let path = dir.join(FIRST_SEGMENT);
        let mut wal = create(&dir);
        wal.save(None, &[entry(1, 1, first_len)]).unwrap();
        let mut torn = entry(1, 2, 0);
        // An odd length puts the copies at every alignment.
        torn.data = std::fs::read(&path).unwrap()[..201].repeat(40).into();
        wal.save(None, &[torn]).unwrap();
        wal.close().unwrap();
        let whole = std::fs::read(&path).unwrap();
        for lost in [512..1024, 4096..whole.len()] {
            let mut bytes = whole.clone();
            bytes[lost].fill(0);
            std::fs::write(&path, bytes).unwrap();
            assert!(open(&dir).unwrap().1.entries.len() < 2);
        }
    }
}

/// Entries that the database has applied were acknowledged, so the WAL must contain them.
#[test]
fn rejects_log_that_ends_before_applied_index() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("wal");
    let mut wal = create(&dir);
    wal.save(None, &[entry(1, 1, 5), entry(1, 2, 5)]).unwrap();
    wal.close().unwrap();
    let open_with = |applied| {
        let options = wal::Options {
            applied,
            ..small_segments(Preallocation::OnDemand)
        };
        Wal::open(real(), &dir, &WalSnapshot::default(), options).map(|(_, found)| found)
    };
    let want = "adjusted commit index 3 exceeds the last WAL entry index 2";
    assert_eq!(error_message(open_with(3)), want);
    assert_eq!(open_with(2).unwrap().entries.len(), 2);
}

#[test]
fn create_rejects_directory_with_unrelated_files() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("disk");
    let try_create = || {
        Wal::create(
            real(),
            &dir,
            METADATA,
            small_segments(Preallocation::OnDemand),
        )
    };
    std::fs::create_dir_all(dir.join("lost+found")).unwrap();
    put(&dir.join("mine"), b"x");
    put(&dir.join("0.tmp"), b"left by a crash");
    assert!(error_message(try_create()).ends_with("not part of a write-ahead log: mine"));
    std::fs::remove_file(dir.join("mine")).unwrap();
    // A new WAL would be created in the sibling `.tmp` directory, which is checked too.
    let other = root.path().join("wal");
    let sibling = root.path().join("wal.tmp");
    std::fs::create_dir(&sibling).unwrap();
    put(&sibling.join("mine"), b"x");
    let error = error_message(Wal::create(
        real(),
        &other,
        METADATA,
        small_segments(Preallocation::OnDemand),
    ));
    assert!(
        error.ends_with("not part of a write-ahead log: mine"),
        "{error}"
    );
    assert!(sibling.join("mine").exists());

    try_create().unwrap().close().unwrap();
    assert!(dir.join("lost+found").is_dir());
    assert_eq!(open(&dir).unwrap().1.metadata, METADATA);
    assert!(matches!(try_create(), Err(Error::AlreadyExists)));
}

#[test]
fn torn_record_before_last_segment_is_an_error() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("wal");
    let mut wal = create(&dir);
    wal.save(None, &[entry(1, 1, 5000), entry(1, 2, 12_000)])
        .unwrap();
    wal.save(None, &[entry(1, 3, 5)]).unwrap();
    wal.close().unwrap();
    let path = dir.join(FIRST_SEGMENT);
    let mut corrupt = std::fs::read(&path).unwrap();
    corrupt[1024..1536].fill(0);
    put(&path, &corrupt);
    assert!(error_message(open(&dir)).starts_with("walpb: crc mismatch"));
    corrupt.truncate(3000);
    put(&path, &corrupt);
    let err = open(&dir).unwrap_err();
    assert!(err.is_unexpected_eof(), "{err}");
    assert_eq!(std::fs::read(&path).unwrap(), corrupt);
}

/// A segment without its initial records gets them, so that replay can start from it.
#[test]
fn empty_last_segment_gets_initial_records() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("wal");
    let mut wal = create(&dir);
    let state = HardState {
        term: 1,
        vote: 3,
        commit: 1,
    };
    wal.save(Some(&state), &[entry(1, 1, 5)]).unwrap();
    wal.close().unwrap();
    put(&dir.join("1-2.wal"), &[0; 4096]);
    let (mut wal, _) = open(&dir).unwrap();
    wal.save_snapshot(&snapshot(1, 1)).unwrap();
    wal.save(None, &[entry(1, 2, 5)]).unwrap();
    wal.close().unwrap();
    let start = snapshot(1, 2);
    let (_, recovered) = Wal::open(
        real(),
        &dir,
        &start,
        small_segments(Preallocation::OnDemand),
    )
    .unwrap();
    assert_eq!(recovered.metadata, METADATA);
    assert_eq!(recovered.hard_state, state);
}
