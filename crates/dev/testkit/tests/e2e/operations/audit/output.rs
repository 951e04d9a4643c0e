//! Rotation, and outputs that hang, fail or are invalid.

use std::fs::{self, File};
use std::io::{self, BufRead as _, Seek as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};

use rustix::fs::{CWD, Mode};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use serde_json::json;
use testkit::grpc::Clients;
use testkit::{Server, own, wait};

use super::{Log, metric, parse, put, txn};

/// Makes a write whose record has about 330 kB, and returns its revision.
async fn write_large_record(server: &Server) -> i64 {
    let key = |index| [&[index][..], &[0xff; 511]].concat();
    let request = txn((0..128).map(|index| put(key(index))));
    let response = Clients::new(&server.url()).kv.txn(request).await;
    response.unwrap().into_inner().header.unwrap().revision
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hung_output_blocks_nothing_and_the_gap_is_counted() {
    let log = Log::new();
    rustix::fs::mkfifoat(CWD, &log.path, Mode::RWXU).unwrap();
    let mut server = log.server(&[]).start().unwrap();
    while metric(&server, "stele_audit_records_dropped_total") < 3 {
        assert!(
            write_large_record(&server).await < 100,
            "the queue is unbounded"
        );
    }
    server.wait_for_log("the audit log is slow");
    let lines = io::BufReader::new(File::open(&log.path).unwrap()).lines();
    for (line, sequence) in lines.zip(1..) {
        let record = &parse(&(line.unwrap() + "\n"))[0];
        if record["method"] == "AuditGap" {
            assert_eq!(record["dropped"], 3);
            assert_eq!(record["seq"], sequence + 3);
            break;
        }
        assert_eq!(record["seq"], sequence);
    }
    for _ in 0..4 {
        write_large_record(&server).await;
    }
    server.stop();
    assert!(
        server
            .log()
            .contains("stopped before the last audit records were written")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_in_the_log_before_its_response() {
    let log = Log::new();
    let mut server = log.server(&[]).start().unwrap();
    let write = async |client: usize| {
        let mut clients = Clients::new(&server.url());
        let mut late = 0;
        for round in 0..20 {
            let revision = clients
                .put(&format!("{client}/{round}"), "v")
                .await
                .unwrap();
            late += usize::from(!log.text().contains(&format!("\"revision\":{revision}}}\n")));
        }
        late
    };
    let late = futures_util::future::join_all((0..8).map(write)).await;
    let mut kv = Clients::new(&server.url()).kv;
    kv.delete_range(client::delete_prefix("0/")).await.unwrap();
    let is_slow = |server: &Server| server.log().contains("the audit log is slow");
    server.kill();
    // A starved machine looks like an output that hangs.
    if !is_slow(&server) {
        assert_eq!(late, [0; 8]);
        let deletion = json!({ "method": "DeleteRange", "deleted": 20 });
        assert_eq!(log.matching(&deletion).len(), 1);
    }
}

#[test]
fn a_full_disk_and_a_partial_last_line_damage_no_record() {
    // The limit on file sizes stands in for the full disk, so the log must be the largest file.
    const HOLE_BYTES: u64 = 1 << 30;
    let log = Log::new();
    File::create(&log.path)
        .unwrap()
        .set_len(HOLE_BYTES)
        .unwrap();
    let mut server = log.server(&["--audit-log-maxsize=2000"]).start().unwrap();
    let pid = Pid::from_raw(server.pid().unwrap() as i32);
    let original = getrlimit(Resource::Fsize);
    let current = Some(HOLE_BYTES + 300);
    prlimit(
        pid,
        Resource::Fsize,
        Rlimit {
            current,
            ..original
        },
    )
    .unwrap();
    let etcdctl = server.etcdctl(own::etcdctl());
    etcdctl.ok(&["put", &"a".repeat(300), "v"]);
    server.wait_for_log("failed to write the audit log");
    assert!(metric(&server, "stele_audit_write_failures_total") > 0);
    etcdctl.ok(&["del", "b"]);
    prlimit(pid, Resource::Fsize, original).unwrap();
    server.wait_for_log("resumed writing the audit log");
    server.stop();

    let mut file = File::open(&log.path).unwrap();
    file.seek(io::SeekFrom::Start(HOLE_BYTES)).unwrap();
    let records = parse(
        io::read_to_string(file)
            .unwrap()
            .strip_prefix('\n')
            .unwrap(),
    );
    let methods: Vec<_> = records.iter().map(|record| &record["method"]).collect();
    assert_eq!(methods[..3], ["AuditStarted", "Put", "DeleteRange"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn rotation_keeps_the_newest_records_in_private_files() {
    let log = Log::new();
    let server = log
        .server(&["--audit-log-maxsize=1", "--audit-log-maxbackup=1"])
        .start()
        .unwrap();
    let files = || -> Vec<_> {
        let entries = fs::read_dir(log.dir.path()).unwrap();
        entries.map(|entry| entry.unwrap().path()).collect()
    };
    // A file holds three such records. A cleanup that overlaps a rotation is completed by the next.
    let mut revision = 0;
    while revision < 9 || revision % 3 != 0 || files().len() > 2 {
        assert!(revision < 100, "old files are not deleted");
        revision = write_large_record(&server).await;
        let end = format!("\"revision\":{revision}}}\n");
        let written = || {
            fs::read_to_string(&log.path)
                .ok()
                .filter(|text| text.ends_with(&end))
        };
        wait::until(wait::TIMEOUT, written).unwrap();
    }
    let mut revisions = Vec::new();
    for file in files() {
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o077, 0);
        let records = parse(&fs::read_to_string(file).unwrap());
        revisions.extend(
            records
                .iter()
                .filter_map(|record| record["revision"].as_i64()),
        );
    }
    revisions.sort_unstable();
    assert_eq!(revisions, [4, 3, 2, 1, 0].map(|age| revision - age));
}

#[test]
fn the_log_can_be_on_standard_output_or_in_a_new_data_directory() {
    let server = Server::builder(own::etcd())
        .arg("--audit-log=stdout")
        .start()
        .unwrap();
    server.wait_for_log(r#""method":"AuditStarted""#);

    let mut log = Log::new();
    let data_dir = log.dir.path().join("data");
    log.path = data_dir.join("audit.log");
    let _server = log.server(&[]).data_dir(data_dir).start().unwrap();
    log.expect(&json!({ "method": "AuditStarted" }));
}

#[test]
fn a_deleted_file_is_created_again() {
    let log = Log::new();
    let server = log.server(&[]).start().unwrap();
    log.expect(&json!({ "method": "AuditStarted" }));
    fs::remove_file(&log.path).unwrap();
    server.etcdctl(own::etcdctl()).ok(&["put", "k", "v"]);
    server.wait_for_log("the audit log was deleted or moved");
    log.expect(&json!({ "method": "Put" }));
}

#[test]
fn the_rotated_target_of_a_link_is_opened_again() {
    let log = Log::new();
    let target = log.dir.path().join("target.log");
    File::create(&target).unwrap();
    symlink(&target, &log.path).unwrap();
    let server = log.server(&[]).start().unwrap();
    log.expect(&json!({ "method": "AuditStarted" }));
    for is_replaced in [true, false] {
        fs::rename(&target, target.with_extension("old")).unwrap();
        if is_replaced {
            File::create(&target).unwrap();
        }
        server.etcdctl(own::etcdctl()).ok(&["put", "k", "v"]);
        wait::until(wait::TIMEOUT, || target.metadata().ok()).unwrap();
        log.expect(&json!({ "method": "Put" }));
    }
    assert!(log.path.is_symlink());
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_root_creates_belong_to_the_user_of_the_member() {
    const USER: u32 = 65534;
    let mut log = Log::new();
    let data_dir = tempfile::tempdir().unwrap();
    if chown(data_dir.path(), Some(USER), Some(USER)).is_err() {
        return;
    }
    let dir = log.dir.path().join("new");
    log.path = dir.join("audit.log");
    let builder = log.server(&["--audit-log-maxsize=1"]);
    let mut server = builder.data_dir(data_dir.path()).start().unwrap();
    while fs::read_dir(&dir).unwrap().count() < 2 {
        write_large_record(&server).await;
    }
    server.stop();
    assert_eq!(dir.metadata().unwrap().uid(), USER);
    for file in fs::read_dir(&dir).unwrap() {
        assert_eq!(file.unwrap().metadata().unwrap().uid(), USER);
    }
}

#[test]
fn a_member_that_does_not_run_yet_leaves_no_file_in_the_way_of_a_restore() {
    let log = Log::new();
    let server = log.server(&["--maintenance-mode"]).spawn();
    server.wait_for_log("in maintenance mode");
    assert!(!log.path.exists());
}

#[test]
fn bad_flags_fail_before_the_member_is_created() {
    let log = Log::new();
    let data_dir = log.dir.path().join("data");
    let directory = format!("--audit-log={}", log.dir.path().display());
    for (flag, message) in [
        (directory.as_str(), "cannot open --audit-log"),
        ("--audit-log=true", "--audit-log must be a file"),
        ("--audit-log-maxsize=0", "must be at least 1"),
    ] {
        let mut server = log.server(&[flag]).data_dir(&data_dir).spawn();
        assert!(!server.wait_exit(wait::TIMEOUT).unwrap().success());
        assert!(server.log().contains(message), "{}", server.log());
        assert!(!data_dir.exists());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_another_program_truncates_is_rotated_by_its_real_size() {
    let log = Log::new();
    let server = log.server(&["--audit-log-maxsize=1"]).start().unwrap();
    for _ in 0..5 {
        let revision = write_large_record(&server).await;
        log.expect(&json!({ "revision": revision }));
        // As logrotate's `copytruncate` does.
        File::create(&log.path).unwrap();
    }
    assert_eq!(fs::read_dir(log.dir.path()).unwrap().count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_takes_an_eighth_of_a_small_data_volume() {
    let mount = testkit::need!(testkit::inject::tmpfs::Tmpfs::mount(32));
    let mut log = Log::new();
    log.path = mount.path().join("audit.log");
    let server = log
        .server(&[])
        .data_dir(mount.path().join("data"))
        .start()
        .unwrap();
    for _ in 0..14 {
        write_large_record(&server).await;
    }
    server.wait_for_log("reserved for the member's data");
    let written = parse(&log.text());
    let size = log.path.metadata().unwrap().len();
    assert!((300_000..=4 << 20).contains(&size), "{size} bytes");

    fs::remove_file(&log.path).unwrap();
    server.wait_for_log("continuing in a new file");
    let last = written.last().unwrap()["seq"].as_u64().unwrap();
    log.expect(&json!({"seq": last + 1}));
    assert!(log.matching(&json!({"seq": last})).is_empty());
    write_large_record(&server).await;
}
