//! Crash tests. After a crash at any point, the WAL must recover everything that was synced,
//! possibly with some later appends, and must accept new writes.

use std::sync::Arc;

use disk::testing::RecordingFs;
use disk::{Fs, OpenOptions, RealFs};
use wal::{Options, Preallocation, Wal, WalSnapshot};

use crate::common::{self, Driver, METADATA, Model, WalOp, open, small_segments};

/// Seeds of the crash images at each point: all unsynced data lost, all kept, and two random tears.
const SEEDS: [u64; 4] = [0, 1, 2, 3];

/// Number of durable records after some number of file operations.
struct Acknowledged {
    ops: usize,
    durable: usize,
}

fn script() -> Vec<WalOp> {
    let mut calls = Vec::new();
    for round in 0..9u64 {
        let new_term = round % 3 == 0;
        calls.push(WalOp::Save {
            back: round % 4,
            lens: vec![40, 700, 10],
            new_term,
        });
        calls.push(WalOp::Commit);
        calls.push(WalOp::Append {
            back: 0,
            lens: vec![300; 4],
            new_term: false,
        });
        calls.push(WalOp::Append {
            back: 2,
            lens: vec![90, 2000],
            new_term: round % 2 == 0,
        });
        calls.push(WalOp::Sync);
        match round {
            2 | 6 => calls.push(WalOp::Snapshot),
            4 => calls.push(WalOp::Save {
                back: 0,
                lens: vec![150_000],
                new_term: false,
            }),
            _ => {}
        }
        calls.push(WalOp::Append {
            back: 1,
            lens: vec![5; 3],
            new_term: true,
        });
        calls.push(WalOp::Commit);
    }
    calls
}

/// Checks one crash image against the records that were appended.
fn check(image: &std::path::Path, steps: &[common::Step], durable: usize, context: &str) {
    let dir = image.join("wal");
    let (wal, recovered) = open(&dir).unwrap_or_else(|e| panic!("{context}: {e}"));
    assert_eq!(recovered.metadata, METADATA, "{context}");
    let mut model = Model::default();
    steps[..durable].iter().for_each(|step| model.apply(step));
    let mut found = model.matches(&recovered);
    for step in &steps[durable..] {
        if found {
            break;
        }
        model.apply(step);
        found = model.matches(&recovered);
    }
    assert!(
        found,
        "{context}: not a prefix that includes all synced records"
    );

    let valid = wal::valid_snapshots(&RealFs, &dir).unwrap();
    let commit = recovered.hard_state.commit;
    let mut synced = Model::default();
    steps[..durable].iter().for_each(|step| synced.apply(step));
    for snapshot in synced.snapshots.iter().filter(|s| s.index <= commit) {
        assert!(valid.contains(snapshot), "{context}: lost {snapshot:?}");
    }

    let mut driver = Driver::resume(wal, &recovered);
    driver
        .op(&WalOp::Save {
            back: 0,
            lens: vec![1000; 3],
            new_term: true,
        })
        .unwrap();
    driver.wal.close().unwrap();
    let (_, again) = open(&dir).unwrap_or_else(|e| panic!("{context}, second start: {e}"));
    assert!(driver.steps.len() > again.entries.len());
    let mut whole = Model::default();
    driver.steps.iter().for_each(|step| whole.apply(step));
    assert!(whole.matches(&again), "{context}, second start");
}

