//! Starts on a full volume, which take a snapshot at the database's position to free WAL segments.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::channel;

use api::raftpb::{Entry, HardState};
use bootstrap::{Boot, DataDir, StartError};
use config::Config;
use disk::RealFs;
use disk::testing::{Fault, OpKind, RecordingFs};
use tempfile::TempDir;

use super::{boot_with, config, config_with, copy, launch, observers, real_fs, start};

const EIO: i32 = 5;
const ENOSPC: i32 = 28;
const KEY_COUNT: usize = 12;

fn small_segments() -> wal::Options {
    wal::Options {
        segment_size: 4096,
        ..wal::Options::for_tools()
    }
}

fn key(number: usize) -> String {
    format!("{number:x>1000}")
}

fn segment_count(dir: &Path) -> usize {
    let files = std::fs::read_dir(DataDir::new(dir, None).wal).unwrap();
    let is_segment = |path: &Path| path.extension() == Some("wal".as_ref());
    files
        .filter(|file| is_segment(&file.as_ref().unwrap().path()))
        .count()
}

/// Returns a full disk with the present content of `dir`.
fn full_disk(dir: &Path) -> Arc<RecordingFs> {
    let disk = RecordingFs::new(dir).unwrap();
    disk.set_free_space(0);
    Arc::new(disk)
}

fn boot(disk: &Arc<RecordingFs>, change: fn(&mut Config)) -> Result<Boot, StartError> {
    let mut config = config_with(disk.root(), change);
    config.unsafe_no_fsync = false;
    let fs = Arc::clone(disk) as _;
    boot_with(&fs, &config, &observers(&channel().0), small_segments())
}

/// A directory whose database has applied several segments, without any snapshot.
struct Original {
    home: TempDir,
    applied: u64,
    /// Its commit index lags behind the database, as after a power failure.
    hard_state: HardState,
    /// An entry that may have been acknowledged, and that only the WAL has.
    unapplied: Entry,
}

impl Original {
    fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        let config = config(home.path());
        let (sender, events) = channel();
        let observers = observers(&sender);
        let open = || boot_with(&real_fs(), &config, &observers, small_segments()).unwrap();
        let member = launch(&config, open(), &sender, events);
        for number in 0..KEY_COUNT {
            member.put(&key(number));
        }
        member.stop();
        let mut boot = open();
        let applied = boot.backend.position().unwrap().index;
        let hard_state = HardState {
            commit: applied - 1,
            ..boot.start.hard_state
        };
        let unapplied = Entry {
            index: boot.start.last_index() + 1,
            term: hard_state.term,
            ..Entry::default()
        };
        let entries = std::slice::from_ref(&unapplied);
        boot.wal.save(Some(&hard_state), entries).unwrap();
        assert!(segment_count(home.path()) > 2);
        Self {
            home,
            applied,
            hard_state,
            unapplied,
        }
    }

    fn copy(&self) -> TempDir {
        let dir = tempfile::tempdir().unwrap();
        copy(self.home.path(), dir.path());
        dir
    }

    /// Checks that `dir` has a complete log as it is, and that the next start completes the snapshot.
    fn assert_recovers(&self, dir: &Path, context: &str) {
        let dirs = DataDir::new(dir, None);
        let snapshot = wal::newest_snapshot(&RealFs, &dirs.wal).expect(context);
        let log = wal::read_only(&RealFs, &dirs.wal, &snapshot.expect(context)).expect(context);
        assert_eq!(log.entries.last(), Some(&self.unapplied), "{context}");
        let vote = |state: &HardState| (state.term, state.vote);
        assert_eq!(vote(&log.hard_state), vote(&self.hard_state), "{context}");

        let start = boot(&full_disk(dir), |_| ()).expect(context).start;
        assert_eq!(start.hard_state.commit, self.applied, "{context}");
        assert_eq!(start.applied, self.applied, "{context}");
        assert_eq!(start.entries.last(), Some(&self.unapplied), "{context}");
        // The last entries may lie on both sides of a cut.
        assert!(segment_count(dir) <= 2, "{context}");
        let name = wal::snap::file_name(self.hard_state.term, self.applied);
        wal::snap::read(&RealFs, &dirs.snap.join(name)).expect(context);
    }
}

