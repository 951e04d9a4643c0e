//! Startup tests on data directories left by a crash, an operator or another release.

mod full_volume;

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use api::etcdserverpb as pb;
use auth::AuthOp;
use backend::Bucket;
use bootstrap::StartError;
use bootstrap::{Boot, Bootstrap, DataDir, Observers, configured_initial_members};
use bytes::Bytes;
use config::{Config, Outcome};
use disk::testing::RecordingFs;
use disk::{Fs, RealFs};
use member_api::{Auth as _, Caller, Cluster as _, Kv as _, Lease as _};
use metrics::Metrics;
use peer_transport::{Dialer, PlainDialer};
use primitives::Mutex;

use crate::Event;
use crate::observers::DiskObserver;
use crate::os::{Inputs, ThreadedMember};

fn real_fs() -> Arc<dyn Fs> {
    Arc::new(RealFs)
}

/// Returns the configuration of a single-member cluster with short timeouts.
fn config(dir: &Path) -> Config {
    let args = [
        "etcd",
        "--name=m1",
        &format!("--data-dir={}", dir.display()),
        "--initial-cluster=m1=http://127.0.0.1:2380",
        "--initial-cluster-token=token",
        "--initial-advertise-peer-urls=http://127.0.0.1:2380",
        "--listen-client-urls=http://127.0.0.1:2379",
        "--advertise-client-urls=http://127.0.0.1:2379",
        "--heartbeat-interval=10",
        "--election-timeout=100",
        "--unsafe-no-fsync",
        "--bcrypt-cost=4",
    ];
    let input = config::Input {
        args: &args.map(str::to_owned),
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

fn config_with(dir: &Path, change: impl FnOnce(&mut Config)) -> Config {
    let mut config = config(dir);
    change(&mut config);
    config
}

fn dialer() -> Arc<dyn Dialer> {
    Arc::new(PlainDialer)
}

fn boot(fs: &Arc<dyn Fs>, config: &Config, observers: &Observers) -> Result<Boot, StartError> {
    boot_with(fs, config, observers, wal::Options::default())
}

fn boot_with(
    fs: &Arc<dyn Fs>,
    config: &Config,
    observers: &Observers,
    log: wal::Options,
) -> Result<Boot, StartError> {
    let start = Bootstrap {
        fs,
        config,
        log,
        dialer: &dialer(),
        observers,
        initial_members: &|| configured_initial_members(config),
    };
    start.run()
}

fn observers(events: &Sender<Event>) -> Observers {
    let observer = DiskObserver::new(events.clone());
    Observers {
        backend: observer.clone(),
        wal: observer,
    }
}

fn try_boot(dir: &Path) -> Result<Boot, StartError> {
    boot(&real_fs(), &config(dir), &observers(&channel().0))
}

fn rejection(dir: &Path) -> String {
    let error = try_boot(dir).err().expect("startup must fail");
    assert_eq!(error.exit_code(), 1);
    error.cause().to_owned()
}

struct Started {
    running: ThreadedMember,
    events: Receiver<Event>,
}

/// Starts a member as the binary does, and waits until it has published its attributes.
fn start_with(config: &Config) -> Started {
    let (sender, events) = channel();
    let observers = observers(&sender);
    start_observed(config, &observers, &sender, events)
}

fn start_observed(
    config: &Config,
    observers: &Observers,
    sender: &Sender<Event>,
    events: Receiver<Event>,
) -> Started {
    let boot = boot(&real_fs(), config, observers).unwrap();
    launch(config, boot, sender, events)
}

fn launch(config: &Config, boot: Boot, sender: &Sender<Event>, events: Receiver<Event>) -> Started {
    let metrics = Arc::new(Metrics::new(api::RELEASE, boot.member_id));
    let inputs = Inputs {
        config,
        dialer: &dialer(),
        metrics: &metrics,
        events: sender,
    };
    let (running, ()) = ThreadedMember::start(&inputs, boot, |_| {}).unwrap();
    let event = events.recv_timeout(Duration::from_secs(10));
    assert!(matches!(event, Ok(Event::Published)), "{event:?}");
    Started { running, events }
}

fn start(dir: &Path) -> Started {
    start_with(&config(dir))
}

fn run<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap()
        .block_on(work)
}

impl Started {
    fn put(&self, key: &str) -> i64 {
        let request = pb::PutRequest {
            key: Bytes::copy_from_slice(key.as_bytes()),
            value: "v".into(),
            ..Default::default()
        };
        let response = run(self.running.member.put(&Caller::Anonymous, request)).unwrap();
        response.header.unwrap().revision
    }

    fn has(&self, key: &str) -> bool {
        let request = pb::RangeRequest {
            key: Bytes::copy_from_slice(key.as_bytes()),
            ..Default::default()
        };
        run(self.running.member.range(&Caller::Anonymous, request))
            .unwrap()
            .count
            == 1
    }

    fn stop(self) {
        self.running.stop();
        let unexpected = self.events.try_iter().next();
        assert!(unexpected.is_none(), "{unexpected:?}");
    }
}

/// Copies a directory tree. A copy taken while a member runs is what a killed process would leave.
fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// Waits for a snapshot's WAL record. Snapshots are written in the background, the file before the
/// record.
fn await_snapshot(dirs: &DataDir) {
    for _ in 0..1000 {
        let known = wal::valid_snapshots(&RealFs, &dirs.wal).unwrap();
        if known.last().is_some_and(|snapshot| snapshot.index > 0) {
            return;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    panic!("no snapshot was taken");
}

#[test]
fn forced_cluster_never_returns_to_a_half_installed_snapshot() {
    let home = tempfile::tempdir().unwrap();
    start(home.path()).stop();
    let mut boot = try_boot(home.path()).unwrap();
    let received = wal::WalSnapshot {
        index: 20,
        term: 9,
        conf_state: Some(api::raftpb::ConfState {
            voters: vec![boot.member_id, 2, 3],
            ..Default::default()
        }),
    };
    boot.wal.save_snapshot(&received).unwrap();
    boot.backend.close().unwrap();
    drop(boot);
    let forced = start_with(&config_with(home.path(), |it| it.force_new_cluster = true));
    for _ in 0..received.index {
        forced.put("after");
    }
    forced.stop();
    let restarted = start(home.path());
    assert!(restarted.has("after"));
    restarted.stop();
}

#[test]
fn bootstrap_resumes_after_crash_before_first_entries() {
    let home = tempfile::tempdir().unwrap();
    let dirs = DataDir::new(home.path(), None);
    let boot = try_boot(home.path()).unwrap();
    let ids = (boot.member_id, boot.cluster_id);
    boot.backend.close().unwrap();
    drop(boot);
    // A WAL with only its header, as an interrupted first start of etcd leaves it.
    let metadata = api::etcdserverpb::Metadata {
        node_id: ids.0,
        cluster_id: ids.1,
    };
    std::fs::remove_dir_all(&dirs.wal).unwrap();
    let wal = wal::Wal::create(
        real_fs(),
        &dirs.wal,
        &prost::Message::encode_to_vec(&metadata),
        wal::Options::default(),
    );
    drop(wal.unwrap());

    let member = start(home.path());
    assert_eq!(
        (member.running.member.id, member.running.member.cluster_id),
        ids
    );
    assert_eq!(member.put("a"), 2);
    member.stop();
    let member = start(home.path());
    assert!(member.has("a"));
    member.stop();
}

#[test]
fn wal_of_another_cluster_is_not_bootstrapped_again() {
    let home = tempfile::tempdir().unwrap();
    let dirs = DataDir::new(home.path(), None);
    dirs.prepare(&RealFs).unwrap();
    // The WAL of a member that was joining a running cluster and stopped before it received
    // anything.
    let metadata = api::etcdserverpb::Metadata {
        node_id: 7,
        cluster_id: 8,
    };
    let metadata = prost::Message::encode_to_vec(&metadata);
    drop(wal::Wal::create(real_fs(), &dirs.wal, &metadata, wal::Options::default()).unwrap());
    let boot = try_boot(home.path()).unwrap();
    assert_eq!((boot.member_id, boot.cluster_id), (7, 8));
    assert!(boot.start.conf_state.voters.is_empty() && boot.start.entries.is_empty());
}

#[test]
fn a_member_killed_before_its_first_commit_replays_the_whole_log() {
    let home = tempfile::tempdir().unwrap();
    let first = home.path().join("first");
    let killed = home.path().join("killed");
    let member = start(&first);
    assert_eq!((member.put("a"), member.put("b")), (2, 3));
    copy(&first, &killed);
    member.stop();
    for database in ["missing", "empty"] {
        let db = DataDir::new(&killed, None).db();
        std::fs::remove_file(&db).unwrap();
        if database == "empty" {
            std::fs::write(&db, b"").unwrap();
        }
        let member = start(&killed);
        assert!(member.has("a") && member.has("b"), "{database}");
        assert_eq!(member.running.member.store.current_revision(), 3);
        member.stop();
    }
}

/// The WAL is an older copy, or its tail was lost or corrupted.
#[test]
fn rejects_wal_that_ends_before_database_without_changing_it() {
    let home = tempfile::tempdir().unwrap();
    let dirs = DataDir::new(home.path(), None);
    let member = start(home.path());
    member.put("old");
    member.stop();
    let kept = home.path().join("kept");
    copy(&dirs.wal, &kept);
    let member = start(home.path());
    for number in 0..20 {
        member.put(&format!("k{number}"));
    }
    member.stop();
    let newest = home.path().join("newest");
    std::fs::rename(&dirs.wal, &newest).unwrap();
    copy(&kept, &dirs.wal);
    let segment = dirs.wal.join("0000000000000000-0000000000000000.wal");
    let before = std::fs::read(&segment).unwrap();
    for forced in [false, true] {
        let config = config_with(home.path(), |config| config.force_new_cluster = forced);
        let error = boot(&real_fs(), &config, &observers(&channel().0))
            .err()
            .unwrap();
        assert_eq!(error.exit_code(), 1);
        let cause = error.cause();
        assert!(cause.starts_with("adjusted commit index "), "{cause}");
        assert!(cause.contains(" exceeds the last WAL entry index ") && cause.contains("etcdutl"));
    }
    // The same applies if the tail looks torn, here because of a corrupt length field in the
    // middle.
    let mut corrupt = std::fs::read(newest.join(segment.file_name().unwrap())).unwrap();
    let end = before.iter().rposition(|b| *b != 0).unwrap() / 8 * 8 + 8;
    corrupt[end + 5] = 1;
    std::fs::write(&segment, &corrupt).unwrap();
    assert!(rejection(home.path()).starts_with("adjusted commit index "));
    assert!(
        std::fs::read(&segment).unwrap() == corrupt,
        "the segment must be unchanged"
    );

    std::fs::remove_dir_all(&dirs.wal).unwrap();
    std::fs::rename(&newest, &dirs.wal).unwrap();
    let member = start(home.path());
    assert!(member.has("old") && member.has("k19"));
    member.stop();
}

#[test]
fn rejects_wal_directory_with_foreign_files_without_changing_it() {
    let home = tempfile::tempdir().unwrap();
    let disk = home.path().join("disk");
    std::fs::create_dir_all(disk.join("lost+found")).unwrap();
    std::fs::write(disk.join("letters.txt"), "dear").unwrap();
    let config = config_with(&home.path().join("data"), |config| {
        config.wal_dir = Some(disk.clone());
    });
    let try_boot = || boot(&real_fs(), &config, &observers(&channel().0));
    let error = try_boot().err().unwrap();
    assert!(error.cause().contains("letters.txt"), "{}", error.cause());
    assert_eq!(std::fs::read(disk.join("letters.txt")).unwrap(), b"dear");
    std::fs::remove_file(disk.join("letters.txt")).unwrap();
    drop(try_boot().unwrap());
    assert!(disk.join("lost+found").is_dir());
    // The directory now holds a WAL, so this is a restart.
    assert!(try_boot().unwrap().initialized);
}

#[test]
fn starts_despite_unfinished_wal_directory() {
    let home = tempfile::tempdir().unwrap();
    let dirs = DataDir::new(home.path(), None);
    dirs.prepare(&RealFs).unwrap();
    let unfinished = dirs.member.join("wal.tmp");
    std::fs::create_dir_all(&unfinished).unwrap();
    std::fs::write(
        unfinished.join("0000000000000000-0000000000000000.wal"),
        "x",
    )
    .unwrap();
    // An empty directory under the final name does not count as a WAL either.
    std::fs::create_dir_all(&dirs.wal).unwrap();
    let member = start(home.path());
    assert_eq!(member.put("a"), 2);
    member.stop();
    assert!(!unfinished.exists());
}

#[test]
fn rejects_missing_database_when_wal_has_snapshot() {
    let home = tempfile::tempdir().unwrap();
    let frequent_snapshots = config_with(home.path(), |config| config.snapshot_count = 5);
    let member = start_with(&frequent_snapshots);
    for number in 0..20 {
        member.put(&format!("k{number}"));
    }
    let dirs = DataDir::new(home.path(), None);
    await_snapshot(&dirs);
    member.stop();
    let kept = home.path().join("kept");
    std::fs::rename(dirs.db(), &kept).unwrap();
    let expected = format!(
        "database file ({}) of the backend is missing",
        dirs.db().display()
    );
    assert_eq!(rejection(home.path()), expected);
    // The error is the same, so the first attempt did not create a file.
    assert_eq!(rejection(home.path()), expected);
    std::fs::rename(&kept, dirs.db()).unwrap();
    let member = start(home.path());
    assert!(member.has("k19"));
    member.stop();
}

#[test]
fn database_older_than_snapshot_requires_snap_db_file() {
    let home = tempfile::tempdir().unwrap();
    let frequent_snapshots = config_with(home.path(), |config| config.snapshot_count = 2);
    let dirs = DataDir::new(home.path(), None);
    let member = start_with(&frequent_snapshots);
    let old = home.path().join("old");
    for number in 0..10 {
        member.put(&format!("k{number}"));
    }
    await_snapshot(&dirs);
    member.stop();
    // Replace the database with an empty one.
    let config = backend::Config::new(&old);
    backend::open(real_fs(), config).unwrap().0.close().unwrap();
    std::fs::rename(&old, dirs.db()).unwrap();
    let error = try_boot(home.path()).err().unwrap();
    assert_eq!(error.exit_code(), 2);
    assert_eq!(
        error.message(),
        "failed to recover v3 backend from snapshot"
    );
    let text = error.cause();
    assert!(
        text.starts_with("failed to find database snapshot file ("),
        "{text}"
    );
}

/// Installing such a database would silently lose the entries between its consistent index and the
/// snapshot.
#[test]
fn rejects_received_database_older_than_snapshot() {
    let home = tempfile::tempdir().unwrap();
    let frequent_snapshots = config_with(home.path(), |config| config.snapshot_count = 2);
    let dirs = DataDir::new(home.path(), None);
    let member = start_with(&frequent_snapshots);
    for number in 0..10 {
        member.put(&format!("k{number}"));
    }
    await_snapshot(&dirs);
    member.stop();
    let snapshot = wal::valid_snapshots(&RealFs, &dirs.wal).unwrap().pop();
    let index = snapshot.unwrap().index;
    for (name, at) in [("db".to_owned(), 1), (format!("{index:016x}.snap.db"), 2)] {
        let path = dirs.snap.join(name);
        let _ = std::fs::remove_file(&path);
        let (backend, mut writer) = backend::open(real_fs(), backend::Config::new(path)).unwrap();
        writer.end_entry(backend::Position { index: at, term: 1 });
        backend.close().unwrap();
    }
    let text = rejection(home.path());
    let expected = format!("index 2) does not match with snapshot (index {index})");
    assert!(text.ends_with(&expected), "{text}");
}

/// After a power failure at any point of the first start, the next start yields the same member.
#[test]
fn bootstrap_survives_crash_at_any_point() {
    let home = tempfile::tempdir().unwrap();
    let fs = RecordingFs::new(home.path()).unwrap();
    let config = |home: &Path| {
        config_with(&home.join("new/m1.etcd"), |config| {
            config.unsafe_no_fsync = false;
        })
    };
    let observers = observers(&channel().0);
    let recorded: Arc<dyn Fs> = Arc::new(fs.clone());
    let bootstrapped = boot(&recorded, &config(home.path()), &observers).unwrap();
    let durable = fs.op_count();
    let id = bootstrapped.member_id;
    drop(bootstrapped);
    for crash in 0..=durable {
        for seed in [0, 1, crash as u64 + 2] {
            let image = tempfile::tempdir().unwrap();
            fs.crash_image(crash, seed, image.path()).unwrap();
            let next = boot(&real_fs(), &config(image.path()), &observers)
                .unwrap_or_else(|e| panic!("operation {crash}, seed {seed}: {}", e.cause()));
            assert_eq!((next.member_id, next.start.entries.len()), (id, 1));
            assert!(crash < durable || next.initialized, "seed {seed}");
        }
    }
}

#[test]
fn rejects_database_without_wal() {
    let home = tempfile::tempdir().unwrap();
    let member = start(home.path());
    member.put("a");
    member.stop();
    std::fs::remove_dir_all(DataDir::new(home.path(), None).wal).unwrap();
    let text = rejection(home.path());
    assert!(text.contains("there is no write-ahead log in"), "{text}");
    assert!(!wal::exists(&RealFs, &DataDir::new(home.path(), None).wal));
}

#[test]
fn users_and_permissions_survive_restart() {
    let home = tempfile::tempdir().unwrap();
    let member = start(home.path());
    member.put("a");
    let auth = |op| run(member.running.member.auth(&Caller::Anonymous, op)).unwrap();
    auth(AuthOp::UserAdd(pb::AuthUserAddRequest {
        name: "root".into(),
        password: "secret".into(),
        ..Default::default()
    }));
    auth(AuthOp::UserGrantRole(pb::AuthUserGrantRoleRequest {
        user: "root".into(),
        role: "root".into(),
    }));
    auth(AuthOp::Enable(pb::AuthEnableRequest {}));
    member.stop();

    let member = start(home.path());
    let login = |password: &str| {
        run(member.running.member.authenticate(
            None,
            pb::AuthenticateRequest {
                name: "root".into(),
                password: password.into(),
            },
        ))
    };
    assert_eq!(login("wrong"), Err(api::Error::AuthFailed));
    let caller = Caller::Token(login("secret").unwrap().into());
    let read = |caller: &Caller| {
        let request = pb::RangeRequest {
            key: "a".into(),
            ..Default::default()
        };
        run(member.running.member.range(caller, request)).map(|response| response.count)
    };
    assert_eq!(read(&caller), Ok(1));
    assert_eq!(read(&Caller::Root), Ok(1));
    assert_eq!(read(&Caller::Anonymous), Err(api::Error::UserEmpty));
    let forged = Caller::Token("abc.1".into());
    assert_eq!(read(&forged), Err(api::Error::InvalidAuthToken));
    member.stop();
}

#[test]
fn members_and_revision_survive_repeated_restarts() {
    let home = tempfile::tempdir().unwrap();
    let frequent_snapshots = config_with(home.path(), |config| config.snapshot_count = 3);
    let mut revision = 1;
    for round in 0..4 {
        let member = start_with(&frequent_snapshots);
        assert_eq!(member.running.member.store.current_revision(), revision);
        for number in 0..7 {
            revision = member.put(&format!("{round}-{number}"));
        }
        let list = run(member.running.member.member_list(true)).unwrap();
        assert_eq!(list.len(), 1);
        assert_eq!(list[0].client_urls, ["http://127.0.0.1:2379"]);
        member.stop();
    }
}

#[test]
fn stop_during_conf_change_keeps_members_and_conf_state_consistent() {
    for delay in [0, 0, 200, 1000, 5000] {
        let home = tempfile::tempdir().unwrap();
        let member = start(home.path());
        let learner = membership::Member {
            id: 5,
            peer_urls: vec!["http://127.0.0.1:1".into()],
            is_learner: true,
            ..membership::Member::default()
        };
        let change = membership::Change::Add {
            member: learner,
            as_learner: true,
        };
        let log = &member.running.member.log;
        log.inject_conf_change(change.encode(77));
        for id in 100..120 {
            let put = apply::Op::Put(pb::PutRequest {
                key: "k".into(),
                ..Default::default()
            });
            let data = apply::encode(&apply::Request {
                id,
                username: String::new(),
                auth_revision: 0,
                op: put,
            });
            log.inject(id, data);
        }
        std::thread::sleep(Duration::from_micros(delay));
        member.running.stop();
        let boot = try_boot(home.path()).unwrap();
        let stored = boot.backend.get(Bucket::Meta, b"confState").unwrap();
        let members = boot.membership.conf_state();
        assert_eq!(stored.unwrap(), membership::conf_state_json(&members));
    }
}

#[test]
fn requests_to_stopped_member_do_not_hang() {
    let home = tempfile::tempdir().unwrap();
    let member = start(home.path());
    let shared = Arc::clone(&member.running.member);
    member.stop();
    let results = run(async {
        let put = shared.put(
            &Caller::Anonymous,
            pb::PutRequest {
                key: "k".into(),
                ..Default::default()
            },
        );
        let mut renewals = shared.lease_keep_alive(&Caller::Anonymous, false);
        member_api::KeepAlive::push(&mut renewals, 1);
        let reply =
            |cx: &mut std::task::Context<'_>| member_api::KeepAlive::poll_reply(&mut renewals, cx);
        let renewal = async { std::future::poll_fn(reply).await.result };
        let limit = Duration::from_secs(5);
        (
            tokio::time::timeout(limit, put).await,
            tokio::time::timeout(limit, shared.linearizable()).await,
            tokio::time::timeout(limit, renewal).await,
        )
    });
    assert!(
        matches!(results.0, Ok(Err(api::Error::Stopped))),
        "{results:?}"
    );
    assert!(
        matches!(results.1, Ok(Err(api::Error::Stopped))),
        "{results:?}"
    );
    assert!(results.2.is_ok(), "{results:?}");
}

/// Returns an encoded put, as any member might propose it, and its decoded form.
fn foreign_put(id: u64, key: &'static str) -> (Bytes, apply::Request) {
    let put = pb::PutRequest {
        key: key.into(),
        value: "v".into(),
        ..Default::default()
    };
    let request = apply::Request {
        id,
        username: String::new(),
        auth_revision: 0,
        op: apply::Op::Put(put),
    };
    (apply::encode(&request), request)
}

#[test]
fn foreign_entry_with_id_of_pending_request_is_applied_as_logged() {
    let home = tempfile::tempdir().unwrap();
    let started = start(home.path());
    let member = &started.running.member;
    let id = 0x77;
    let urls = vec!["http://127.0.0.1:2380".to_owned()];
    run(async {
        let (data, request) = foreign_put(id, "mine");
        let wait = member.log.expect_request(data.clone(), request);
        member.log.inject(0, foreign_put(id, "foreign").0);
        let update = membership::Change::Update {
            id: member.id,
            peer_urls: urls,
        };
        member.log.inject_conf_change(update.encode(id));
        // This entry follows both and has its own request ID, so its response shows that they were
        // applied.
        member.member_update(member.id, Vec::new()).await.unwrap();
        member.log.inject(id, data);
        match wait.await.outcome {
            Ok(apply::Response::Put(put)) => assert_eq!(put.header.unwrap().revision, 3),
            other => panic!("{other:?}"),
        }
    });
    assert!(started.has("foreign") && started.has("mine"));
    started.stop();
}

#[test]
fn last_member_rejects_its_removal_as_request_and_as_log_entry() {
    let home = tempfile::tempdir().unwrap();
    let lax = config_with(home.path(), |config| config.strict_reconfig_check = false);
    let started = start_with(&lax);
    let member = &started.running.member;
    let result = run(member.member_remove(member.id));
    assert_eq!(result, Err(api::Error::MemberNotEnoughStarted));
    let removal = membership::Change::Remove(member.id).encode(5);
    member.log.inject_conf_change(removal);
    started.put("after");
    started.stop();
    let started = start_with(&lax);
    assert!(started.has("after"));
    started.stop();
}

/// Truncates the unused tail of the first WAL segment, to make copies cheap.
fn shorten_log(dirs: &DataDir) {
    let segment = dirs.wal.join("0000000000000000-0000000000000000.wal");
    let mut log = std::fs::read(&segment).unwrap();
    let last = log.iter().rposition(|byte| *byte != 0).unwrap();
    log.truncate(last / 4096 * 4096 + 4096);
    std::fs::write(segment, log).unwrap();
}

/// Reproduces the member records left by 3.4's `snapshot restore` and by promotions under 3.5.
#[test]
fn membership_repair_survives_crash_at_any_point() {
    let home = tempfile::tempdir().unwrap();
    let data = |home: &Path| home.join("m1.etcd");
    let dirs = DataDir::new(&data(home.path()), None);
    let member = start(&data(home.path()));
    member.put("a");
    let own = member.running.member.membership().local().unwrap().clone();
    member.stop();
    let member_record = |member: &membership::Member| backend::Op::Put {
        bucket: Bucket::Members,
        key: go_compat::Hex(member.id).to_string().into(),
        value: member.to_json().into(),
    };
    let former = membership::Member::new("old", &["http://old:2380".to_owned()], "", None);
    let learner = membership::Member {
        is_learner: true,
        name: String::new(),
        ..own.clone()
    };
    let (backend, writer) = backend::open(real_fs(), backend::Config::new(dirs.db())).unwrap();
    let wrong = vec![member_record(&former), member_record(&learner)];
    backend.background(wrong).wait().unwrap();
    backend.close().unwrap();
    drop((backend, writer));
    shorten_log(&dirs);

    let fs = RecordingFs::new(home.path()).unwrap();
    let config = |home: &Path| config_with(&data(home), |config| config.unsafe_no_fsync = false);
    let observers = observers(&channel().0);
    let recorded: Arc<dyn Fs> = Arc::new(fs.clone());
    let is_repaired = |boot: &Boot| {
        let members: Vec<_> = boot.membership.members().cloned().collect();
        members == [own.clone()] && boot.start.conf_state.voters == [own.id] && boot.is_sole_voter
    };
    assert!(is_repaired(
        &boot(&recorded, &config(home.path()), &observers).unwrap()
    ));
    for crash in 0..=fs.op_count() {
        for seed in [0, 1, crash as u64 + 2] {
            let image = tempfile::tempdir().unwrap();
            fs.crash_image(crash, seed, image.path()).unwrap();
            let next = boot(&real_fs(), &config(image.path()), &observers);
            let next = next.unwrap_or_else(|e| panic!("operation {crash}: {}", e.cause()));
            assert!(is_repaired(&next), "operation {crash}, seed {seed}");
        }
    }
}

/// Blocks backend commits while the test holds the lock.
#[derive(Debug, Default)]
struct SlowDisk(Mutex<()>);

impl backend::Observer for SlowDisk {
    fn committed(&self, _: Duration, _: &bbolt::CommitStats) {
        drop(self.0.lock());
    }
    fn defragmented(&self, _: Duration) {}
    fn fatal(&self, _: &backend::Error) {}
}

#[test]
fn snapshot_waiting_for_commit_does_not_block_requests() {
    let home = tempfile::tempdir().unwrap();
    let (sender, events) = channel();
    let disk = Arc::new(SlowDisk::default());
    let observers = Observers {
        backend: disk.clone(),
        wal: observers(&sender).wal,
    };
    let started = start_observed(&config(home.path()), &observers, &sender, events);
    let stall = disk.0.lock();
    started.put("before");
    let message = api::raftpb::Message {
        to: 9,
        ..Default::default()
    };
    crate::snapshot::send::start(&started.running.member, message);
    started.put("after");
    assert!(started.has("after"));
    drop(stall);
    started.stop();
}

#[test]
fn write_of_a_certificate_user_survives_a_concurrent_auth_enable() {
    let home = tempfile::tempdir().unwrap();
    let started = start(home.path());
    let member = &started.running.member;
    let caller = &Caller::CommonName("root".into());
    let user = pb::AuthUserAddRequest {
        name: "root".into(),
        password: "secret".into(),
        ..Default::default()
    };
    let grant = pb::AuthUserGrantRoleRequest {
        user: "root".into(),
        role: "root".into(),
    };
    run(async {
        member.auth(caller, AuthOp::UserAdd(user)).await.unwrap();
        member
            .auth(caller, AuthOp::UserGrantRole(grant))
            .await
            .unwrap();
        let info = member.identify(caller).await.unwrap();
        member
            .auth(caller, AuthOp::Enable(pb::AuthEnableRequest {}))
            .await
            .unwrap();
        let put = foreign_put(0, "k").1.op;
        member.log.propose(info, put, None).await.unwrap();
    });
    started.stop();
}
