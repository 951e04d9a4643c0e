//! Power failure tests for `snapshot restore` and `check --repair`.
//!
//! After a failure during a restore, a starting member finds everything, finds nothing, or rejects
//! the directory; unless it finds everything, the restore can be repeated. After a failure during a
//! WAL replacement, either the old or the new WAL is in place.

#![allow(clippy::disallowed_methods)] // test files need not be durable

use std::io;
use std::path::Path;
use std::sync::Arc;

use api::RawKv;
use backend::{Bucket, Position};
use bootstrap::{Boot, Bootstrap, Observers, configured_initial_members};
use bytes::Bytes;
use config::{Config, Outcome};
use disk::testing::RecordingFs;
use disk::{Fs, RealFs};
use etcdutl::recover::{Options as RecoveryOptions, Recovery};
use etcdutl::{Interrupt, Restore, check};
use peer_transport::{BoxFuture, BoxIo, Dialer, PeerUrl};
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

/// Records of bucket `key`.
type Records = Vec<(Bytes, Bytes)>;

/// A dialer that always fails, since there are no peers.
struct NoPeers;

impl Dialer for NoPeers {
    fn dial<'a>(&'a self, _: &'a PeerUrl) -> BoxFuture<'a, io::Result<BoxIo>> {
        Box::pin(std::future::ready(Err(
            io::ErrorKind::ConnectionRefused.into()
        )))
    }
}

struct NoObserver;

impl backend::Observer for NoObserver {}

fn real() -> Arc<dyn Fs> {
    Arc::new(RealFs)
}

/// Creates a temporary directory, in memory if possible, where syncs are free.
fn temp_dir() -> TempDir {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() {
        tempfile::tempdir_in(memory).unwrap()
    } else {
        tempfile::tempdir().unwrap()
    }
}

/// Returns WAL options with small segments.
fn small_wal() -> wal::Options {
    wal::Options {
        segment_size: 16 << 10,
        ..wal::Options::for_tools()
    }
}

/// Writes a snapshot as `etcdctl snapshot save` does, and returns its records.
fn save_snapshot(path: &Path) -> Records {
    let home = temp_dir();
    let config = backend::Config::new(home.path().join("db"));
    let (backend, mut writer) = backend::open(real(), config).unwrap();
    for main in 2..12 {
        let key = mvcc::Revision::new(main, 0).plain_key();
        let pair = RawKv::encode(b"key", 2, main, main - 1, &[b'v'; 700], 0);
        writer.put(Bucket::Key, key, pair.encoded().clone());
        let index = main as u64;
        writer.end_entry(Position { index, term: 1 });
    }
    let mut file = Vec::new();
    backend.snapshot().unwrap().write_to(&mut file).unwrap();
    let digest = Sha256::digest(&file);
    file.extend_from_slice(&digest);
    std::fs::write(path, file).unwrap();
    backend.range(Bucket::Key, b"", None, 0).unwrap()
}

/// The layout of a restore's destination, with paths relative to the test's directory.
#[derive(Clone, Copy, Debug)]
struct Scenario {
    /// Directories that exist beforehand, like mount points.
    existing: &'static [&'static str],
    wal_dir: Option<&'static str>,
}

impl Scenario {
    fn restore(self, home: &Path) -> Restore {
        Restore {
            snapshot: home.join("snapshot"),
            data_dir: home.join("data"),
            wal_dir: self.wal_dir.map(|dir| home.join(dir)),
            name: "default".to_owned(),
            initial_cluster: "default=http://localhost:2380".to_owned(),
            initial_cluster_token: "etcd-cluster".to_owned(),
            initial_advertise_peer_urls: "http://localhost:2380".to_owned(),
            skip_hash_check: false,
            initial_memory_map_size: 0,
            bump_revision: 0,
        }
    }

    fn config(self, home: &Path) -> Config {
        let mut args = vec![
            "etcd".to_owned(),
            format!("--data-dir={}", home.join("data").display()),
        ];
        if let Some(dir) = self.wal_dir {
            args.push(format!("--wal-dir={}", home.join(dir).display()));
        }
        let input = config::Input {
            args: &args,
            variables: &[],
            read_file: &|path| std::fs::read(path),
            version: config::Version {
                release: api::RELEASE,
                commit: "",
                compiler: "",
            },
        };
        match config::parse(&input) {
            Outcome::Run(start) => start.config,
            Outcome::Exit(exit) => panic!("{exit:?}"),
        }
    }

    /// Whether a member would find a database or a WAL.
    fn has_any(self, home: &Path) -> bool {
        let wal_dir = home.join(self.wal_dir.unwrap_or("data/member/wal"));
        home.join("data/member/snap/db").exists() || wal::exists(&RealFs, &wal_dir)
    }

