//! The store on a disk that is not cached, or has an unreadable sector.

use std::cell::Cell;

use mvcc::{RangeOptions, Scrubber, SortOrder, SortTarget};
use rustix::fs::{Advice, fadvise};

use crate::common::Member;

/// The number of readable records after the unreadable leaf.
const LATER_RECORDS: usize = 50;

/// Cuts the end off the file. Only one large value is there, because all else fits into free pages.
fn with_unreadable_value(dir: &std::path::Path) -> Member {
    let mut member = Member::open(dir);
    member.put("first", &"x".repeat(600_000));
    member.backend.flush().unwrap();
    let revision = member.put("first", "small");
    member.compact(revision).unwrap();
    // A leaf has at least two records.
    member.put("second", "small");
    member.put("unreadable", &"x".repeat(3_000_000));
    member.put("neighbor", "small");
    for number in 0..LATER_RECORDS {
        member.put(&number.to_string(), &"x".repeat(1000));
    }
    member.backend.flush().unwrap();
    let file = std::fs::File::options().write(true).open(dir.join("db"));
    file.unwrap()
        .set_len(member.backend.size() - 100_000)
        .unwrap();
    member
}

#[test]
fn scrubber_reports_an_unreadable_page_and_continues_after_it() {
    let dir = tempfile::tempdir().unwrap();
    let member = with_unreadable_value(dir.path());
    let mut scrubber = Scrubber::default();
    let records = Cell::new(0);
    let count = || records.replace(records.get() + 1) < usize::MAX;
    let mut step = || member.store.verifier().scrub(&mut scrubber, &count);
    assert!(!step().unwrap());
    let error = step().unwrap_err().to_string();
    assert!(error.contains("read a page"), "{error}");
    assert!(!step().unwrap(), "the pass has not verified everything");
    assert_eq!(records.get(), 2 + LATER_RECORDS);
}

#[test]
fn maintenance_fails_on_an_unreadable_page_and_the_process_survives() {
    let dir = tempfile::tempdir().unwrap();
    let member = with_unreadable_value(dir.path());
    for error in [
        member.backend.defrag().unwrap_err().to_string(),
        member.backend.hash().unwrap_err().to_string(),
        member.store.hashes().hash_kv(0).unwrap_err().to_string(),
        member
            .store
            .verifier()
            .check_database(&|_| true)
            .unwrap_err()
            .to_string(),
    ] {
        assert!(error.contains("read a page"), "{error}");
    }
    assert!(member.backend.failure().is_none());
}

/// Returns the bytes that this thread has read from disks, if the kernel counts them.
fn read_bytes() -> Option<u64> {
    let counters = std::fs::read_to_string("/proc/thread-self/io").ok()?;
    counters
        .lines()
        .find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok())
}

#[test]
fn cold_reads_of_scattered_keys_leave_the_rest_of_the_file_on_the_disk() {
    const KEYS: usize = 1100;
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut member = Member::open(dir.path());
    let path = dir.path().join("db");
    for number in 0..KEYS {
        member.put(&format!("a/{:04}", number * 97 % KEYS), &"x".repeat(7_000));
        member.put("other", &"x".repeat(48_000));
    }
    drop(member);
    for sort_target in [SortTarget::Key, SortTarget::Value] {
        let mut config = backend::Config::new(&path);
        config.bbolt.max_prefetch_bytes = u64::MAX;
        let (backend, _writer) = backend::open(crate::common::real(), config).unwrap();
        let restored = mvcc::open(backend.clone(), crate::common::config()).unwrap();
        backend.view().release_memory();
        fadvise(
            std::fs::File::open(&path).unwrap(),
            0,
            None,
            Advice::DontNeed,
        )
        .unwrap();
        let options = RangeOptions {
            sort_target,
            sort_order: SortOrder::Ascend,
            ..RangeOptions::default()
        };
        let before = read_bytes().unwrap_or(0);
        let list =
            restored
                .store
                .range_deferring(b"a/", b"a0", &options, &mut mvcc::Deferral::never());
        assert_eq!(list.unwrap().kvs.len(), KEYS);
        match read_bytes().unwrap_or(0) - before {
            0 => testkit::skip::report(&testkit::Skip::new(
                "the target directory is not on a local disk",
            )),
            read => assert!(
                read < backend.size() / 2,
                "{read} bytes for {sort_target:?}"
            ),
        }
    }
}
