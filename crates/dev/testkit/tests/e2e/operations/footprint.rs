//! A member's threads, descriptors and disk reads do not follow the size of its host.

use std::fs::{self, File};
use std::net::TcpStream;
use std::process::Command;

use api::etcdserverpb as pb;
use tempfile::TempDir;
use testkit::grpc::Clients;
use testkit::proxy::{Kind, Proxy};
use testkit::{Builder, Server, Skip, need, own, wait};

/// A library that shows a process 96 cores, and no cgroup that would limit them.
const MANY_CORES: &str = r#"
    #include <fcntl.h>
    #include <string.h>
    int sched_getaffinity(int pid, size_t size, char *set) {
        memset(set, 0, size);
        memset(set, 255, 12);
        return 0;
    }
    int open64(const char *path, int flags, int mode) {
        return openat(AT_FDCWD, strcmp(path, "/proc/self/cgroup") ? path : "", flags, mode);
    }"#;

/// A library that hides the size of the memory, so that no database is taken to fit into it.
const UNKNOWN_MEMORY: &str = r#"
    #include <fcntl.h>
    #include <string.h>
    int open64(const char *path, int flags, int mode) {
        int is_hidden = !strcmp(path, "/proc/self/cgroup") || !strcmp(path, "/proc/meminfo");
        return openat(AT_FDCWD, is_hidden ? "" : path, flags, mode);
    }"#;

/// Compiles a library for `LD_PRELOAD`, and returns its path.
fn library(dir: &TempDir, source: &str) -> Result<String, Skip> {
    fs::write(dir.path().join("host.c"), source).unwrap();
    let compiled = Command::new("cc")
        .args(["-shared", "-fPIC", "-o", "host.so", "host.c"])
        .current_dir(dir)
        .status();
    assert!(
        compiled
            .map_err(|_| Skip::new("needs a C compiler"))?
            .success()
    );
    Ok(dir.path().join("host.so").display().to_string())
}

fn on_large_host(dir: &TempDir) -> Result<Builder, Skip> {
    Ok(Server::builder(own::etcd()).env("LD_PRELOAD", library(dir, MANY_CORES)?.as_str()))
}

fn proc_entries(server: &Server, dir: &str) -> impl Iterator<Item = fs::DirEntry> {
    fs::read_dir(format!("/proc/{}/{dir}", server.pid().unwrap()))
        .unwrap()
        .flatten()
}

/// Returns the number after `label` in a file of `/proc`.
fn proc_number(path: &str, label: &str) -> Result<u64, Skip> {
    let content = fs::read_to_string(path).unwrap_or_default();
    let number = content
        .lines()
        .find_map(|line| line.strip_prefix(label)?.trim().parse().ok());
    number.ok_or_else(|| Skip::new(format!("the kernel does not report {label}")))
}

#[test]
fn thread_pools_are_bounded_on_a_large_host() {
    let dir = TempDir::new().unwrap();
    for (args, expected) in [(&[][..], [6, 3]), (&["--max-cores=20"], [20, 10])] {
        let server = need!(on_large_host(&dir)).args(args).start().unwrap();
        let count = |prefix| {
            let names = proc_entries(&server, "task")
                .flat_map(|task| fs::read_to_string(task.path().join("comm")));
            names.filter(|name| name.starts_with(prefix)).count()
        };
        let counts = || ["frontend-", "passwords-"].map(count);
        wait::until(wait::TIMEOUT, || (counts() == expected).then_some(()));
        assert_eq!(counts(), expected);
    }
}

#[tokio::test]
async fn proxy_threads_are_bounded_on_a_large_host() {
    let dir = TempDir::new().unwrap();
    let wrapper = [
        "env".to_owned(),
        format!("LD_PRELOAD={}", need!(library(&dir, MANY_CORES))),
    ];
    let server = Server::fresh(own::etcd());
    for kind in [Kind::Gateway, Kind::Grpc] {
        for (args, expected) in [(&[][..], 6..20), (&["--max-cores=20"], 20..34)] {
            let proxy =
                Proxy::start_wrapped(&wrapper, &own::etcd(), kind, &[server.endpoint()], args);
            proxy.clients().revision().await.unwrap();
            let threads = fs::read_dir(format!("/proc/{}/task", proxy.pid()))
                .unwrap()
                .count();
            assert!(expected.contains(&threads), "{kind:?} has {threads}");
        }
    }
}

#[test]
fn huge_pages_are_off() {
    let server = Server::fresh(own::etcd());
    let status = format!("/proc/{}/status", server.pid().unwrap());
    assert_eq!(need!(proc_number(&status, "THP_enabled:")), 0);
}

#[tokio::test]
async fn connection_leak_leaves_descriptors_for_files_with_many_threads() {
    let dir = TempDir::new().unwrap();
    let server = need!(on_large_host(&dir))
        .args(&["--max-cores=48", "--snapshot-count=5"])
        .wrapper(&["prlimit", "--nofile=370:370"])
        .start()
        .unwrap();
    let mut clients = Clients::new(&server.url());
    clients.put("k", "v").await.unwrap();
    let open = || proc_entries(&server, "fd").count();
    let connect = |_| TcpStream::connect(server.endpoint()).unwrap();
    let _leaked: Vec<_> = (0..130).map(connect).collect();
    wait::until(wait::TIMEOUT, || (open() > 240).then_some(())).unwrap();
    for _ in 0..20 {
        clients.put("k", "v").await.unwrap();
    }
    assert!(open() < 300, "{} descriptors are open", open());
}

