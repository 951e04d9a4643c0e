//! Data directories, ports and flags that a server must reject or repair.
//!
//! Stele and etcd start on identical copies. They must have the same outcome, print the same
//! message where operators or scripts depend on it, and leave rejected files unchanged.

use std::fs::{self, OpenOptions, Permissions};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use testkit::grpc::Clients;
use testkit::inject::tmpfs::Tmpfs;
use testkit::interop::{self, Version};
use testkit::load::{Ledger, Load, LoadConfig};
use testkit::{Builder, Server, Skip, etcdctl, files, need, own};

/// Creates a data directory with etcd: 200 revisions, then SIGKILL, so that some are only in the
/// WAL.
fn etcd_data_dir() -> Result<TempDir, Skip> {
    let real = interop::etcd(Version::V37)?;
    let home = TempDir::with_prefix("stele-bad-").expect("a temporary directory");
    let dir = home.path().join("data");
    let mut server = Builder::new(real)
        .data_dir(&dir)
        .start()
        .expect("real etcd starts");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let mut clients = Clients::new(&server.url());
        for number in 0..200 {
            let value = format!("{number}-{}", "v".repeat(300));
            clients
                .put(&format!("k{}", number % 50), &value)
                .await
                .unwrap();
            if number == 150 {
                // etcd commits to the database file every 100 ms.
                tokio::time::sleep(Duration::from_millis(300)).await;
            }
        }
    });
    server.kill();
    Ok(home)
}

/// The result of starting a server.
#[derive(Debug)]
struct Outcome {
    /// Exit code, or `None` if the server is serving.
    code: Option<i32>,
    log: String,
    changes: Vec<String>,
    /// Key-value hash, if the server is serving.
    hash: Option<testkit::grpc::KvHash>,
}

impl Outcome {
    /// Returns whether the log contains `text`.
    fn logged(&self, text: &str) -> bool {
        self.log.contains(text)
    }

    fn tail(&self) -> String {
        let lines: Vec<&str> = self.log.lines().collect();
        lines[lines.len().saturating_sub(8)..].join("\n")
    }
}

/// Starts `program` on a copy of `dir`.
fn try_start(binary: &Path, dir: &Path, change: impl FnOnce(Builder) -> Builder) -> Outcome {
    let home = TempDir::with_prefix("stele-bad-").expect("a temporary directory");
    // The permission tests run as another user, who must be able to traverse this directory.
    fs::set_permissions(home.path(), Permissions::from_mode(0o755)).unwrap();
    let copy = home.path().join("data");
    if dir.is_dir() {
        files::copy_dir(dir, &copy);
    } else if dir.exists() {
        fs::copy(dir, &copy).unwrap();
    }
    let before = files::state(home.path());
    let builder = Builder::new(binary)
        .data_dir(&copy)
        .start_timeout(Duration::from_secs(30));
    let mut server = change(builder).spawn();
    match server.wait_ready() {
        Ok(()) => {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            let hash =
                runtime.block_on(async { Clients::new(&server.url()).hash_kv(0).await.ok() });
            Outcome {
                code: None,
                log: server.log(),
                changes: Vec::new(),
                hash,
            }
        }
        Err(testkit::StartError::Exited { status, log }) => Outcome {
            code: Some(etcdctl::code(status)),
            log,
            changes: files::changes(&before, &files::state(home.path())),
            hash: None,
        },
        Err(error) => panic!("{}: {error}", binary.display()),
    }
}

/// Starts Stele and etcd, each on a copy of `dir`.
fn start_both(dir: &Path, change: impl Fn(Builder) -> Builder) -> Result<(Outcome, Outcome), Skip> {
    let real = interop::etcd(Version::V37)?;
    let pair = (
        try_start(&own::etcd(), dir, &change),
        try_start(&real, dir, &change),
    );
    println!(
        "ours: {:?} {:?}\n{}",
        pair.0.code,
        pair.0.changes,
        pair.0.tail()
    );
    println!(
        "real: {:?} {:?}\n{}",
        pair.1.code,
        pair.1.changes,
        pair.1.tail()
    );
    Ok(pair)
}

