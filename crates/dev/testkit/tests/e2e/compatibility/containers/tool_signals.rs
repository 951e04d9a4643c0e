//! The binaries exit on SIGTERM and SIGINT, as PID 1 and while they wait for a lock.

use std::net::TcpStream;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use testkit::interop::{self, Version};
use testkit::ports::Port;
use testkit::{Server, Skip, guard, need, own, wait};

use super::require_wrapper;

const AS_INIT: &[&str] = &["unshare", "--pid", "--fork", "--kill-child"];

/// Checks that a tool can run as PID 1, and that its process can be found.
fn require_pid_namespaces() -> Result<(), Skip> {
    if !Path::new("/proc/thread-self/children").exists() {
        return Err(Skip::new("needs the children of a task in /proc"));
    }
    require_wrapper(AS_INIT)
}

/// A running tool, killed on drop.
struct Tool {
    child: Child,
    pid: i32,
}

impl Tool {
    fn start(wrapper: &[&str], binary: &Path, args: &[&str]) -> Self {
        testkit::signals::reset_for_children();
        let words = [wrapper, &[binary.to_str().unwrap()], args].concat();
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).stdin(Stdio::null());
        let child = command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        guard::watch(&child);
        let id = child.id();
        let forked = || {
            let children = std::fs::read_to_string(format!("/proc/{id}/task/{id}/children"));
            children.ok()?.trim().parse().ok()
        };
        let pid = match wrapper {
            [] => id.cast_signed(),
            _ => wait::until(wait::TIMEOUT, forked).expect("the wrapper forks"),
        };
        Self { child, pid }
    }

    /// Waits until the tool has a file open whose name contains `part`.
    fn wait_for_file(&self, part: &str) {
        let has_file = || {
            let files = std::fs::read_dir(format!("/proc/{}/fd", self.pid)).ok()?;
            let mut names = files.flatten().flat_map(|file| file.path().read_link());
            names.find(|name| name.to_string_lossy().contains(part))
        };
        assert!(wait::until(wait::TIMEOUT, has_file).is_some(), "{part}");
    }

    /// Sends the signal once and waits for the exit.
    fn stop(mut self, signal: Signal) -> ExitStatus {
        kill_process(Pid::from_raw(self.pid).unwrap(), signal).unwrap();
        wait::until(wait::TIMEOUT, || self.child.try_wait().unwrap()).expect("the tool exits")
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        guard::release(self.child.id());
    }
}

#[test]
fn etcdctl_as_pid_1_exits_like_etcds() {
    need_kernel!(require_pid_namespaces());
    let real = need!(interop::etcdctl(Version::V37));
    let server = Server::fresh(own::etcd());
    for signal in [Signal::TERM, Signal::INT] {
        let [ours, theirs] = [&own::etcdctl(), &real].map(|binary| {
            let args = ["--endpoints", &server.endpoint(), "watch", "a"];
            let tool = Tool::start(AS_INIT, binary, &args);
            tool.wait_for_file("eventpoll");
            tool.stop(signal)
        });
        assert_eq!(ours, theirs);
    }
}

#[test]
fn etcdctl_as_pid_1_leaves_the_queue_of_a_lock() {
    need_kernel!(require_pid_namespaces());
    let server = Server::fresh(own::etcd());
    let ctl = server.etcdctl(own::etcdctl());
    let endpoint = server.endpoint();
    // The oldest key under the name holds the lock.
    ctl.ok(&["--command-timeout=60s", "put", "name/0", ""]);
    let wait_for_keys = |count: usize| {
        let keys = || ctl.run(["get", "--prefix", "--keys-only", "name/"]).out();
        let has_count = || (keys().split_whitespace().count() == count).then_some(());
        assert!(wait::until(wait::TIMEOUT, has_count).is_some(), "{count}");
    };
    for command in [
        &["lock", "name"][..],
        &["lock", "name", "true"],
        &["elect", "name", "me"],
    ] {
        let args = [&["--endpoints", &endpoint], command].concat();
        let tool = Tool::start(AS_INIT, &own::etcdctl(), &args);
        wait_for_keys(2);
        // The command's own handler has run.
        assert_eq!(tool.stop(Signal::TERM).code(), Some(1), "{command:?}");
        wait_for_keys(1);
    }
}

/// Sends one signal to each command while it waits for the database of a running member.
fn interrupt_lock_waits(wrapper: &[&str], check: fn(ExitStatus, Signal) -> bool) {
    let server = Server::fresh(own::etcd());
    let dir = server.data_dir().to_str().unwrap();
    let db = format!("{dir}/member/snap/db");
    let copy = format!("{dir}/copy");
    let commands: [&[&str]; 6] = [
        &["defrag", "--timeout=0", "--data-dir", dir],
        &["check", "--timeout=0", dir],
        &["hashkv", "--timeout=0", &db],
        &["snapshot", "status", &db],
        &["bbolt", "compact", "-o", &copy, &db],
        &["bbolt", "check", &db],
    ];
    for (args, signal) in commands
        .into_iter()
        .zip([Signal::TERM, Signal::INT].repeat(3))
    {
        let tool = Tool::start(wrapper, &own::etcdutl(), args);
        tool.wait_for_file("snap/db");
        let status = tool.stop(signal);
        assert!(check(status, signal), "{args:?}: {status}");
    }
}

#[test]
fn etcdutl_exits_while_it_waits_for_the_database() {
    interrupt_lock_waits(&[], |status, signal| {
        status.signal() == Some(signal.as_raw())
    });
}

#[test]
fn etcdutl_as_pid_1_exits_while_it_waits_for_the_database() {
    need_kernel!(require_pid_namespaces());
    interrupt_lock_waits(AS_INIT, |status, _| status.code() == Some(2));
}

#[test]
fn member_as_pid_1_exits_cleanly_while_it_waits_for_its_peers() {
    need_kernel!(require_pid_namespaces());
    let dir = tempfile::tempdir().unwrap();
    let ports = [(); 3].map(|()| Port::reserve());
    let address = |port: &Port| format!("127.0.0.1:{}", port.number());
    let [client, peer, absent] = ports.each_ref().map(address);
    let args = [
        "--auto-join",
        &format!("--data-dir={}", dir.path().display()),
        &format!("--listen-client-urls=http://{client}"),
        &format!("--advertise-client-urls=http://{client}"),
        &format!("--listen-peer-urls=http://{peer}"),
        &format!("--initial-advertise-peer-urls=http://{peer}"),
        &format!("--initial-cluster=default=http://{peer},absent=http://{absent}"),
    ];
    let member = Tool::start(AS_INIT, &own::etcd(), &args);
    wait::until(wait::TIMEOUT, || TcpStream::connect(&peer).ok()).expect("the member listens");
    assert_eq!(member.stop(Signal::TERM).code(), Some(0));
}