    fn boot(self, home: &Path) -> Result<Boot, String> {
        let config = self.config(home);
        let observers = Observers {
            backend: Arc::new(NoObserver),
            wal: Arc::new(wal::NoObserver),
        };
        let bootstrap = Bootstrap {
            fs: &real(),
            config: &config,
            log: small_wal(),
            dialer: &(Arc::new(NoPeers) as Arc<dyn Dialer>),
            observers: &observers,
            initial_members: &|| configured_initial_members(&config),
        };
        bootstrap.run().map_err(|error| error.to_string())
    }

    /// Bootstraps a member on the directory and returns its records.
    fn start(self, home: &Path) -> Result<Records, String> {
        let boot = self.boot(home)?;
        assert!(boot.initialized, "the member bootstrapped a new cluster");
        assert_eq!(boot.membership.members().count(), 1);
        let records = boot.backend.range(Bucket::Key, b"", None, 0);
        Ok(records.unwrap())
    }
}

/// Returns the state of the directory after a power failure at operation `ops`.
fn image_after(fs: &RecordingFs, ops: usize, seed: u64) -> TempDir {
    let image = temp_dir();
    fs.crash_image(ops, seed, image.path()).unwrap();
    image
}

/// Simulates a power failure at every operation of a restore. `is_atomic` means that one rename
/// publishes both the WAL and the database.
fn crash_during_restore(
    existing: &'static [&'static str],
    wal_dir: Option<&'static str>,
    is_atomic: bool,
) {
    let scenario = Scenario { existing, wal_dir };
    let root = temp_dir();
    let expected = save_snapshot(&root.path().join("snapshot"));
    for dir in scenario.existing {
        std::fs::create_dir_all(root.path().join(dir)).unwrap();
    }
    let recorder = RecordingFs::new(root.path()).unwrap();
    let fs: Arc<dyn Fs> = Arc::new(recorder.clone());
    let restore = scenario.restore(root.path());
    let interrupt = Interrupt::default();
    restore.run_on(&fs, small_wal(), &interrupt).unwrap();
    let mut complete = 0;
    let mut rejected = 0;
    for ops in 0..=recorder.op_count() {
        for seed in [0, 1, 2 + ops as u64] {
            let context = format!("{scenario:?}, operation {ops}, seed {seed}");
            let image = image_after(&recorder, ops, seed);
            if scenario.has_any(image.path()) {
                match scenario.start(image.path()) {
                    Ok(found) => {
                        assert_eq!(found, expected, "{context}");
                        complete += 1;
                        continue;
                    }
                    Err(_) => rejected += 1,
                }
            }
            assert!(
                ops < recorder.op_count(),
                "{context}: a completed restore must be durable"
            );
            // Use a fresh image, because the rejected start may have left files behind.
            let image = image_after(&recorder, ops, seed);
            let again = scenario.restore(image.path());
            let again = again.run_on(&real(), small_wal(), &interrupt);
            again.unwrap_or_else(|error| panic!("{context}: {error}"));
            assert_eq!(
                scenario.start(image.path()).as_ref(),
                Ok(&expected),
                "{context}"
            );
        }
    }
    println!(
        "{scenario:?}: {} operations, {complete} images complete, {rejected} rejected",
        recorder.op_count()
    );
    // Two renames cannot be atomic, so some images must be rejected.
    assert!(complete > 0 && (rejected == 0) == is_atomic);
}

#[test]
fn crashed_restore_is_complete_or_repeatable() {
    crash_during_restore(&[], None, true);
}

#[test]
fn restore_into_empty_directory_is_crash_safe() {
    crash_during_restore(&["data"], None, true);
}

#[test]
fn restore_with_separate_wal_dir_is_crash_safe() {
    crash_during_restore(&[], Some("log"), false);
}

#[test]
fn a_restore_accepts_volumes_with_lost_and_found() {
    crash_during_restore(&["data/lost+found", "log/lost+found"], Some("log"), false);
}

#[test]
fn a_restore_accepts_a_wal_dir_inside_the_data_dir() {
    crash_during_restore(&[], Some("data/wal"), true);
    crash_during_restore(&["data"], Some("data/wal"), false);
}

#[test]
fn a_restore_accepts_empty_member_directories() {
    crash_during_restore(&["data/member/snap", "data/member/wal"], None, false);
}

#[test]
fn a_restore_into_existing_directories_does_not_write_to_their_parent() {
    let root = temp_dir();
    let expected = save_snapshot(&root.path().join("snapshot"));
    let scenario = Scenario {
        existing: &["data", "log"],
        wal_dir: Some("log"),
    };
    for dir in scenario.existing {
        std::fs::create_dir(root.path().join(dir)).unwrap();
    }
    // Permissions would not stop root; any new entry changes the modification time.
    let parent = std::fs::File::open(root.path()).unwrap();
    parent.set_modified(std::time::UNIX_EPOCH).unwrap();
    let restore = scenario.restore(root.path());
    let run = || restore.run_on(&real(), small_wal(), &Interrupt::default());
    run().unwrap();
    let modified = parent.metadata().unwrap().modified().unwrap();
    assert_eq!(modified, std::time::UNIX_EPOCH);
    assert!(matches!(run(), Err(etcdutl::Error::DataDirInUse(_))));
    assert_eq!(scenario.start(root.path()), Ok(expected));
}

