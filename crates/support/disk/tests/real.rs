//! Tests of `RealFs`.
#![allow(clippy::disallowed_methods)] // These tests inspect files directly.

use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;

use disk::{Fs, LockKind, OpenOptions, RealFs};

#[test]
fn exclusive_lock_blocks_other_handles_until_released() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("f");
    for kind in [LockKind::FlockExclusive, LockKind::OpenFileWrite] {
        let one = RealFs.open(&path, OpenOptions::create()).unwrap();
        let two = RealFs.open(&path, OpenOptions::create()).unwrap();
        one.try_lock(kind).unwrap();
        assert_eq!(
            two.try_lock(kind).unwrap_err().kind(),
            ErrorKind::WouldBlock
        );
        one.unlock(kind).unwrap();
        two.try_lock(kind).unwrap();
        // Closing the file also releases the lock.
        drop(two);
        one.try_lock(kind).unwrap();
    }
}

#[test]
fn shared_locks_coexist_and_block_exclusive_lock() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("f");
    let [one, two, three] =
        std::array::from_fn(|_| RealFs.open(&path, OpenOptions::create()).unwrap());
    one.try_lock(LockKind::FlockShared).unwrap();
    two.try_lock(LockKind::FlockShared).unwrap();
    let error = three.try_lock(LockKind::FlockExclusive).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::WouldBlock);
}

#[test]
fn allocate_zero_fills_and_keeps_existing_data() {
    let dir = tempfile::tempdir().unwrap();
    let file = RealFs
        .open(&dir.path().join("f"), OpenOptions::create())
        .unwrap();
    file.write_all_at(b"abc", 0).unwrap();
    file.allocate(10_000).unwrap();
    assert_eq!(file.len().unwrap(), 10_000);
    let mut buf = vec![1; 10_000];
    file.read_exact_at(&mut buf, 0).unwrap();
    assert!(buf.starts_with(b"abc") && buf[3..].iter().all(|b| *b == 0));
    file.allocate(5_000).unwrap();
    assert_eq!(file.len().unwrap(), 10_000);
    let error = file.read_exact_at(&mut buf, 1).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::UnexpectedEof);
}

#[test]
fn a_mapping_may_be_longer_than_the_file_and_shows_later_writes() {
    let dir = tempfile::tempdir().unwrap();
    let file = RealFs
        .open(&dir.path().join("f"), OpenOptions::create())
        .unwrap();
    file.set_len(4096).unwrap();
    let map = file.map(1 << 20).unwrap();
    assert_eq!((map.len(), map.is_empty()), (1 << 20, false));
    file.write_all_at(b"later", 100).unwrap();
    // SAFETY: the range lies in the file's first page, and nothing writes to it anymore.
    let seen = unsafe { std::slice::from_raw_parts(map.as_ptr().add(100), 5) };
    assert_eq!(seen, b"later");
    map.lock(4096).unwrap();
}

/// Its large folios would make the neighbours of an unreadable sector unreadable too.
#[test]
fn the_kernel_reads_nothing_ahead_once_a_scan_has_ended() {
    const READ_BYTES: usize = 1 << 20;
    let bytes_from_disk = || {
        let io = std::fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
        let bytes = io.lines().find_map(|it| it.strip_prefix("read_bytes: "));
        bytes.map_or(0, |bytes| bytes.parse::<usize>().unwrap())
    };
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let path = dir.path().join("f");
    let file = RealFs.open(&path, OpenOptions::create()).unwrap();
    file.write_all_at(&vec![1; 8 * READ_BYTES], 0).unwrap();
    file.sync_all().unwrap();
    let excess = |has_scanned: bool| {
        let evicted = std::fs::File::open(&path).unwrap();
        rustix::fs::fadvise(evicted, 0, None, rustix::fs::Advice::DontNeed).unwrap();
        let map = file.map(8 * READ_BYTES as u64).unwrap();
        drop(has_scanned.then(|| map.kernel_read_ahead()));
        let before = bytes_from_disk();
        for offset in (0..READ_BYTES).step_by(4096) {
            // SAFETY: the byte lies in the file, and nothing writes to it anymore.
            assert_eq!(unsafe { map.as_ptr().add(offset).read_volatile() }, 1);
            map.load((4 * READ_BYTES + offset) as u64, 1).unwrap();
        }
        (bytes_from_disk() - before).saturating_sub(2 * READ_BYTES)
    };
    for has_scanned in [false, true] {
        // The first attempt can also count the test's code.
        let least = (0..3).map(|_| excess(has_scanned)).min();
        assert!(least < Some(64 << 10), "{least:?}");
    }
}