/// Asserts that both servers exit with code 1 and log all of `words`, and that Stele changes no
/// file.
fn assert_both_reject(dir: &Path, fragments: &[&str], change: impl Fn(Builder) -> Builder) {
    let (ours, real) = need!(start_both(dir, change));
    for (name, outcome) in [("ours", &ours), ("real", &real)] {
        assert_eq!(outcome.code, Some(1), "{name}: {}", outcome.tail());
        for fragment in fragments {
            assert!(
                outcome.logged(fragment),
                "{name} did not log {fragment:?}:\n{}",
                outcome.tail()
            );
        }
    }
    assert_untouched(dir, &ours, &real);
}

/// Asserts that Stele leaves a rejected directory unchanged; etcd modifies the database file before
/// it reads the WAL. If the directory did not exist, Stele may create the same files as etcd.
fn assert_untouched(dir: &Path, ours: &Outcome, real: &Outcome) {
    if own::is_real() {
        return;
    }
    let name = |change: &str| change.split(':').next().unwrap_or_default().to_owned();
    let allowed: Vec<String> = real.changes.iter().map(|change| name(change)).collect();
    let wrong: Vec<&String> = ours
        .changes
        .iter()
        .filter(|change| dir.exists() || !allowed.contains(&name(change)))
        .collect();
    assert!(wrong.is_empty(), "Stele changed files: {wrong:#?}");
}

/// Asserts that Stele cleanly rejects a directory that etcd rejects or crashes on.
fn assert_rejected(dir: &Path, fragments: &[&str]) {
    let (ours, real) = need!(start_both(dir, |builder| builder));
    assert!(real.code.is_some(), "etcd accepted this directory");
    assert!(
        matches!(ours.code, Some(1 | 2)),
        "{:?}\n{}",
        ours.code,
        ours.tail()
    );
    assert!(!ours.logged("panicked at"), "{}", ours.tail());
    for fragment in fragments {
        assert!(
            ours.logged(fragment),
            "Stele did not log {fragment:?}:\n{}",
            ours.tail()
        );
    }
    assert_untouched(dir, &ours, &real);
}

/// Asserts that both servers start and serve the same history.
fn assert_both_repair(dir: &Path) {
    let (ours, real) = need!(start_both(dir, |builder| builder));
    assert_eq!(
        (ours.code, real.code),
        (None, None),
        "ours:\n{}",
        ours.tail()
    );
    assert_eq!(ours.hash, real.hash);
}

fn db(home: &TempDir) -> PathBuf {
    home.path().join("data/member/snap/db")
}

fn wal(home: &TempDir) -> PathBuf {
    files::last_wal(&home.path().join("data"))
}

/// Returns the offset after the last non-zero byte of a WAL segment.
fn wal_end(path: &Path) -> u64 {
    files::without_trailing_zeros(&fs::read(path).unwrap()).len() as u64
}

fn write_at(path: &Path, bytes: &[u8], offset: u64) {
    let file = OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(bytes, offset).unwrap();
}

#[test]
fn rejects_inaccessible_data_dir() {
    need!(testkit::root::require());
    if Command::new("setpriv").arg("--version").output().is_err() {
        return testkit::skip::skipped(&Skip::new("needs setpriv"));
    }
    let home = need!(etcd_data_dir());
    let unprivileged = [
        "setpriv",
        "--reuid=65534",
        "--regid=65534",
        "--clear-groups",
    ];
    assert_both_reject(
        &home.path().join("data"),
        &["permission denied"],
        |builder| builder.wrapper(&unprivileged),
    );
}

#[test]
fn rejects_data_dir_that_is_a_file() {
    let home = TempDir::new().unwrap();
    let file = home.path().join("data");
    fs::write(&file, "x").unwrap();
    assert_both_reject(&file, &["not a directory"], |builder| builder);
}

/// The second server waits for the file lock and starts serving once the first has exited.
#[test]
fn waits_for_locked_data_dir() {
    for binary in [own::etcd(), need!(interop::etcd(Version::V37))] {
        let mut first = Server::fresh(&binary);
        let mut second = Builder::new(&binary).data_dir(first.data_dir()).spawn();
        std::thread::sleep(Duration::from_millis(1500));
        assert!(second.exited().is_none(), "{}", second.log());
        assert!(
            !second.log().contains("ready to serve"),
            "two servers on one directory"
        );
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async { Clients::new(&first.url()).put("a", "1").await.unwrap() });
        first.stop();
        second.wait_ready().unwrap();
        let (kv, _) =
            runtime.block_on(async { Clients::new(&second.url()).get("a", 0).await.unwrap() });
        assert_eq!(kv.unwrap().value, "1");
    }
}

