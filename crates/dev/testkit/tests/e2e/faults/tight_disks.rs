//! Members on small volumes: they free WAL segments in time, lose no acknowledged write, and leave a
//! directory on which etcd starts.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;

use disk::{Fs as _, OpenOptions, RealFs};
use testkit::grpc::Clients;
use testkit::inject::tmpfs::Tmpfs;
use testkit::{Cluster, Etcdctl, Server, Version, files, interop, need, own, wait};

const PURGED_EARLY: &str = "purged a WAL segment early";

fn start(mount: &Tmpfs, args: &[&str]) -> Server {
    let builder = Server::builder(own::etcd()).data_dir(mount.path().join("data"));
    let has_room = RealFs.free_space(mount.path()).unwrap() > 4 * wal::SEGMENT_SIZE;
    let server = builder.args(args).start().unwrap();
    if has_room {
        // The free space is stable only once the next segment is preallocated.
        let next = server.data_dir().join("member/wal/0.tmp");
        let is_allocated = || (fs::metadata(&next).ok()?.len() == wal::SEGMENT_SIZE).then_some(());
        wait::until(wait::TIMEOUT, is_allocated).unwrap();
    }
    server
}

/// Fills the volume with a foreign file, except for `mebibytes`.
fn leave_free(mount: &Tmpfs, mebibytes: u64) {
    let filler = RealFs
        .open(&mount.path().join("filler"), OpenOptions::create())
        .unwrap();
    filler.set_len(0).unwrap();
    let free = RealFs.free_space(mount.path()).unwrap();
    filler.allocate(free - (mebibytes << 20)).unwrap();
}

/// Leaves this many inodes free.
fn limit_inodes(mount: &Tmpfs, free: u64) {
    let stats = rustix::fs::statvfs(mount.path()).unwrap();
    let count = stats.f_files - stats.f_ffree + free;
    let status = Command::new("mount")
        .arg(format!("-oremount,nr_inodes={count}"))
        .arg(mount.path())
        .status();
    assert!(status.unwrap().success());
}

fn segments(server: &Server) -> usize {
    let entries = fs::read_dir(server.data_dir().join("member/wal")).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    paths
        .filter(|path| path.extension() == Some("wal".as_ref()))
        .count()
}

