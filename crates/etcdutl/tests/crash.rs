//! The power fails while a snapshot is restored. A member that is started then finds everything, or finds nothing, or
//! refuses what there is; and unless everything is there, the restore can be run again. Or it fails while a log is
//! replaced: then there is the old one, or the new one.

#![allow(clippy::disallowed_methods)] // a test looks at files that nobody needs after it

use std::io;
use std::path::Path;
use std::sync::Arc;

use api::RawKv;
use backend::{Bucket, Position};
use bootstrap::{Bootstrap, Observers, configured_initial_members};
use bytes::Bytes;
use config::{Config, Outcome};
use disk::testing::RecordingFs;
use disk::{Fs, RealFs};
use etcdutl::{Interrupt, Restore, check};
use peer::{BoxFuture, BoxIo, Dialer, PeerUrl};
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

/// Records of bucket `key`.
type Records = Vec<(Bytes, Bytes)>;

/// Nobody is asked: there is no other member.
struct Nobody;

impl Dialer for Nobody {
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

/// Files in memory, where syncs cost nothing, if there is such a place.
fn home() -> TempDir {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() {
        tempfile::tempdir_in(memory).unwrap()
    } else {
        tempfile::tempdir().unwrap()
    }
}

/// A log that takes less than usual.
fn small() -> wal::Options {
    wal::Options {
        segment_size: 16 << 10,
        ..wal::Options::for_tools()
    }
}

/// Writes a snapshot as `etcdctl snapshot save` does, and tells what is in it.
fn save_snapshot(path: &Path) -> Records {
    let home = home();
    let config = backend::Config::new(home.path().join("db"));
    let (backend, mut writer) = backend::open(real(), config).unwrap();
    for main in 2..12 {
        let key = mvcc::Revision::new(main, 0).key(false);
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
struct Place {
    /// Directories that exist beforehand, like mount points.
    existing: &'static [&'static str],
    wal_dir: Option<&'static str>,
}

impl Place {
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
                release: process::SERVER_VERSION,
                commit: "",
                compiler: "",
            },
        };
        match config::parse(&input) {
            Outcome::Run(start) => start.config,
            Outcome::Exit(exit) => panic!("{exit:?}"),
        }
    }

    /// Whether a member would find anything.
    fn has_any(self, home: &Path) -> bool {
        let wal_dir = home.join(self.wal_dir.unwrap_or("data/member/wal"));
        home.join("data/member/snap/db").exists() || wal::exists(&RealFs, &wal_dir)
    }

    /// What a member finds when it starts.
    fn start(self, home: &Path) -> Result<Records, String> {
        let config = self.config(home);
        let observers = Observers {
            backend: Arc::new(NoObserver),
            wal: Arc::new(wal::NoObserver),
        };
        let bootstrap = Bootstrap {
            fs: &real(),
            config: &config,
            log: small(),
            dialer: &(Arc::new(Nobody) as Arc<dyn Dialer>),
            observers: &observers,
            initial_members: &|| configured_initial_members(&config),
        };
        let boot = bootstrap.run().map_err(|error| error.to_string())?;
        assert!(boot.initialized, "it founds a cluster of its own");
        assert_eq!(boot.membership.members().count(), 1);
        let records = boot.backend.range(Bucket::Key, b"", None, 0);
        Ok(records.unwrap())
    }
}

/// The directory after a power failure.
fn image_after(fs: &RecordingFs, ops: usize, seed: u64) -> TempDir {
    let image = home();
    fs.crash_image(ops, seed, image.path()).unwrap();
    image
}

/// `is_atomic` says that one rename publishes both the WAL and the database.
fn restore_and_fail(
    existing: &'static [&'static str],
    wal_dir: Option<&'static str>,
    is_atomic: bool,
) {
    let place = Place { existing, wal_dir };
    let root = home();
    let expected = save_snapshot(&root.path().join("snapshot"));
    for dir in place.existing {
        std::fs::create_dir_all(root.path().join(dir)).unwrap();
    }
    let recorder = RecordingFs::new(root.path()).unwrap();
    let fs: Arc<dyn Fs> = Arc::new(recorder.clone());
    let restore = place.restore(root.path());
    let interrupt = Interrupt::default();
    restore.run_on(&fs, small(), &interrupt).unwrap();
    let (mut whole, mut refused) = (0, 0);
    for ops in 0..=recorder.op_count() {
        for seed in [0, 1, 2 + ops as u64] {
            let what = format!("{place:?}, operation {ops}, seed {seed}");
            let image = image_after(&recorder, ops, seed);
            if place.has_any(image.path()) {
                match place.start(image.path()) {
                    Ok(found) => {
                        assert_eq!(found, expected, "{what}");
                        whole += 1;
                        continue;
                    }
                    Err(_) => refused += 1,
                }
            }
            assert!(ops < recorder.op_count(), "{what}: it was restored");
            // The start that was refused may have left something.
            let image = image_after(&recorder, ops, seed);
            let again = place.restore(image.path());
            let again = again.run_on(&real(), small(), &interrupt);
            again.unwrap_or_else(|error| panic!("{what}: {error}"));
            assert_eq!(place.start(image.path()).as_ref(), Ok(&expected), "{what}");
        }
    }
    println!(
        "{place:?}: {} operations, {whole} times all was there, {refused} times refused",
        recorder.op_count()
    );
    // Two names cannot be given at once.
    assert!(whole > 0 && (refused == 0) == is_atomic);
}