#[test]
fn rejects_truncated_database() {
    let home = need!(etcd_data_dir());
    let file = OpenOptions::new().write(true).open(db(&home)).unwrap();
    // The end of the file is unused, so keep only the meta pages and two more.
    file.set_len(4 * 4096).unwrap();
    assert_rejected(&home.path().join("data"), &[]);
}

#[test]
fn rejects_database_of_100_bytes() {
    let home = need!(etcd_data_dir());
    OpenOptions::new()
        .write(true)
        .open(db(&home))
        .unwrap()
        .set_len(100)
        .unwrap();
    assert_rejected(&home.path().join("data"), &["failed to open database"]);
}

#[test]
fn rejects_database_with_both_meta_pages_corrupt() {
    let home = need!(etcd_data_dir());
    write_at(&db(&home), &[0xa5; 64], 16);
    write_at(&db(&home), &[0xa5; 64], 4096 + 16);
    assert_rejected(&home.path().join("data"), &["failed to open database"]);
}

/// A torn write leaves one corrupt meta page. The server uses the other one.
#[test]
fn recovers_from_one_corrupt_meta_page() {
    for page in [0, 4096] {
        let home = need!(etcd_data_dir());
        write_at(&db(&home), &[0xa5; 64], page + 16);
        assert_both_repair(&home.path().join("data"));
    }
}

#[test]
fn missing_database_matches_etcd() {
    let home = need!(etcd_data_dir());
    fs::remove_file(db(&home)).unwrap();
    let (ours, real) = need!(start_both(&home.path().join("data"), |builder| builder));
    assert_eq!(ours.code, real.code, "{}", ours.tail());
    assert_eq!(ours.hash, real.hash);
}

#[test]
fn rejects_wal_corrupt_in_the_middle() {
    let home = need!(etcd_data_dir());
    let wal = wal(&home);
    write_at(&wal, &[0x5a, 0xa5], wal_end(&wal) / 2);
    assert_both_reject(&home.path().join("data"), &["crc mismatch"], |builder| {
        builder
    });
}

#[test]
fn repairs_wal_with_truncated_last_record() {
    let home = need!(etcd_data_dir());
    let wal = wal(&home);
    let file = OpenOptions::new().write(true).open(&wal).unwrap();
    file.set_len(wal_end(&wal) - 5).unwrap();
    assert_both_repair(&home.path().join("data"));
}

#[test]
fn repairs_wal_with_unwritten_last_sector() {
    let home = need!(etcd_data_dir());
    let wal = wal(&home);
    let end = wal_end(&wal);
    let sector = (end - 1) / 512 * 512;
    write_at(&wal, &vec![0; (end - sector) as usize], sector);
    assert_both_repair(&home.path().join("data"));
}

#[test]
fn empty_wal_file_matches_etcd() {
    let home = need!(etcd_data_dir());
    OpenOptions::new()
        .write(true)
        .open(wal(&home))
        .unwrap()
        .set_len(0)
        .unwrap();
    let (ours, real) = need!(start_both(&home.path().join("data"), |builder| builder));
    assert_eq!(ours.code.is_some(), real.code.is_some(), "{}", ours.tail());
    assert!(!ours.logged("panicked at"), "{}", ours.tail());
}

#[test]
fn ignores_unrelated_files_in_wal_dir() {
    let home = need!(etcd_data_dir());
    fs::write(home.path().join("data/member/wal/notes.txt"), "x").unwrap();
    fs::write(home.path().join("data/notes.txt"), "x").unwrap();
    assert_both_repair(&home.path().join("data"));
}

#[test]
fn rejects_client_port_in_use() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let flag = format!("--listen-client-urls=http://127.0.0.1:{port}");
    let text = format!("listen tcp 127.0.0.1:{port}: bind: address already in use");
    let home = TempDir::new().unwrap();
    assert_both_reject(&home.path().join("none"), &[&text], |builder| {
        builder.arg(&flag)
    });
}

