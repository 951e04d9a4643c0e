//! Corrupt and arbitrary input must never make a reader panic or allocate the length that a frame
//! claims.

use std::path::Path;
use std::sync::OnceLock;

use disk::{Fs, OpenOptions, RealFs};
use proptest::prelude::*;
use wal::{Error, Preallocation, Wal, WalSnapshot};

use crate::common::{self, Driver, METADATA, WalOp, open, real, small_segments};

type Files = Vec<(String, Vec<u8>)>;

/// Returns the files of a valid WAL with several segments.
fn valid_files() -> &'static Files {
    static FILES: OnceLock<Files> = OnceLock::new();
    FILES.get_or_init(|| {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("wal");
        let wal = Wal::create(
            real(),
            &dir,
            METADATA,
            small_segments(Preallocation::OnDemand),
        )
        .unwrap();
        let mut driver = Driver::new(wal);
        for i in 0..9u64 {
            let lens = vec![700, 2500, 30];
            driver
                .op(&WalOp::Save {
                    back: 1,
                    lens,
                    new_term: i % 3 == 0,
                })
                .unwrap();
            driver.op(&WalOp::Snapshot).unwrap();
        }
        driver.wal.close().unwrap();
        let names = common::segment_names(&dir);
        assert!(names.len() >= 2);
        names
            .into_iter()
            .map(|n| (n.clone(), std::fs::read(dir.join(n)).unwrap()))
            .collect()
    })
}

fn write(dir: &Path, files: &Files) {
    for (name, content) in files {
        let file = RealFs.open(&dir.join(name), OpenOptions::create()).unwrap();
        file.write_all_at(content, 0).unwrap();
    }
}

fn read_everything(dir: &Path) {
    let fs = RealFs;
    let _ = wal::valid_snapshots(&fs, dir);
    for index in [0, 3, 1 << 40] {
        let start = WalSnapshot {
            index,
            ..WalSnapshot::default()
        };
        let _ = wal::read_only(&fs, dir, &start);
        let _ = wal::verify(&fs, dir, &start);
    }
    if let Ok((mut wal, _)) = open(dir) {
        let next = common::entry(99, wal.last_index().saturating_add(1), 10);
        let _ = wal.save(None, &[next]);
        let _ = wal.close();
    }
}

fn config(cases: u32) -> ProptestConfig {
    ProptestConfig {
        cases,
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

proptest! {
    #![proptest_config(config(150))]

    #[test]
    fn bit_flips_never_panic(flips in prop::collection::vec((any::<prop::sample::Index>(), any::<prop::sample::Index>()), 1..4)) {
        let mut files = valid_files().clone();
        for (file, bit) in flips {
            let content = &mut file.get_mut(&mut files).1;
            // Most of the last segment is empty, so target the used part.
            let bit = bit.index(content.len().min(12_000) * 8);
            content[bit / 8] ^= 1 << (bit % 8);
        }
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), &files);
        read_everything(dir.path());
    }

    #[test]
    fn truncated_files_never_panic(file: prop::sample::Index, at: prop::sample::Index) {
        let mut files = valid_files().clone();
        let content = &mut file.get_mut(&mut files).1;
        let at = at.index(content.len());
        content.truncate(at);
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), &files);
        read_everything(dir.path());
    }

    #[test]
    fn arbitrary_bytes_never_panic(content: Vec<u8>, words in prop::collection::vec(any::<u64>(), 0..8)) {
        let mut bytes: Vec<u8> = words.iter().flat_map(|w| w.to_le_bytes()).collect();
        bytes.extend(content);
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), &vec![("0-0.wal".to_owned(), bytes)]);
        read_everything(dir.path());
    }

    /// A WAL truncated anywhere in its last segment opens with the entries before that point.
    #[test]
    fn truncated_last_segment_is_repaired(at: prop::sample::Index) {
        let mut files = valid_files().clone();
        let content = &mut files.last_mut().unwrap().1;
        let at = at.index(content.len());
        content.truncate(at);
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), &files);
        let (wal, recovered) = open(dir.path()).unwrap();
        drop(wal);
        let whole = tempfile::tempdir().unwrap();
        write(whole.path(), valid_files());
        let (_, all) = open(whole.path()).unwrap();
        let same = recovered.entries.iter().zip(&all.entries).take_while(|(a, b)| a == b).count();
        // Only entries that were overwritten later may differ.
        prop_assert!(recovered.entries.len() <= same + 2);
    }
}

#[test]
fn huge_length_is_not_allocated() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("0-0.wal");
    let file = RealFs.open(&path, OpenOptions::create()).unwrap();
    file.write_all_at(&(1u64 << 55).to_le_bytes(), 0).unwrap();
    let err = Wal::open(
        real(),
        dir.path(),
        &WalSnapshot::default(),
        small_segments(Preallocation::OnDemand),
    );
    assert!(
        err.is_ok(),
        "the length should be treated as a torn write: {err:?}"
    );

    // A sparse file can be large enough for any claimed length.
    let file = RealFs.open(&path, OpenOptions::create()).unwrap();
    file.set_len(1 << 40).unwrap();
    file.write_all_at(&(1u64 << 39).to_le_bytes(), 0).unwrap();
    let err = wal::verify(&RealFs, dir.path(), &WalSnapshot::default()).unwrap_err();
    assert!(matches!(err, Error::Malformed { .. }), "{err}");
}

#[test]
fn repair_changes_neither_a_log_in_use_nor_one_with_a_wrong_checksum() {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), valid_files());
    let in_use = open(dir.path()).unwrap();
    assert!(matches!(
        wal::repair(&RealFs, dir.path()),
        Err(Error::Locked)
    ));
    drop(in_use);

    let mut files = valid_files().clone();
    files.last_mut().unwrap().1[1000] ^= 2;
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), &files);
    assert!(wal::repair(&RealFs, dir.path()).is_err());
    for (name, content) in files {
        assert!(std::fs::read(dir.path().join(name)).unwrap() == content);
    }
}