fn check_crash_images(options: Options, script: Vec<WalOp>, every: usize) {
    let root = tempfile::tempdir().unwrap();
    let fs = RecordingFs::new(root.path()).unwrap();
    let dir = root.path().join("wal");
    let wal = Wal::create(Arc::new(fs.clone()), &dir, METADATA, options).unwrap();
    let created = fs.op_count();
    let mut driver = Driver::new(wal);
    let mut acknowledged = vec![Acknowledged {
        ops: created,
        durable: 0,
    }];
    for call in script {
        driver.op(&call).unwrap();
        acknowledged.push(Acknowledged {
            ops: fs.op_count(),
            durable: driver.durable,
        });
    }
    let Driver { wal, steps, .. } = driver;
    wal.close().unwrap();

    for ops in (0..=fs.op_count()).step_by(every) {
        for seed in SEEDS {
            // Vary the seed with the crash point, or all images would be torn in the same way.
            let seed = if seed < 2 {
                seed
            } else {
                seed + 100 * ops as u64
            };
            let image = tempfile::tempdir().unwrap();
            fs.crash_image(ops, seed, image.path()).unwrap();
            if ops < created {
                // The WAL is either absent or complete.
                if wal::exists(&RealFs, &image.path().join("wal")) {
                    check(
                        image.path(),
                        &steps[..0],
                        0,
                        &format!("creation, ops {ops} seed {seed}"),
                    );
                }
                continue;
            }
            let durable = acknowledged
                .iter()
                .rfind(|a| a.ops <= ops)
                .map_or(0, |a| a.durable);
            check(
                image.path(),
                &steps,
                durable,
                &format!("ops {ops} seed {seed}"),
            );
        }
    }
}

#[test]
fn crash_preserves_synced_records() {
    check_crash_images(small_segments(Preallocation::OnDemand), script(), 1);
}

#[test]
fn crash_preserves_synced_records_with_background_preallocation() {
    check_crash_images(small_segments(Preallocation::Background), script(), 2);
}

/// Each of the two segments gets enough small syncs to be filled with zeros up to its end.
#[test]
fn crash_preserves_synced_records_beside_a_zero_fill() {
    let options = Options {
        segment_size: 30_000,
        ..Options::for_tools()
    };
    let save = |_| WalOp::Save {
        back: 0,
        lens: vec![1100],
        new_term: false,
    };
    check_crash_images(options, (0..48).map(save).collect(), 1);
}

/// The second crash happens during or right after the repair of the first.
#[test]
fn a_crash_during_repair_loses_nothing() {
    let root = tempfile::tempdir().unwrap();
    let fs = RecordingFs::new(root.path()).unwrap();
    let dir = root.path().join("wal");
    let options = small_segments(Preallocation::OnDemand);
    let wal = Wal::create(Arc::new(fs.clone()), &dir, METADATA, options.clone()).unwrap();
    let mut driver = Driver::new(wal);
    driver
        .op(&WalOp::Save {
            back: 0,
            lens: vec![100; 5],
            new_term: false,
        })
        .unwrap();
    driver
        .op(&WalOp::Append {
            back: 0,
            lens: vec![3000; 2],
            new_term: false,
        })
        .unwrap();
    let before = fs.op_count();
    driver.op(&WalOp::Sync).unwrap();
    let steps = driver.steps.clone();
    drop(driver);
    let durable = 6; // Five entries and a hard state.
    for first_seed in 2..20 {
        let first = tempfile::tempdir().unwrap();
        // Crash after the write and before its sync.
        fs.crash_image(before + 1, first_seed, first.path())
            .unwrap();
        let again = RecordingFs::new(first.path()).unwrap();
        let (wal, recovered) = Wal::open(
            Arc::new(again.clone()),
            &first.path().join("wal"),
            &WalSnapshot::default(),
            options.clone(),
        )
        .unwrap();
        let mut driver = Driver::resume(wal, &recovered);
        driver
            .op(&WalOp::Append {
                back: 0,
                lens: vec![2500],
                new_term: false,
            })
            .unwrap();
        driver.op(&WalOp::Sync).unwrap();
        let kept = recovered.entries.len();
        let mut all = steps[..durable].to_vec();
        all.extend(steps[durable..].iter().take(kept - 5).cloned());
        let later = driver.steps[kept + 1..].to_vec();
        drop(driver);
        for ops in 0..again.op_count() {
            for seed in 0..16 {
                let second = tempfile::tempdir().unwrap();
                again
                    .crash_image(
                        ops,
                        if seed < 2 {
                            seed
                        } else {
                            seed * 1000 + first_seed
                        },
                        second.path(),
                    )
                    .unwrap();
                let (_, found) = open(&second.path().join("wal")).unwrap();
                // Entries that survived the first crash unsynced may be lost, but synced ones must
                // remain.
                assert!(found.entries.len() >= 5, "{first_seed} {ops} {seed}");
                let expected: Vec<_> = all
                    .iter()
                    .chain(&later)
                    .filter_map(|s| {
                        if let common::Step::Entry(e) = s {
                            Some(e.clone())
                        } else {
                            None
                        }
                    })
                    .collect();
                assert_eq!(found.entries, expected[..found.entries.len()]);
            }
        }
    }
}

