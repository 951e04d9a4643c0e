//! Long-running commands beside etcd's: neither depends on the consumer of its output.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Stdio};
use std::time::Duration;

use client::api::etcdserverpb as pb;
use client::{Client, put};
use rustix::process::{Pid, Signal, kill_process};
use testkit::{Etcdctl, Server, Version, guard, interop, need, own, wait};
use tokio::time::{sleep, timeout};

use super::running::{Running, wait_for_line};
use super::{TIMEOUT, client_of, metric, start};

/// The last value of the watched key, which counts from 0.
const LAST: usize = 100;
/// A TTL in seconds that outlasts a restart on a busy machine.
const TTL: i64 = 30;

/// A command whose output is full from the start. Killed when dropped.
struct Blocked {
    child: Child,
    output: UnixStream,
}

impl Blocked {
    fn start(etcdctl: &Etcdctl, line: &str) -> Self {
        let (output, mut full) = UnixStream::pair().unwrap();
        output.set_read_timeout(Some(TIMEOUT)).unwrap();
        full.set_nonblocking(true).unwrap();
        while full.write(&[b'\n'; 64]).is_ok() {}
        full.set_nonblocking(false).unwrap();
        let full = OwnedFd::from(full);
        let mut command = etcdctl.command(line.split(' '));
        command.stdout(full.try_clone().unwrap());
        if etcdctl.binary == own::etcdctl() {
            command.env("ETCDCTL_DEBUG", "true").stderr(full);
        } else {
            // etcd's client waits for its log.
            command.stderr(Stdio::null());
        }
        let child = command.spawn().unwrap();
        guard::watch(&child);
        Self { child, output }
    }

    /// Reads the output, and checks that it has all values in order, each between two `quote`s.
    #[track_caller]
    fn assert_prints_all_values(&self, quote: &str) {
        let lines = BufReader::new(&self.output).lines().map_while(Result::ok);
        let value = |line: String| line.strip_prefix(quote)?.strip_suffix(quote)?.parse().ok();
        let values: Vec<usize> = lines.filter_map(value).take(LAST + 1).collect();
        assert_eq!(values, (0..=LAST).collect::<Vec<_>>());
    }

    fn exit_code(&mut self) -> i32 {
        let status = wait::until(TIMEOUT, || self.child.try_wait().unwrap());
        testkit::etcdctl::code(status.expect("the command exits"))
    }
}

impl Drop for Blocked {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        guard::release(self.child.id());
    }
}

/// The long-running commands of one tool.
struct Commands {
    watch: Blocked,
    exec: Blocked,
    listen: Blocked,
    holders: [Blocked; 2],
    _others: [Blocked; 2],
}

impl Commands {
    fn start(etcdctl: &Etcdctl, name: &str, destination: &Server) -> Self {
        let start = |line: &str| Blocked::start(etcdctl, line);
        let granted = etcdctl.ok(&["lease", "grant", &TTL.to_string()]);
        let lease = granted.split(' ').nth(1).unwrap();
        let to = destination.endpoint();
        Self {
            watch: start("watch --rev=2 k/1"),
            exec: start("watch --rev=2 k/1 -- printenv ETCD_WATCH_VALUE"),
            listen: start("elect --listen k"),
            holders: [
                start(&format!("lock --ttl={TTL} {name}/lock")),
                start(&format!("elect {name}/election proposal")),
            ],
            _others: [
                start(&format!("lease keep-alive {lease}")),
                start(&format!(
                    "make-mirror --rev=2 --prefix=k --dest-prefix={name} {to}"
                )),
            ],
        }
    }
}

fn wait_for_synced_watchers(server: &Server, count: u32) {
    let are_synced = || {
        std::thread::sleep(Duration::from_millis(100));
        metric(server, "etcd_debugging_mvcc_watcher_total", "") >= f64::from(count)
            && metric(server, "etcd_debugging_mvcc_slow_watcher_total", "") < 1.0
    };
    wait::until(TIMEOUT, || are_synced().then_some(())).expect("all commands watch");
}

/// Waits until the remaining time of a lease rises. `elect` has a longer TTL, which is not awaited.
async fn renewal(client: Client, id: i64) {
    let mut before = i64::MAX;
    loop {
        let request = pb::LeaseTimeToLiveRequest { id, keys: false };
        let lease = client.lease_time_to_live(request).await.unwrap();
        assert!(lease.ttl > 0, "a lease has expired");
        if lease.ttl > before || lease.granted_ttl > TTL {
            return;
        }
        before = lease.ttl;
        sleep(Duration::from_millis(200)).await;
    }
}

