//! Fault injection. Each file operation fails in turn: the WAL must stop, and a restart must
//! recover all acknowledged records.

use std::sync::Arc;

use disk::RealFs;
use disk::testing::{Fault, OpKind, RecordingFs};
use wal::{Error, Preallocation, Wal, WalSnapshot};

use crate::common::{self, Driver, METADATA, Model, WalOp, open, small_segments};

const EIO: i32 = 5;
const ENOSPC: i32 = 28;

fn script() -> Vec<WalOp> {
    let mut calls = Vec::new();
    for round in 0..6u64 {
        calls.push(WalOp::Save {
            back: 1,
            lens: vec![600; 4],
            new_term: round % 2 == 0,
        });
        calls.push(WalOp::Append {
            back: 0,
            lens: vec![2000; 2],
            new_term: false,
        });
        calls.push(WalOp::Commit);
        calls.push(if round == 3 {
            WalOp::Snapshot
        } else {
            WalOp::Sync
        });
    }
    calls
}

/// Returns whether `found` equals the replay of the first k records, for some k of at least
/// `durable`.
fn is_prefix(driver: &Driver, found: &wal::Recovered) -> bool {
    let mut model = Model::default();
    let (durable, rest) = driver.steps.split_at(driver.durable);
    for step in durable {
        model.apply(step);
    }
    model.matches(found)
        || rest.iter().any(|step| {
            model.apply(step);
            model.matches(found)
        })
}

/// Runs the script with one injected fault. Returns false if the fault was never triggered.
fn run(fault: Fault) -> bool {
    let context = format!("{fault:?}");
    let root = tempfile::tempdir().unwrap();
    let fs = RecordingFs::new(root.path()).unwrap();
    let dir = root.path().join("wal");
    let wal = Wal::create(
        Arc::new(fs.clone()),
        &dir,
        METADATA,
        small_segments(Preallocation::OnDemand),
    )
    .unwrap();
    let mut driver = Driver::new(wal);
    fs.fail(fault);
    let failed = script().iter().find_map(|call| driver.op(call).err());
    fs.clear_faults();
    let Some(error) = failed else { return false };
    assert!(matches!(error, Error::Io { .. }), "{context}: {error}");
    assert_eq!(error.is_storage_full(), fault.errno == ENOSPC, "{context}");

    // The WAL stays poisoned although the disk works again.
    let entry = common::entry(9, driver.wal.last_index() + 1, 10);
    assert!(
        matches!(driver.wal.append(None, &[entry]), Err(Error::Poisoned)),
        "{context}"
    );
    assert!(
        matches!(driver.wal.sync(), Err(Error::Poisoned)),
        "{context}"
    );
    let snapshot = common::snapshot(9, 9);
    assert!(
        matches!(driver.wal.save_snapshot(&snapshot), Err(Error::Poisoned)),
        "{context}"
    );
    assert!(
        matches!(driver.wal.cut_if_full(), Err(Error::Poisoned)),
        "{context}"
    );

    // A failed write leaves a partial record, which is truncated. A power loss may follow.
    for seed in 0..12 {
        let image = tempfile::tempdir().unwrap();
        fs.crash_image(fs.op_count(), seed, image.path()).unwrap();
        let (_, found) = open(&image.path().join("wal"))
            .unwrap_or_else(|e| panic!("{context} seed {seed}: {e}"));
        assert!(is_prefix(&driver, &found), "{context} seed {seed}");
    }
    let Driver {
        wal,
        steps,
        durable,
        ..
    } = driver;
    assert!(wal.close().is_err(), "{context}");
    let (wal, found) = open(&dir).unwrap_or_else(|e| panic!("{context}: {e}"));
    let mut after = Driver::new(wal);
    after.steps = steps;
    after.durable = durable;
    assert!(is_prefix(&after, &found), "{context}");
    true
}

#[test]
fn any_fault_poisons_wal_and_keeps_acknowledged_records() {
    for kind in [
        OpKind::Write,
        OpKind::Sync,
        OpKind::SetLen,
        OpKind::Rename,
        OpKind::SyncDir,
        OpKind::Open,
        OpKind::Create,
        OpKind::Lock,
    ] {
        for (errno, forever) in [(EIO, false), (ENOSPC, true)] {
            let mut hits = 0;
            while run(Fault {
                kind,
                skip: hits,
                errno,
                forever,
            }) {
                hits += 1;
            }
            // Segments are opened with `Create`, so `Open` never occurs.
            assert!(hits > 0 || kind == OpKind::Open, "{kind:?} never happens");
        }
    }
}

#[test]
fn failed_create_can_be_retried() {
    for kind in [
        OpKind::Write,
        OpKind::Sync,
        OpKind::Rename,
        OpKind::SyncDir,
        OpKind::Create,
        OpKind::Lock,
    ] {
        for skip in 0.. {
            let root = tempfile::tempdir().unwrap();
            let fs = RecordingFs::new(root.path()).unwrap();
            let dir = root.path().join("wal");
            let create = || {
                let options = small_segments(Preallocation::OnDemand);
                Wal::create(Arc::new(fs.clone()), &dir, METADATA, options)
            };
            fs.fail(Fault {
                kind,
                skip,
                errno: EIO,
                forever: false,
            });
            let first = create();
            fs.clear_faults();
            if first.is_ok() {
                break;
            }
            create()
                .unwrap_or_else(|e| panic!("{kind:?} {skip}: {e}"))
                .close()
                .unwrap();
            wal::verify(&RealFs, &dir, &WalSnapshot::default()).unwrap();
        }
    }
}

