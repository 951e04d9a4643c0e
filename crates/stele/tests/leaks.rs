//! Stopped servers leave nothing behind, and running ones do not change the process. This file has
//! one test, because it inspects the whole process. `outside.rs` also builds it in a crate outside
//! the workspace.

// The test uses the real clock.
#![allow(clippy::disallowed_methods)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::net::TcpStream;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use client::api::etcdserverpb::{DefragmentRequest, WatchCreateRequest};
use client::put;
use stele::{Builder, Cluster, StopReason};

const CYCLES: usize = 100;
/// Heap growth that the whole test may cause. The metrics of one member alone take more.
const MAX_HEAP_GROWTH_BYTES: usize = 32 << 10;
/// Anonymous mappings that the C library may keep for reuse, such as stacks and arenas. Leaking one
/// per cycle exceeds this.
const MAX_MAPPING_GROWTH: usize = CYCLES - 1;

static HEAP_BYTES: AtomicUsize = AtomicUsize::new(0);

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

// SAFETY: every call is passed to the system allocator unchanged.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        HEAP_BYTES.fetch_add(layout.size(), Ordering::Relaxed);
        // SAFETY: the caller upholds the contract of `alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        HEAP_BYTES.fetch_sub(layout.size(), Ordering::Relaxed);
        // SAFETY: the caller upholds the contract of `dealloc`.
        unsafe { System.dealloc(pointer, layout) }
    }
}

fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

fn list(dir: impl AsRef<Path>, describe: impl Fn(&Path) -> String) -> Vec<String> {
    let entries = std::fs::read_dir(dir).unwrap();
    let mut items: Vec<_> = entries.map(|e| describe(&e.unwrap().path())).collect();
    items.sort();
    items
}

/// The resources that must be equal before and after a server.
#[derive(Debug, PartialEq)]
struct Resources {
    threads: Vec<String>,
    descriptors: Vec<String>,
    data_mappings: Vec<String>,
    temp_files: Vec<String>,
}

impl Resources {
    fn now(temp: &Path) -> Self {
        let maps = read("/proc/self/maps");
        let of_data = maps
            .lines()
            .filter(|line| line.contains(temp.to_str().unwrap()));
        let target = |link: &Path| link.read_link().unwrap_or_default().display().to_string();
        Self {
            threads: list("/proc/self/task", |task| read(task.join("comm"))),
            descriptors: list("/proc/self/fd", target),
            data_mappings: of_data.map(str::to_owned).collect(),
            temp_files: list(temp, |file| file.display().to_string()),
        }
    }

    /// Asserts that the process is back at this state. Files are released before a stop returns.
    /// The client closes its sockets in the background, and the kernel lists a joined thread for a
    /// moment longer.
    async fn assert_restored(&self, temp: &Path) {
        let mut now = Self::now(temp);
        let is_data = |target: &String| target.contains(temp.to_str().unwrap());
        assert!(!now.descriptors.iter().any(is_data), "{now:?}");
        assert!(
            now.data_mappings.is_empty() && now.temp_files.is_empty(),
            "{now:?}"
        );
        let deadline = Instant::now() + Duration::from_mins(1);
        while now != *self && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(1)).await;
            now = Self::now(temp);
        }
        assert_eq!(now, *self);
    }
}

/// Returns the limits, the umask, and the ignored and caught signals. The real-time signals are
/// left out, because the C library installs a handler for one with the first thread.
fn process_settings() -> (String, Vec<String>) {
    let status = read("/proc/self/status");
    let settings = status
        .lines()
        .filter_map(|line| match line.split_once(":\t")? {
            ("Umask", mask) => Some(mask.to_owned()),
            ("SigIgn" | "SigCgt", mask) => {
                Some(format!("{:x}", u64::from_str_radix(mask, 16).ok()? << 33))
            }
            _ => None,
        });
    (read("/proc/self/limits"), settings.collect())
}

/// Starts a server and stops it in one of three ways, with a watcher and an idle connection open.
/// Returns how long it took to become ready.
async fn cycle(number: usize) -> Duration {
    let began = Instant::now();
    let server = Builder::test().start().await.unwrap();
    server.ready().await.unwrap();
    let took = began.elapsed();
    let client = server.client().await.unwrap();
    let request = WatchCreateRequest {
        key: "key".into(),
        ..Default::default()
    };
    let mut watch = client.watch(request).await.unwrap();
    client.put(put("key", "value")).await.unwrap();
    watch.next().await.unwrap().unwrap();
    if number.is_multiple_of(25) {
        // Replacing a large file starts the thread that truncates the old one.
        for _ in 0..4 {
            client.put(put("large", vec![0; 1 << 20])).await.unwrap();
        }
        client
            .defragment(DefragmentRequest::default())
            .await
            .unwrap();
    }
    let address = server.addresses().endpoints[0].trim_start_matches("http://");
    let _idle = TcpStream::connect(address).unwrap();
    match number % 3 {
        0 => assert_eq!(server.shutdown().await, StopReason::Shutdown),
        1 => assert_eq!(server.abort().await, StopReason::Shutdown),
        _ => drop(server),
    }
    took
}

/// Runs a cluster with a restart, and a start that fails after it has opened the database.
async fn other_paths() {
    let mut cluster = Cluster::start(3).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let restarted = cluster.restart(leader).await.unwrap();
    restarted.ready().await.unwrap();
    drop(cluster);
    let failing = Builder::test().set("auth-token", "jwt").start();
    failing.await.unwrap_err();
}

async fn check(temp: &Path) {
    let settings = process_settings();
    let before = Resources::now(temp);
    let server = Builder::test().start().await.unwrap();
    server.ready().await.unwrap();
    assert_eq!(process_settings(), settings);
    drop(server);
    let error = Builder::test()
        .read_environment()
        .start()
        .await
        .unwrap_err();
    assert!(error.to_string().contains("ETCD_MAX_WALS"), "{error}");

    // The first servers initialize tables that last as long as the process.
    cycle(0).await;
    other_paths().await;
    before.assert_restored(temp).await;
    let mut ready_times = Vec::with_capacity(CYCLES);
    let mappings = || read("/proc/self/maps").lines().count();
    let mapped = mappings();
    let allocated = HEAP_BYTES.load(Ordering::Relaxed);
    for number in 0..CYCLES {
        ready_times.push(cycle(number).await);
        before.assert_restored(temp).await;
    }
    other_paths().await;
    before.assert_restored(temp).await;
    // The tasks of the last client end without closing anything, so wait for them, too.
    let tasks = tokio::runtime::Handle::current().metrics();
    while tasks.num_alive_tasks() > 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }

    let heap = HEAP_BYTES.load(Ordering::Relaxed).saturating_sub(allocated);
    let mapped = mappings().saturating_sub(mapped);
    ready_times.sort();
    let median = ready_times[CYCLES / 2];
    let longest = ready_times[CYCLES - 1];
    println!("ready in {median:?} (median), {longest:?} (longest)");
    println!("growth: {heap} heap bytes, {mapped} mappings");
    assert!(heap <= MAX_HEAP_GROWTH_BYTES && mapped <= MAX_MAPPING_GROWTH);
}

#[test]
fn hundred_servers_leave_the_process_as_it_was() {
    let temp = tempfile::tempdir().unwrap();
    // SAFETY: this is the process's only test, and it has started no thread yet. The harness's main
    // thread only waits for it.
    unsafe {
        std::env::set_var("TMPDIR", temp.path());
        std::env::set_var("ETCD_MAX_WALS", "invalid");
    }
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().unwrap();
    runtime.block_on(check(&temp.path().canonicalize().unwrap()));
}