async fn change_and_compact(client: &Client) {
    let mut request = pb::CompactionRequest::default();
    for value in 1..=LAST {
        let response = client.put(put("k/1", value.to_string())).await.unwrap();
        request.revision = response.header.unwrap().revision;
    }
    client.compact(request).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_outlast_blocked_output_a_restart_and_a_compaction_as_in_etcd() {
    // Four commands of each tool watch `k/1`, and our `lock` and `elect` watch their own keys.
    const WATCHERS: u32 = 10;
    let real = need!(interop::etcdctl(Version::V37));
    let mut source = start(&[]);
    let destination = start(&[]);
    let etcdctl = source.etcdctl(own::etcdctl());
    let real = source.etcdctl(real);
    let tools = [("ours", &etcdctl), ("etcd", &real)];
    etcdctl.ok(&["put", "k/1", "0"]);
    destination.pause();
    let mut all = tools.map(|(name, tool)| Commands::start(tool, name, &destination));
    wait_for_synced_watchers(&source, WATCHERS);
    wait_for_line(
        &etcdctl,
        &["--prefix", "etcd/", "-wfields"],
        "\"Count\" : 2",
    );

    source.kill();
    let dir = tempfile::tempdir().unwrap();
    let save = |name| format!("snapshot save {}/{name}", dir.path().display());
    let _saving = tools.map(|(name, tool)| Blocked::start(tool, &save(name)));
    let mut waiting = Running::start(&etcdctl, &["snapshot", "save", "waiting.db"]);
    let is_waiting = || waiting.err().contains("waiting for a connection");
    wait::until(TIMEOUT, || is_waiting().then_some(())).unwrap();
    source.restart().unwrap();
    let client = client_of(&source).await;
    let listed = client
        .lease_leases(pb::LeaseLeasesRequest {})
        .await
        .unwrap();
    let renewals = listed
        .leases
        .iter()
        .map(|it| renewal(client.clone(), it.id));
    let renewals: tokio::task::JoinSet<()> = renewals.collect();
    wait_for_synced_watchers(&source, WATCHERS);
    change_and_compact(&client).await;

    destination.resume();
    let mirrored = destination.etcdctl(own::etcdctl());
    for ((name, _), commands) in tools.iter().zip(&all) {
        commands.watch.assert_prints_all_values("");
        commands.exec.assert_prints_all_values("\"");
        wait_for_line(&mirrored, &[&format!("{name}/1")], &LAST.to_string());
        wait::until(TIMEOUT, || dir.path().join(name).exists().then_some(())).expect(name);
        commands.listen.assert_prints_all_values("");
    }
    assert_eq!(waiting.exit_code(), 0);
    // Each tool holds three leases, and etcd's `elect --listen` a fourth.
    assert_eq!(renewals.len(), 7);
    timeout(TIMEOUT, renewals.join_all()).await.unwrap();

    // etcd's commands release their keys only after they have printed them.
    for holder in &all[0].holders {
        kill_process(Pid::from_child(&holder.child), Signal::TERM).unwrap();
    }
    assert_eq!(all[0].holders.each_mut().map(Blocked::exit_code), [0, 0]);
    assert_eq!(etcdctl.ok(&["get", "--prefix", "ours/"]), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_outlasts_a_compaction_during_its_first_copy() {
    let source = start(&[]);
    let destination = start(&[]);
    let etcdctl = source.etcdctl(own::etcdctl());
    etcdctl.ok(&["put", "copied", "v"]);
    destination.pause();
    let _mirror = Running::start(&etcdctl, &["make-mirror", &destination.endpoint()]);
    wait_for_synced_watchers(&source, 1);
    change_and_compact(&client_of(&source).await).await;
    destination.resume();
    let mirrored = destination.etcdctl(own::etcdctl());
    wait_for_line(&mirrored, &["copied"], "v");
    wait_for_line(&mirrored, &["k/1"], &LAST.to_string());
}

#[test]
fn a_save_that_waits_for_its_member_locks_no_other_save_out() {
    let mut stopped = start(&[]);
    stopped.kill();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let save = ["snapshot", "save", path.to_str().unwrap()];
    let unreachable = stopped.etcdctl(own::etcdctl());
    let waiting = Running::start(&unreachable, &save);
    let is_waiting = || waiting.err().contains("waiting for a connection");
    wait::until(TIMEOUT, || is_waiting().then_some(())).unwrap();
    let healthy = start(&[]);
    healthy.etcdctl(own::etcdctl()).ok(&save);
    assert!(path.exists());
}