/// Repeats a request that may time out on a busy machine.
async fn retry<T>(mut request: impl AsyncFnMut() -> Result<T, tonic::Status>) -> T {
    let begin = std::time::Instant::now();
    loop {
        match request().await {
            Ok(response) => return response,
            Err(error) => assert!(begin.elapsed() < wait::TIMEOUT, "{error}"),
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}

/// For each number, adds a small key to the database and 1 MB to the WAL.
async fn write(server: &Server, numbers: std::ops::Range<u32>) {
    let mut clients = Clients::new(&server.url());
    let absent = "x".repeat(1_000_000);
    for number in numbers {
        retry(async || clients.delete(&absent).await).await;
        retry(async || clients.put(&number.to_string(), "v").await).await;
    }
}

async fn assert_written(server: &Server, count: u32) {
    let mut clients = Clients::new(&server.url());
    for number in 0..count {
        let (found, _) = retry(async || clients.get(&number.to_string(), 0).await).await;
        assert!(found.is_some(), "key {number} is lost");
    }
}

/// Without timed commits, the newest writes are only in the WAL at each kill.
#[tokio::test]
async fn member_writes_more_than_its_volume_holds_and_etcd_starts_after_a_kill() {
    let real = need!(interop::etcd(Version::V37));
    let mount = need!(Tmpfs::mount(220));
    let mut server = start(&mount, &["--backend-batch-interval=1h"]);
    for (from, to) in [(0, 65), (65, 137), (137, 290)] {
        server.kill();
        server.restart().unwrap();
        write(&server, from..to).await;
    }
    server.wait_for_log(PURGED_EARLY);
    server.wait_storage_version();
    write(&server, 290..292).await;
    server.kill();
    mount.resize(400);
    server.restart_as(real).unwrap();
    assert_written(&server, 292).await;
}

#[tokio::test]
async fn start_on_a_full_volume_frees_segments_unless_all_must_be_kept() {
    let mount = need!(Tmpfs::mount(300));
    let mut server = start(&mount, &["--max-wals=0", "--snapshot-count=10"]);
    write(&server, 0..140).await;
    server.kill();
    server.restart().unwrap();
    server.kill();
    assert_eq!(segments(&server), 3);
    leave_free(&mount, 0);
    server.set_args(&[]);
    server.restart().unwrap();
    write(&server, 140..141).await;
    wait::until(wait::TIMEOUT, || (segments(&server) == 1).then_some(())).unwrap();
    server.kill();
    server.restart().unwrap();
    assert_written(&server, 141).await;
}

/// Stops a member with `--max-wals=0` and takes every free block, also those that its next start
/// would gain from the preallocated space. The start has the default flags.
fn stop_and_fill(server: &mut Server, mount: &Tmpfs) {
    server.stop();
    let (segment, end) = last_segment(&mount.path().join("data"));
    // The hard state and the snapshot record need part of a block.
    segment.set_len(end + 4096).unwrap();
    leave_free(mount, 0);
    server.remove_arg("--max-wals=0");
}

/// Adds 8 MB to the database, and waits until they are committed.
async fn grow_database(server: &Server) {
    let mut clients = Clients::new(&server.url());
    let value = "x".repeat(1_000_000);
    for _ in 0..8 {
        retry(async || clients.put("large", &value).await).await;
    }
    // An auth change commits the database.
    let timeouts = ["--command-timeout=60s", "--dial-timeout=60s"];
    let etcdctl = server.etcdctl(own::etcdctl());
    etcdctl.ok(&["role", "add", "any", timeouts[0], timeouts[1]]);
}

#[tokio::test]
async fn start_without_a_free_block_or_inode_frees_the_applied_segments() {
    let real = need!(interop::etcd(Version::V37));
    let mount = need!(Tmpfs::mount(300));
    let mut server = start(&mount, &["--max-wals=0"]);
    write(&server, 0..66).await;
    stop_and_fill(&mut server, &mount);
    limit_inodes(&mount, 0);
    server.restart().unwrap();
    assert_eq!(segments(&server), 1);
    limit_inodes(&mount, 100);
    grow_database(&server).await;
    server.kill();
    mount.resize(500);
    server.restart_as(real).unwrap();
    assert_written(&server, 66).await;
}

#[tokio::test]
async fn start_frees_the_applied_segments_in_a_separate_wal_directory() {
    let mount = need!(Tmpfs::mount(300));
    let dir = mount.path().join("data/member/wal");
    let flags = ["--max-wals=0", &format!("--wal-dir={}", dir.display())];
    let mut server = Server::builder(own::etcd()).args(&flags).start().unwrap();
    write(&server, 0..66).await;
    stop_and_fill(&mut server, &mount);
    server.restart().unwrap();
    grow_database(&server).await;
    assert_written(&server, 66).await;
}

#[tokio::test]
async fn cluster_serves_again_after_all_its_volumes_were_full() {
    let mount = || Tmpfs::mount(220);
    let mounts = [need!(mount()), need!(mount()), need!(mount())];
    let mut cluster = Cluster::start(&vec![own::etcd(); 3], &["--max-wals=0"]);
    for (server, mount) in cluster.servers.iter_mut().zip(&mounts) {
        super::disruptions::move_to(server, mount);
    }
    write(&cluster.servers[0], 0..66).await;
    assert_written(&cluster.servers[2], 66).await;
    stop_and_fill(&mut cluster.servers[2], &mounts[2]);
    write(&cluster.servers[0], 66..67).await;
    assert_written(&cluster.servers[1], 67).await;
    for (server, mount) in cluster.servers.iter_mut().zip(&mounts).take(2) {
        stop_and_fill(server, mount);
    }
    cluster.servers.iter_mut().for_each(Server::respawn);
    for server in &mut cluster.servers {
        server.wait_ready().unwrap();
        assert_written(server, 67).await;
    }
    grow_database(&cluster.servers[0]).await;
    cluster.assert_same_history().await;
}

#[tokio::test]
async fn no_early_snapshot_is_taken_unless_it_frees_a_segment() {
    let mount = need!(Tmpfs::mount(220));
    let server = start(&mount, &[]);
    write(&server, 0..20).await;
    assert!(!server.log().contains("triggering snapshot"));
}

#[tokio::test]
async fn unused_segment_leaves_the_last_room_to_the_database() {
    let mount = need!(Tmpfs::mount(126));
    let builder = Server::builder(own::etcd()).data_dir(mount.path().join("data"));
    let server = builder.start().unwrap();
    let mut clients = Clients::new(&server.url());
    let value = "x".repeat(1_000_000);
    for _ in 0..10 {
        retry(async || clients.put("large", &value).await).await;
    }
    // The second segment does not fit beside the first, and must grow instead.
    write(&server, 0..80).await;
    server.wait_for_log(PURGED_EARLY);
    assert_written(&server, 80).await;
    assert!(!server.log().contains("a lagging member"));
}

#[tokio::test]
async fn neither_a_cut_nor_a_restart_takes_the_last_room() {
    let mount = need!(Tmpfs::mount(170));
    let mut server = start(&mount, &[]);
    let assert_room = || assert!(RealFs.free_space(mount.path()).unwrap() > 50 << 20);
    write(&server, 0..62).await;
    leave_free(&mount, 67);
    write(&server, 62..66).await;
    assert_room();
    server.kill();
    server.set_args(&["--max-wals=0"]);
    server.restart().unwrap();
    assert_room();
}

#[tokio::test]
async fn growing_segment_takes_writes_while_the_volume_is_briefly_full() {
    let mount = need!(Tmpfs::mount(170));
    // The database is on another volume, so that only the WAL runs out of room.
    let wal_dir = format!("--wal-dir={}/wal", mount.path().display());
    let mut server = Server::builder(own::etcd())
        .args(&[&wal_dir])
        .start()
        .unwrap();
    server.stop();
    server.restart().unwrap();
    // The volume is full after a restart, and again beyond the first reserve.
    for (from, full_at) in [(0, 0), (2, 10)] {
        write(&server, from..full_at).await;
        leave_free(&mount, 0);
        write(&server, full_at..full_at + 2).await;
        leave_free(&mount, 80);
    }
    server.kill();
    server.restart().unwrap();
    assert_written(&server, 12).await;
}

/// Without free inodes, a tmpfs cannot create an empty file, like a full XFS.
#[tokio::test]
async fn start_frees_segments_before_it_creates_a_file() {
    let mount = need!(Tmpfs::mount(300));
    let mut server = start(&mount, &["--max-wals=0", "--snapshot-count=4"]);
    write(&server, 0..72).await;
    server.stop();
    leave_free(&mount, 0);
    limit_inodes(&mount, 0);
    server.set_args(&[]);
    server.restart().unwrap();
    assert_written(&server, 72).await;
}

#[test]
fn start_deletes_a_received_database_that_it_cannot_install() {
    let mut server = Server::fresh(own::etcd());
    server.kill();
    let orphan = server
        .data_dir()
        .join("member/snap/0000000000001000.snap.db");
    let copy = orphan.with_file_name("20261230.snap.db");
    fs::write(&orphan, "").unwrap();
    fs::write(&copy, "").unwrap();
    server.restart().unwrap();
    assert!(!orphan.exists());
    assert!(copy.exists(), "an operator's copy stays");
}

#[test]
fn defragmentation_needs_no_second_full_mapping() {
    let server = Server::fresh(own::etcd());
    let pid = server.pid().unwrap().to_string();
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let size = status
        .split_once("VmSize:")
        .unwrap()
        .1
        .split_whitespace()
        .next();
    let kibibytes: u64 = size.unwrap().parse().unwrap();
    let limit = format!("--as={}", (kibibytes << 10) + (4 << 30));
    let limited = Command::new("prlimit")
        .args([&limit, "--pid", &pid])
        .status();
    assert!(limited.unwrap().success());
    let etcdctl = server.etcdctl(own::etcdctl());
    etcdctl.ok(&["defrag", "--command-timeout=60s", "--dial-timeout=60s"]);
}

/// Raft's log still lists the entries that the follower needs, but neither memory nor the WAL of
/// any member has them.
#[tokio::test]
async fn follower_gets_a_snapshot_if_its_entries_were_purged() {
    let mounts = [need!(Tmpfs::mount(220)), need!(Tmpfs::mount(220))];
    let mut cluster = Cluster::start(&vec![own::etcd(); 3], &["--memory-budget-bytes=67108864"]);
    for (server, mount) in cluster.servers.iter_mut().zip(&mounts) {
        super::disruptions::move_to(server, mount);
    }
    cluster.assert_same_history().await;
    cluster.servers[2].kill();
    write(&cluster.servers[0], 0..110).await;
    for server in &cluster.servers[..2] {
        server.wait_for_log(PURGED_EARLY);
    }
    cluster.servers[2].restart().unwrap();
    assert_written(&cluster.servers[2], 110).await;
    cluster.assert_same_history().await;
}

/// A catch-up, an automatic defragmentation and a long list each need more than a segment of room.
#[tokio::test]
async fn member_with_peers_frees_segments_well_before_its_volume_is_full() {
    let mount = need!(Tmpfs::mount(300));
    let mut cluster = Cluster::start(&vec![own::etcd(); 2], &[]);
    let server = &mut cluster.servers[0];
    super::disruptions::move_to(server, &mount);
    write(server, 0..90).await;
    server.wait_for_log(PURGED_EARLY);
}

/// Returns the last segment and the end of its records.
fn last_segment(data_dir: &Path) -> (File, u64) {
    let path = files::last_wal(data_dir);
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut end = 0;
    let mut word = [0; 8];
    loop {
        file.read_exact_at(&mut word, end).unwrap();
        match u64::from_le_bytes(word) % (1 << 56) {
            0 => return (file, end),
            length => end += 8 + length.next_multiple_of(8),
        }
    }
}

/// Appends the first sectors of a record of 8,000 bytes.
fn tear_tail(server: &Server) {
    let (file, end) = last_segment(server.data_dir());
    let frame = [&8000_u64.to_le_bytes()[..], &[b'x'; 2000]].concat();
    file.write_all_at(&frame, end).unwrap();
}

#[tokio::test]
async fn torn_tail_is_repaired_without_room_for_a_copy() {
    for free in [40, 4, 0] {
        let mount = need!(Tmpfs::mount(200));
        let mut server = start(&mount, &[]);
        write(&server, 0..6).await;
        server.kill();
        tear_tail(&server);
        leave_free(&mount, free);
        server.respawn();
        server.wait_for_log("repaired WAL");
        let copy = files::last_wal(server.data_dir()).with_extension("wal.broken");
        assert_eq!(copy.exists(), free > 0);
        // The database cannot grow on a full volume.
        if free > 0 {
            assert_written(&server, 6).await;
        }
    }
}

#[tokio::test]
async fn defragmentation_reserves_disk_space_only_for_a_running_member() {
    let mount = need!(Tmpfs::mount(300));
    let mut server = start(&mount, &[]);
    let mut clients = Clients::new(&server.url());
    let value = "x".repeat(1_000_000);
    for number in 0..30 {
        retry(async || clients.put(&number.to_string(), &value).await).await;
    }
    let etcdctl = server.etcdctl(own::etcdctl());
    let defrag = ["defrag", "--command-timeout=60s", "--dial-timeout=60s"];
    // An auth change commits the database.
    etcdctl.ok(&["role", "add", "any", defrag[1], defrag[2]]);
    leave_free(&mount, 40);
    let error = etcdctl.run(defrag).err();
    assert!(error.contains("not enough disk space"), "{error}");
    leave_free(&mount, 52);
    etcdctl.ok(&defrag);

    server.stop();
    leave_free(&mount, 40);
    let dir = format!("--data-dir={}", server.data_dir().display());
    Etcdctl::offline(own::etcdutl()).ok(&["defrag", &dir]);

    server.restart().unwrap();
    let mut clients = Clients::new(&server.url());
    for key in ["27", "28", "29"] {
        retry(async || clients.delete(key).await).await;
    }
    let revision = clients.revision().await.unwrap();
    clients.compact(revision, true).await.unwrap();
    server.stop();
    leave_free(&mount, 38);
    server.set_args(&["--bootstrap-defrag-threshold-megabytes=1"]);
    server.restart().unwrap();
    assert!(!server.log().contains("Skipping defragmentation"));
    assert_written(&server, 27).await;
}