#[test]
fn new_wal_never_appears_without_its_first_entries() {
    for dir_exists in [false, true] {
        let root = tempfile::tempdir().unwrap();
        let fs = RecordingFs::new(root.path()).unwrap();
        let dir = root.path().join("wal");
        if dir_exists {
            disk::create_dir_durably(&fs, &dir, 0o700).unwrap();
        }
        let entries = [1, 2, 3].map(|index| common::entry(1, index, 600));
        let state = api::raftpb::HardState {
            term: 1,
            vote: 0,
            commit: 3,
        };
        let options = small_segments(Preallocation::OnDemand);
        let log = (state, &entries[..]);
        let wal = Wal::create_with(Arc::new(fs.clone()), &dir, METADATA, options, log).unwrap();
        assert_eq!(wal.last_index(), 3);
        for (cut, seed) in (0..=fs.op_count()).flat_map(|cut| (0..8).map(move |seed| (cut, seed))) {
            let image = tempfile::tempdir().unwrap();
            fs.crash_image(cut, seed, image.path()).unwrap();
            let dir = image.path().join("wal");
            let segment = dir.join("0000000000000000-0000000000000000.wal");
            if segment.exists() || cut == fs.op_count() {
                let (_, found) = open(&dir).unwrap();
                assert_eq!((found.hard_state, &found.entries[..]), log, "cut {cut}");
            }
        }
    }
}

#[test]
fn failed_open_can_be_retried() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("wal");
    let wal = Wal::create(
        common::real(),
        &dir,
        METADATA,
        small_segments(Preallocation::OnDemand),
    )
    .unwrap();
    let mut driver = Driver::new(wal);
    driver
        .op(&WalOp::Save {
            back: 0,
            lens: vec![900; 30],
            new_term: false,
        })
        .unwrap();
    driver
        .op(&WalOp::Save {
            back: 0,
            lens: vec![900; 3],
            new_term: false,
        })
        .unwrap();
    let model = driver.model();
    driver.wal.close().unwrap();
    let fs = RecordingFs::new(root.path()).unwrap();
    for kind in [
        OpKind::Open,
        OpKind::Read,
        OpKind::SetLen,
        OpKind::Allocate,
        OpKind::Sync,
        OpKind::Lock,
    ] {
        for skip in 0.. {
            let open = || {
                let options = small_segments(Preallocation::OnDemand);
                Wal::open(Arc::new(fs.clone()), &dir, &WalSnapshot::default(), options)
            };
            fs.fail(Fault {
                kind,
                skip,
                errno: EIO,
                forever: false,
            });
            let first = open();
            fs.clear_faults();
            let (wal, recovered) = match first {
                Ok(opened) => opened,
                Err(_) => open().unwrap_or_else(|e| panic!("{kind:?} {skip}: {e}")),
            };
            assert!(model.matches(&recovered), "{kind:?} {skip}");
            wal.close().unwrap();
            if skip > 40 {
                break;
            }
        }
    }
}

/// If the disk with `--wal-dir` fails briefly, the WAL on it must not be overwritten.
#[test]
fn unreadable_directory_is_not_treated_as_empty() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("wal");
    let create = |fs| Wal::create(fs, &dir, METADATA, small_segments(Preallocation::OnDemand));
    create(common::real()).unwrap().close().unwrap();
    let fs = RecordingFs::new(root.path()).unwrap();
    for forever in [false, true] {
        fs.fail(Fault {
            kind: OpKind::ReadDir,
            skip: 0,
            errno: EIO,
            forever,
        });
        let error = create(Arc::new(fs.clone())).unwrap_err().to_string();
        assert!(error.contains("Input/output error"), "{error}");
        fs.clear_faults();
        wal::verify(&RealFs, &dir, &WalSnapshot::default()).unwrap();
    }
}

/// A disk that was full when a segment was created may have space again when the segment is needed.
#[test]
fn failed_preparation_is_retried_at_cut() {
    let root = tempfile::tempdir().unwrap();
    let fs = RecordingFs::new(root.path()).unwrap();
    let dir = root.path().join("wal");
    fs.fail(Fault {
        kind: OpKind::Lock,
        skip: 1,
        errno: ENOSPC,
        forever: false,
    });
    let options = small_segments(Preallocation::Background);
    let mut wal = Wal::create(Arc::new(fs), &dir, METADATA, options).unwrap();
    for index in 1..=40 {
        wal.save(None, &[common::entry(1, index, 2000)]).unwrap();
    }
    wal.close().unwrap();
    assert!(common::segment_names(&dir).len() > 2);
    assert_eq!(open(&dir).unwrap().1.entries.len(), 40);
}

#[test]
fn persistent_preparation_failure_is_reported_at_cut() {
    let root = tempfile::tempdir().unwrap();
    let fs = RecordingFs::new(root.path()).unwrap();
    let dir = root.path().join("wal");
    fs.fail(Fault {
        kind: OpKind::Lock,
        skip: 1,
        errno: ENOSPC,
        forever: true,
    });
    let options = small_segments(Preallocation::Background);
    let wal = Wal::create(Arc::new(fs), &dir, METADATA, options).unwrap();
    let mut driver = Driver::new(wal);
    let error = (0..100)
        .find_map(|_| {
            driver
                .op(&WalOp::Save {
                    back: 0,
                    lens: vec![900; 3],
                    new_term: false,
                })
                .err()
        })
        .unwrap();
    assert!(error.is_storage_full(), "{error}");
    assert!(matches!(driver.wal.sync(), Err(Error::Poisoned)));
    let acknowledged = driver.durable;
    drop(driver.wal);
    let (_, found) = open(&dir).unwrap();
    assert!(found.entries.len() * 4 / 3 >= acknowledged);
}