/// Remnants of a torn write must not mix with the next record in a second crash. A partial record
/// followed by stale bytes looks corrupt, not torn.
#[test]
fn stale_tail_never_mixes_with_later_record() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("wal");
    let options = small_segments(Preallocation::OnDemand);
    let wal = Wal::create(common::real(), &dir, METADATA, options.clone()).unwrap();
    let mut driver = Driver::new(wal);
    driver
        .op(&WalOp::Save {
            back: 0,
            lens: vec![100; 3],
            new_term: false,
        })
        .unwrap();
    let model = driver.model();
    driver.wal.close().unwrap();
    let path = dir.join(&common::segment_names(&dir)[0]);
    let file = RealFs.open(&path, OpenOptions::write()).unwrap();
    file.write_all_at(&[0x55; 4096], 1024).unwrap();

    let fs = RecordingFs::new(root.path()).unwrap();
    let start = WalSnapshot::default();
    let (wal, recovered) = Wal::open(Arc::new(fs.clone()), &dir, &start, options).unwrap();
    assert!(model.matches(&recovered));
    let mut driver = Driver::resume(wal, &recovered);
    driver
        .op(&WalOp::Append {
            back: 0,
            lens: vec![2500],
            new_term: false,
        })
        .unwrap();
    let before = fs.op_count();
    driver.op(&WalOp::Sync).unwrap();
    for ops in 0..=before + 1 {
        for seed in 0..64 {
            let image = tempfile::tempdir().unwrap();
            fs.crash_image(ops, seed, image.path()).unwrap();
            let (_, found) = open(&image.path().join("wal"))
                .unwrap_or_else(|e| panic!("ops {ops} seed {seed}: {e}"));
            assert_eq!(found.entries[..3], model.entries);
        }
    }
}

/// The first process is killed, or its last sync fails. The next process finds its records in the
/// page cache and builds on them, so a later power loss must not lose them.
#[test]
fn replayed_records_survive_power_loss() {
    for failed_sync in [false, true] {
        for skip in 0..12 {
            let root = tempfile::tempdir().unwrap();
            let fs = RecordingFs::new(root.path()).unwrap();
            let dir = root.path().join("wal");
            let options = small_segments(Preallocation::Background);
            let wal = Wal::create(Arc::new(fs.clone()), &dir, METADATA, options.clone()).unwrap();
            let mut driver = Driver::new(wal);
            if failed_sync {
                fs.fail(disk::testing::Fault {
                    kind: disk::testing::OpKind::Sync,
                    skip,
                    errno: 5,
                    forever: true,
                });
            } else {
                fs.kill_at(fs.op_count() + skip as usize);
            }
            for call in script() {
                if driver.op(&call).is_err() {
                    break;
                }
            }
            drop(driver);
            fs.clear_faults();
            fs.restart();

            let start = WalSnapshot::default();
            let (wal, found) = Wal::open(Arc::new(fs.clone()), &dir, &start, options).unwrap();
            let opened = fs.op_count();
            let mut driver = Driver::resume(wal, &found);
            let more = WalOp::Save {
                back: 0,
                lens: vec![100; 2],
                new_term: false,
            };
            driver.op(&more).unwrap();
            for n in opened..=fs.op_count() {
                for seed in SEEDS {
                    let image = tempfile::tempdir().unwrap();
                    fs.crash_image(n, seed, image.path()).unwrap();
                    let (_, left) = open(&image.path().join("wal")).unwrap();
                    assert!(
                        left.entries.starts_with(&found.entries),
                        "failed sync {failed_sync}, end {skip}, operation {n}, seed {seed}"
                    );
                }
            }
        }
    }
}