#[test]
fn rejects_peer_port_in_use() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let flag = format!("--listen-peer-urls=http://127.0.0.1:{port}");
    let text = format!("listen tcp 127.0.0.1:{port}: bind: address already in use");
    let home = TempDir::new().unwrap();
    assert_both_reject(&home.path().join("none"), &[&text], |builder| {
        builder.arg(&flag)
    });
}

#[test]
fn rejects_initial_cluster_without_local_member() {
    let home = TempDir::new().unwrap();
    assert_both_reject(
        &home.path().join("none"),
        &["couldn't find local name \\\"m1\\\" in the initial cluster configuration"],
        |builder| builder.arg("--initial-cluster=other=http://127.0.0.1:2380"),
    );
}

/// Compares the exit code and the first line of stderr for arguments that are rejected before the
/// data directory is opened.
#[test]
fn invalid_flags_match_etcd() {
    let real = need!(interop::etcd(Version::V37));
    let cases: [&[&str]; 6] = [
        &["--nonsense"],
        &["--enable-v2=true"],
        &["--heartbeat-interval=abc"],
        &["--listen-client-urls=http://localhost"],
        &["positional"],
        &["--log-level=nonsense"],
    ];
    for args in cases {
        let run = |binary: &Path| {
            let home = TempDir::new().unwrap();
            let output = Command::new(binary)
                .args(args)
                .current_dir(home.path())
                .output()
                .unwrap();
            let text = String::from_utf8_lossy(&output.stderr).into_owned();
            let plain = text.lines().find(|line| !line.starts_with('{'));
            let first = plain.or(text.lines().next()).unwrap_or_default().to_owned();
            (etcdctl::code(output.status), first)
        };
        let ours = run(&own::etcd());
        let real = run(&real);
        assert_eq!(ours.0, real.0, "{args:?}: {} | {}", ours.1, real.1);
        if !real.1.starts_with('{')
            && !real.1.starts_with("panic")
            && !real.1.starts_with("goroutine")
        {
            assert_eq!(ours.1, real.1, "{args:?}");
        }
    }
}

/// A small file system fills up under load. No acknowledged write is lost, and the server resumes
/// once there is more space.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_loses_no_acknowledged_write() {
    let mount = need!(Tmpfs::mount(150));
    let mut server = Builder::new(own::etcd())
        .data_dir(mount.path().join("data"))
        .args(&["--quota-backend-bytes=4294967296"])
        .start()
        .unwrap();
    let mut ledger = Ledger::default();
    let config = LoadConfig {
        value_size: 20_000,
        keys: 200,
        readers: 0,
        ..LoadConfig::default()
    };
    let load = Load::start(&server.url(), config, &ledger);
    // The server may exit, as etcd does, or keep rejecting writes. Either way, acknowledgements
    // stop.
    let mut last = load.acknowledged();
    let mut quiet = 0;
    for _ in 0..600 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let now = load.acknowledged();
        quiet = if now == last { quiet + 1 } else { 0 };
        last = now;
        if quiet >= 20 || server.exited().is_some() {
            break;
        }
    }
    assert!(
        quiet >= 20 || server.exited().is_some(),
        "the disk never filled up"
    );
    println!("exit status: {:?}", server.exited());
    server.kill();
    load.stop(&mut ledger).await;
    assert!(ledger.writes > 100, "{} writes", ledger.writes);

    mount.resize(600);
    server.restart().unwrap();
    let violations = ledger.check(&server.url()).await;
    assert!(violations.is_empty(), "{violations:#?}");
    Clients::new(&server.url()).put("after", "1").await.unwrap();
}

#[test]
fn an_unknown_release_is_reported_as_an_invalid_flag() {
    let mut server = Server::builder(own::etcd())
        .arg("--act-as-release=9.9")
        .spawn();
    server.wait_for_log(r#""msg":"invalid --act-as-release""#);
    assert_eq!(
        server.wait_exit(testkit::wait::TIMEOUT).unwrap().code(),
        Some(1)
    );
}