#[test]
fn directories_are_created_listed_and_removed_recursively() {
    let dir = tempfile::tempdir().unwrap();
    let deep = dir.path().join("a/b");
    RealFs.create_dir_all(&deep, 0o700).unwrap();
    RealFs.create_dir_all(&deep, 0o700).unwrap();
    let mode = std::fs::metadata(&deep).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
    for name in ["2", "10", "1"] {
        RealFs
            .open(&deep.join(name), OpenOptions::create())
            .unwrap();
    }
    let names: Vec<String> = RealFs
        .read_dir(&deep)
        .unwrap()
        .into_iter()
        .map(|entry| entry.name)
        .collect();
    assert_eq!(names, ["1", "10", "2"]);
    RealFs.rename(&deep.join("1"), &deep.join("3")).unwrap();
    RealFs.sync_dir(&deep).unwrap();
    assert!(RealFs.exists(&deep.join("3")) && !RealFs.exists(&deep.join("1")));
    RealFs.remove_file(&deep.join("3")).unwrap();
    RealFs.remove_dir_all(&dir.path().join("a")).unwrap();
    RealFs.remove_dir_all(&dir.path().join("a")).unwrap();
    assert!(!RealFs.exists(&deep));
}

#[test]
fn new_file_has_mode_0600_and_create_new_rejects_existing_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("f");
    let new = OpenOptions {
        write: true,
        create_new: true,
        ..OpenOptions::default()
    };
    RealFs.open(&path, new).unwrap();
    assert_eq!(
        std::fs::metadata(&path).unwrap().permissions().mode() & 0o777,
        0o600
    );
    assert_eq!(
        RealFs.open(&path, new).unwrap_err().kind(),
        ErrorKind::AlreadyExists
    );
    let missing = RealFs
        .open(&dir.path().join("g"), OpenOptions::write())
        .unwrap_err();
    assert_eq!(missing.kind(), ErrorKind::NotFound);
}

/// Reclaim ignores accesses through the mapping, but counts a read.
#[test]
fn a_request_for_a_cached_page_can_count_as_an_access() {
    const PAGE_COUNT: u64 = 16;
    const MAX_PAGE_BYTES: u64 = 64 << 10;
    let read_calls = || {
        let io = std::fs::read_to_string("/proc/thread-self/io").ok()?;
        let calls = io.lines().find_map(|it| it.strip_prefix("syscr: "))?;
        calls.parse::<u64>().ok()
    };
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let path = dir.path().join("f");
    std::fs::write(&path, vec![1; 1 << 20]).unwrap();
    let buffer = &mut [0];
    let supports_probes = rustix::io::preadv2(
        std::fs::File::open(&path).unwrap(),
        &mut [std::io::IoSliceMut::new(buffer)],
        0,
        rustix::io::ReadWriteFlags::NOWAIT,
    );
    let file = RealFs.open(&path, OpenOptions::create()).unwrap();
    let map = file.map(1 << 20).unwrap();
    map.report_accesses();
    let (Ok(1), Some(before)) = (supports_probes, read_calls()) else {
        return;
    };
    for page in 0..PAGE_COUNT {
        disk::if_cached(|| map.request(page * MAX_PAGE_BYTES, 1));
    }
    assert!(read_calls().unwrap() - before >= PAGE_COUNT);
}