#[test]
fn a_restore_leaves_everything_or_can_be_run_again() {
    restore_and_fail(&[], None, true);
}

#[test]
fn a_restore_into_an_empty_directory_does_so_too() {
    restore_and_fail(&["data"], None, true);
}

#[test]
fn a_restore_with_the_log_elsewhere_does_so_too() {
    restore_and_fail(&[], Some("log"), false);
}

#[test]
fn a_restore_accepts_volumes_with_lost_and_found() {
    restore_and_fail(&["data/lost+found", "log/lost+found"], Some("log"), false);
}

#[test]
fn a_restore_accepts_a_wal_dir_inside_the_data_dir() {
    restore_and_fail(&[], Some("data/wal"), true);
    restore_and_fail(&["data"], Some("data/wal"), false);
}

#[test]
fn a_restore_accepts_empty_member_directories() {
    restore_and_fail(&["data/member/snap", "data/member/wal"], None, false);
}

#[test]
fn a_restore_into_existing_directories_does_not_write_to_their_parent() {
    let root = home();
    let expected = save_snapshot(&root.path().join("snapshot"));
    let place = Place {
        existing: &["data", "log"],
        wal_dir: Some("log"),
    };
    for dir in place.existing {
        std::fs::create_dir(root.path().join(dir)).unwrap();
    }
    // Permissions would not stop root; any new entry changes the modification time.
    let parent = std::fs::File::open(root.path()).unwrap();
    parent.set_modified(std::time::UNIX_EPOCH).unwrap();
    let restore = place.restore(root.path());
    let run = || restore.run_on(&real(), small(), &Interrupt::default());
    run().unwrap();
    let modified = parent.metadata().unwrap().modified().unwrap();
    assert_eq!(modified, std::time::UNIX_EPOCH);
    assert!(matches!(run(), Err(etcdutl::Error::DataDirInUse(_))));
    assert_eq!(place.start(root.path()), Ok(expected));
}

/// The database of a member gets entries that its log does not have. Returns what is in it then.
fn go_on_without_log(db: &Path) -> Records {
    let (backend, mut writer) = backend::open(real(), backend::Config::new(db)).unwrap();
    let key = mvcc::Revision::new(100, 0).key(false);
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

fn replace_log_and_fail(place: Place) {
    let root = home();
    save_snapshot(&root.path().join("snapshot"));
    let interrupt = Interrupt::default();
    let restore = place.restore(root.path());
    restore.run_on(&real(), small(), &interrupt).unwrap();
    let expected = go_on_without_log(&root.path().join("data/member/snap/db"));
    let repair = |fs: &Arc<dyn Fs>, home: &Path| {
        // As a shell completes it.
        let log = place.wal_dir.map(|_| home.join("log/"));
        let (data, log) = (home.join("data"), log.as_deref());
        check::repair_on(fs, &small(), &data, log, None, &interrupt).unwrap()
    };
    let recorder = RecordingFs::new(root.path()).unwrap();
    let fs: Arc<dyn Fs> = Arc::new(recorder.clone());
    let (done, report) = repair(&fs, root.path());
    assert_eq!((done.len(), report.problems), (1, Vec::new()));
    let (mut old, mut new) = (0, 0);
    for ops in 0..=recorder.op_count() {
        for seed in [0, 1, 2 + ops as u64] {
            let what = format!("{place:?}, operation {ops}, seed {seed}");
            let image = home();
            recorder.crash_image(ops, seed, image.path()).unwrap();
            // A database without a log is nothing that a repair mends.
            let (done, report) = repair(&real(), image.path());
            assert_eq!(report.problems, Vec::new(), "{what}");
            assert!(done.is_empty() || ops < recorder.op_count(), "{what}");
            let count = if done.is_empty() { &mut new } else { &mut old };
            *count += 1;
            assert_eq!(place.start(image.path()).as_ref(), Ok(&expected), "{what}");
        }
    }
    println!("{place:?}: {old} times the old log, {new} times the new one");
    assert!(old > 0 && new > 0);
}

#[test]
fn a_log_that_is_replaced_is_the_old_one_or_the_new_one() {
    for wal_dir in [None, Some("log")] {
        replace_log_and_fail(Place {
            existing: &[],
            wal_dir,
        });
    }
}