#[test]
fn power_failure_at_any_step_of_the_snapshot_loses_nothing() {
    let original = Original::new();
    for has_room_for_file in [true, false] {
        let dir = original.copy();
        let disk = full_disk(dir.path());
        // As on XFS, neither the three probes of the directories nor the file can be created.
        for _ in 0..if has_room_for_file { 0 } else { 4 } {
            disk.fail(Fault {
                kind: OpKind::Create,
                skip: 0,
                errno: ENOSPC,
                forever: false,
            });
        }
        drop(boot(&disk, |_| ()).unwrap());
        for ops in 0..=disk.op_count() {
            for seed in [0, 1, 2 + ops as u64] {
                let image = tempfile::tempdir().unwrap();
                disk.crash_image(ops, seed, image.path()).unwrap();
                let context = format!("room {has_room_for_file}, operation {ops}, seed {seed}");
                original.assert_recovers(image.path(), &context);
            }
        }
        assert!(segment_count(dir.path()) <= 2);
        let member = start(dir.path());
        assert!((0..KEY_COUNT).all(|number| member.has(&key(number))));
        member.stop();
    }
}

#[test]
fn io_error_at_any_step_of_the_snapshot_loses_nothing() {
    use OpKind::{Create, Remove, SetLen, Sync, SyncDir, Write};
    let original = Original::new();
    let dir = original.copy();
    let faultless = full_disk(dir.path());
    drop(boot(&faultless, |_| ()).unwrap());
    for kind in [Create, Remove, SetLen, Sync, SyncDir, Write] {
        let ops = (0..faultless.op_count()).filter(|op| faultless.op_kind(*op) == Some(kind));
        for (skip, _) in (0..).zip(ops) {
            let dir = original.copy();
            let image = tempfile::tempdir().unwrap();
            let disk = full_disk(dir.path());
            disk.fail(Fault {
                kind,
                skip,
                errno: EIO,
                forever: false,
            });
            drop(boot(&disk, |_| ()));
            // The next start must not rely on what the failed one has left in the page cache.
            let context = format!("{kind:?} {skip}");
            drop(boot(&disk, |_| ()).expect(&context));
            disk.crash_image(usize::MAX, 0, image.path()).unwrap();
            original.assert_recovers(image.path(), &context);
        }
    }
}

#[test]
fn start_keeps_the_log_if_it_forces_or_all_segments_must_be_kept() {
    let original = Original::new();
    let changes: [fn(&mut Config); 2] = [|it| it.force_new_cluster = true, |it| it.max_wals = 0];
    for change in changes {
        let dir = original.copy();
        drop(boot(&full_disk(dir.path()), change).unwrap());
        assert!(segment_count(dir.path()) >= segment_count(original.home.path()));
    }
}

#[test]
fn missing_snap_file_of_a_3_6_cluster_is_replaced_once_there_is_room() {
    let home = tempfile::tempdir().unwrap();
    let as_3_6: fn(&mut Config) = |config| config.act_as_release = "3.6".to_owned();
    let config = config_with(home.path(), as_3_6);
    let run = || {
        let (sender, events) = channel();
        let boot = super::boot(&real_fs(), &config, &observers(&sender)).unwrap();
        launch(&config, boot, &sender, events).stop();
    };
    let open = || super::boot(&real_fs(), &config, &observers(&channel().0)).unwrap();
    run();
    let mut first = open();
    assert_eq!(first.snapshot_at, None);
    let at = first.backend.position().unwrap();
    let record = wal::WalSnapshot {
        index: at.index,
        term: at.term,
        conf_state: Some(first.membership.conf_state()),
    };
    first.wal.save_snapshot(&record).unwrap();
    drop(first);
    // This start writes the file. After it, the database is beyond the snapshot.
    run();
    let name = wal::snap::file_name(at.term, at.index);
    std::fs::remove_file(DataDir::new(home.path(), None).snap.join(name)).unwrap();

    let without_room = boot(&full_disk(home.path()), as_3_6).unwrap().snapshot_at;
    assert_eq!(without_room, None);
    assert!(open().snapshot_at > Some(at.index));
}