/// Advances a member's database beyond its WAL. Returns the resulting records.
fn advance_database_past_wal(db: &Path) -> Records {
    let (backend, mut writer) = backend::open(real(), backend::Config::new(db)).unwrap();
    let key = mvcc::Revision::new(100, 0).plain_key();
    let pair = RawKv::encode(b"late", 100, 100, 1, b"value", 0);
    writer.put(Bucket::Key, key, pair.encoded().clone());
    writer.end_entry(Position {
        index: 100,
        term: 3,
    });
    backend.flush().unwrap();
    let records = backend.range(Bucket::Key, b"", None, 0).unwrap();
    backend.close().unwrap();
    records
}

fn crash_during_wal_replacement(scenario: Scenario) {
    let root = temp_dir();
    save_snapshot(&root.path().join("snapshot"));
    let interrupt = Interrupt::default();
    let restore = scenario.restore(root.path());
    restore.run_on(&real(), small_wal(), &interrupt).unwrap();
    let expected = advance_database_past_wal(&root.path().join("data/member/snap/db"));
    let repair = |fs: &Arc<dyn Fs>, home: &Path| {
        // With the trailing slash that shell completion adds.
        let log = scenario.wal_dir.map(|_| home.join("log/"));
        let data = home.join("data");
        let log = log.as_deref();
        let check = || check::check(&data, log, None, &interrupt).unwrap();
        (check().repair(fs, &small_wal()).unwrap(), check())
    };
    let recorder = RecordingFs::new(root.path()).unwrap();
    let fs: Arc<dyn Fs> = Arc::new(recorder.clone());
    let (done, report) = repair(&fs, root.path());
    assert_eq!((done.len(), report.problems), (1, Vec::new()));
    let mut old = 0;
    let mut new = 0;
    for ops in 0..=recorder.op_count() {
        for seed in [0, 1, 2 + ops as u64] {
            let context = format!("{scenario:?}, operation {ops}, seed {seed}");
            let image = temp_dir();
            recorder.crash_image(ops, seed, image.path()).unwrap();
            // A repair cannot fix a missing WAL, so this proves that one of the two is in place.
            let (done, report) = repair(&real(), image.path());
            assert_eq!(report.problems, Vec::new(), "{context}");
            assert!(done.is_empty() || ops < recorder.op_count(), "{context}");
            let count = if done.is_empty() { &mut new } else { &mut old };
            *count += 1;
            assert_eq!(
                scenario.start(image.path()).as_ref(),
                Ok(&expected),
                "{context}"
            );
        }
    }
    println!("{scenario:?}: {old} times the old log, {new} times the new one");
    assert!(old > 0 && new > 0);
}

#[test]
fn wal_replacement_is_atomic() {
    for wal_dir in [None, Some("log")] {
        crash_during_wal_replacement(Scenario {
            existing: &[],
            wal_dir,
        });
    }
}

#[test]
fn a_recovered_member_starts_alone_and_without_entries() {
    let root = temp_dir();
    let interrupt = Interrupt::default();
    save_snapshot(&root.path().join("snapshot"));
    let scenario = Scenario {
        existing: &[],
        wal_dir: None,
    };
    let mut restore = scenario.restore(root.path());
    restore.initial_cluster += ",lost=http://localhost:2381";
    restore.run_on(&real(), small_wal(), &interrupt).unwrap();
    let survivor = check::Inspection::read(&restore.data_dir, None, None, &interrupt).unwrap();
    let lost = survivor
        .members
        .members()
        .find(|member| member.name == "lost")
        .unwrap()
        .id;
    let mut recovery =
        Recovery::assess(vec![survivor], None, RecoveryOptions::default(), &interrupt).unwrap();
    recovery.apply(&interrupt).unwrap();
    let boot = scenario.boot(root.path()).unwrap();
    assert!(boot.is_sole_voter);
    assert!(boot.membership.is_removed(lost) && boot.start.entries.is_empty());
}

#[test]
fn a_snap_file_of_another_cluster_adds_no_member() {
    let own = temp_dir();
    let other = temp_dir();
    let scenario = Scenario {
        existing: &[],
        wal_dir: None,
    };
    let [own_file, other_file] = [(&own, "own"), (&other, "other")].map(|(home, token)| {
        save_snapshot(&home.path().join("snapshot"));
        let restore = Restore {
            initial_cluster_token: token.to_owned(),
            ..scenario.restore(home.path())
        };
        let interrupt = Interrupt::default();
        restore.run_on(&real(), small_wal(), &interrupt).unwrap();
        let snap = restore.data_dir.join("member/snap");
        snap.join(wal::snap::file_name(1, 1))
    });
    std::fs::copy(other_file, own_file).unwrap();
    assert!(scenario.boot(own.path()).unwrap().is_sole_voter);
}
