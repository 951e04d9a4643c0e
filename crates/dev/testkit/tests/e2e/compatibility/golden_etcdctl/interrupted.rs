//! Ctrl-C handling, especially while a member accepts the connection but never responds.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::Child;

use rustix::process::{Pid, Signal, kill_process};
use testkit::etcdctl::{Etcdctl, code, finish};
use testkit::{Server, Version, guard, interop, need, own, wait};

/// The exit code that shells report for a process killed by SIGINT.
const SIGINT_EXIT_CODE: i32 = 130;

fn interrupt(child: &Child) {
    let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
    // The child may have exited already.
    let _ = kill_process(pid.expect("a child has an id"), Signal::INT);
}

/// Waits for a client to exit and returns its exit code. Kills it and returns `None` on timeout.
fn wait_for_exit(mut child: Child) -> Option<i32> {
    let status = wait::until(wait::TIMEOUT, || child.try_wait().ok().flatten());
    if status.is_none() {
        // Cleanup only; errors do not matter.
        let _ = child.kill();
        let _ = child.wait();
    }
    guard::release(child.id());
    status.map(code)
}

/// Runs a client in `dir`, interrupts it once it has connected, and returns its exit code.
fn interrupted(client: &Path, line: &str, dir: &Path) -> Option<i32> {
    let member = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
    let endpoint = member.local_addr().expect("it is bound").to_string();
    let line = line.replace("MEMBER", &endpoint);
    let mut client = Etcdctl::new(client, endpoint);
    client.dir = Some(dir.to_path_buf());
    let mut command = client.command(line.split(' '));
    let child = command.spawn().expect("the client can be started");
    guard::watch(&child);
    member
        .set_nonblocking(true)
        .expect("the socket can be non-blocking");
    let connection = wait::until(wait::TIMEOUT, || member.accept().ok());
    assert!(connection.is_some(), "{line}: the client does not connect");
    interrupt(&child);
    let exit_code = wait_for_exit(child);
    drop(connection);
    exit_code
}

#[test]
fn waiting_for_silent_member_is_interruptible() {
    let real = need!(interop::etcdctl(Version::V37));
    let [dir, other] = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
    for line in [
        "get a",
        "watch a",
        "lock l",
        "elect e x",
        "elect -l e",
        "lease keep-alive 1",
        "snapshot save s --dial-timeout=60s",
        "make-mirror MEMBER",
        "check datascale",
    ] {
        let ours = interrupted(&own::etcdctl(), line, dir.path());
        assert_eq!(ours, Some(SIGINT_EXIT_CODE), "{line}");
        assert_eq!(ours, interrupted(&real, line, other.path()), "{line}");
    }
    let mut left = std::fs::read_dir(dir.path()).expect("the directory exists");
    assert!(left.next().is_none(), "a partial snapshot remains");
    // Not compared: etcd's client may not have installed its signal handler yet.
    let exit_code = interrupted(&own::etcdctl(), "check perf", dir.path());
    assert_eq!(exit_code, Some(1));
}

#[test]
fn second_signal_exits_when_unlock_hangs() {
    let mut server = Server::fresh(own::etcd());
    let mut command = server.etcdctl(own::etcdctl()).command(["lock", "l"]);
    let mut child = command.spawn().expect("the client can be started");
    guard::watch(&child);
    let mut line = String::new();
    let stdout = child.stdout.take().expect("standard output is piped");
    BufReader::new(stdout)
        .read_line(&mut line)
        .expect("the client prints the key");
    assert!(line.starts_with("l/"), "{line}");
    server.kill();
    // Repeat, because signals in quick succession are coalesced.
    wait::until(wait::TIMEOUT, || {
        interrupt(&child);
        child.try_wait().ok().flatten()
    });
    assert_eq!(wait_for_exit(child), Some(SIGINT_EXIT_CODE));
}

#[test]
fn lock_is_released_when_printing_its_key_fails() {
    let server = Server::fresh(own::etcd());
    let client = server.etcdctl(own::etcdctl());
    for line in [&["lock", "l"][..], &["elect", "e", "x"]] {
        let full = File::options().write(true).open("/dev/full");
        let mut command = client.command(line);
        command.stdout(full.expect("/dev/full exists"));
        let output = finish(command, &[]);
        assert_eq!(
            (output.code, output.err().as_str()),
            (1, "Error: no space left on device\n")
        );
        assert_eq!(client.ok(&["get", "", "--prefix"]), "", "{line:?}");
    }
}