#[tokio::test]
async fn compaction_does_not_wait_for_the_batch_interval() {
    let args = ["--backend-batch-interval=1h", "--compaction-batch-limit=5"];
    let server = Server::builder(own::etcd()).args(&args).start().unwrap();
    let mut clients = Clients::new(&server.url());
    let mut revision = 0;
    for _ in 0..20 {
        revision = clients.put("k", "v").await.unwrap();
    }
    clients.compact(revision, false).await.unwrap();
    server.wait_for_log("finished scheduled compaction");
}

/// Returns the bytes that a lookup of `key` reads from the disk when nothing is cached.
fn cold_read_bytes(db: &bbolt::Db, file: &File, key: u32) -> Result<u64, Skip> {
    let read = || proc_number("/proc/thread-self/io", "read_bytes:");
    let tx = db.read().unwrap();
    tx.release_memory();
    rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    let before = read()?;
    let value = tx.get_without_read_ahead(b"key", &key.to_be_bytes());
    assert_eq!(value.unwrap().unwrap(), [key as u8; 2000]);
    match read()? - before {
        0 => Err(Skip::new("the target directory is not on a local disk")),
        bytes => Ok(bytes),
    }
}

#[test]
fn cold_lookup_reads_a_few_pages() {
    let dir = TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let path = dir.path().join("db");
    let open = || {
        // The scan requests the branches, and a page is requested only twice a second.
        let options = bbolt::Options {
            max_scan_at_open_bytes: 0,
            ..bbolt::Options::default()
        };
        bbolt::Db::open(std::sync::Arc::new(disk::RealFs), &path, options).unwrap()
    };
    let db = open();
    let mut tx = db.write().unwrap();
    let mut bucket = tx.create_bucket_if_missing(b"key").unwrap();
    for key in 0..2000_u32 {
        // In the second half, some values have large neighbours.
        let len = if key > 1000 && key % 100 == 0 {
            500_000
        } else {
            2000
        };
        bucket
            .put(&key.to_be_bytes(), &vec![key as u8; len])
            .unwrap();
    }
    tx.commit().unwrap();
    drop(db);
    for keys in [[301, 501, 701], [1301, 1501, 1701]] {
        // The minimum excludes reads of this binary's code and of file system metadata.
        let mut pages = u64::MAX;
        for key in keys {
            let db = open();
            // No installation can make a file system count its reads, so CI may skip this too.
            let bytes = match cold_read_bytes(&db, &File::open(&path).unwrap(), key) {
                Ok(bytes) => bytes,
                Err(reason) => return testkit::skip::report(&reason),
            };
            pages = pages.min(bytes / u64::from(db.page_size()));
        }
        assert!(pages <= 16, "{pages} pages");
    }
}

/// Returns how often the threads that run whole scans have waited for work.
fn scan_thread_waits(server: &Server) -> Result<u64, Skip> {
    let runs_scans = |task: &fs::DirEntry| {
        let name = fs::read_to_string(task.path().join("comm")).unwrap_or_default();
        ["bulk-0\n", "bulk-1\n"].contains(&name.as_str())
    };
    let waits = |task: fs::DirEntry| {
        let status = task.path().join("status").display().to_string();
        proc_number(&status, "voluntary_ctxt_switches:")
    };
    let tasks = proc_entries(server, "task").filter(runs_scans);
    tasks.map(waits).sum()
}

/// Each visit to a scan thread can wait for other clients' scans, so a list may need only one.
#[tokio::test]
async fn list_on_a_small_host_does_not_queue_behind_scans_for_each_piece() {
    const KEYS: usize = 12_000;
    let dir = TempDir::new().unwrap();
    let library = need!(library(&dir, UNKNOWN_MEMORY));
    // The size of RangeStream's chunks follows this limit.
    let builder = Server::builder(own::etcd()).arg("--max-request-bytes=600000");
    let server = builder.env("LD_PRELOAD", &library).start().unwrap();
    let mut clients = Clients::new(&server.url());
    let put = |number| pb::RequestOp {
        request: Some(pb::request_op::Request::RequestPut(pb::PutRequest {
            key: format!("k{number:05}").into(),
            value: vec![0; 250].into(),
            ..Default::default()
        })),
    };
    for first in (0..KEYS).step_by(100) {
        let txn = pb::TxnRequest {
            success: (first..first + 100).map(put).collect(),
            ..Default::default()
        };
        clients.kv.txn(txn).await.unwrap();
    }
    let all = pb::RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        ..Default::default()
    };
    let before = need!(scan_thread_waits(&server));
    let stream = clients.kv.range_stream(all.clone()).await.unwrap();
    let mut stream = stream.into_inner();
    let mut keys = 0;
    while let Some(chunk) = stream.message().await.unwrap() {
        keys += chunk.range_response.unwrap().kvs.len();
    }
    assert_eq!(keys, KEYS);
    // The stream has eight large chunks. A thread may not have been idle yet before them.
    let waits = need!(scan_thread_waits(&server)) - before;
    assert!(waits < 5, "{waits} waits");
    let list = clients.kv.range(all).await.unwrap().into_inner();
    assert_eq!(list.kvs.len(), KEYS);
    // The response has over 40 pieces. One job can also wait for a few locks.
    let waits = need!(scan_thread_waits(&server)) - before;
    assert!(waits < 20, "{waits} waits");
}
