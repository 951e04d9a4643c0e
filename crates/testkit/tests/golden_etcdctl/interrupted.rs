//! Ctrl-C, above all where a member takes a connection and says nothing more.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::Child;

use rustix::process::{Pid, Signal, kill_process};
use testkit::etcdctl::{Etcdctl, code, finish};
use testkit::{Server, Version, guard, interop, need, own, wait};

/// A program ended by SIGINT, as shells see it.
const INTERRUPTED: i32 = 130;

fn interrupt(child: &Child) {
    let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
    // It may have ended by itself.
    let _ = kill_process(pid.expect("a child has an id"), Signal::INT);
}

/// How a client ends; it is killed when it does not.
fn end(mut child: Child) -> Option<i32> {
    let status = wait::until(wait::PATIENCE, || child.try_wait().ok().flatten());
    if status.is_none() {
        // What is left of it says nothing.
        let _ = child.kill();
        let _ = child.wait();
    }
    guard::release(child.id());
    status.map(code)
}

/// Interrupts a client once it has connected; it works in `dir`.
fn interrupted(client: &Path, line: &str, dir: &Path) -> Option<i32> {
    let member = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
    let endpoint = member.local_addr().expect("it is bound").to_string();
    let line = line.replace("MEMBER", &endpoint);
    let mut client = Etcdctl::new(client, endpoint);
    client.dir = Some(dir.to_path_buf());
    let mut command = client.command(line.split(' '));
    let child = command.spawn().expect("the client can be started");
    guard::watch(&child);
    member.set_nonblocking(true).expect("a socket can do that");
    let connection = wait::until(wait::PATIENCE, || member.accept().ok());
    assert!(connection.is_some(), "{line}: the client does not connect");
    interrupt(&child);
    let ended = end(child);
    drop(connection);
    ended
}

#[test]
fn who_waits_for_a_silent_member_can_be_interrupted() {
    let real = need!(interop::etcdctl(Version::V37));
    let [dir, other] = [(); 2].map(|()| tempfile::tempdir().expect("files can be made"));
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
        assert_eq!(ours, Some(INTERRUPTED), "{line}");
        assert_eq!(ours, interrupted(&real, line, other.path()), "{line}");
    }
    let mut left = std::fs::read_dir(dir.path()).expect("it is there");
    assert!(left.next().is_none(), "half a snapshot is left");
    // The real one may not have got as far as to take the signal itself.
    let ended = interrupted(&own::etcdctl(), "check perf", dir.path());
    assert_eq!(ended, Some(1));
}

#[test]
fn who_cannot_give_a_lock_back_ends_with_the_second_signal() {
    let mut server = Server::fresh(own::etcd());
    let mut command = server.etcdctl(own::etcdctl()).command(["lock", "l"]);
    let mut child = command.spawn().expect("the client can be started");
    guard::watch(&child);
    let mut line = String::new();
    let stdout = child.stdout.take().expect("standard output is piped");
    BufReader::new(stdout)
        .read_line(&mut line)
        .expect("the client tells the key");
    assert!(line.starts_with("l/"), "{line}");
    server.kill();
    // Signals that follow each other at once are one.
    wait::until(wait::PATIENCE, || {
        interrupt(&child);
        child.try_wait().ok().flatten()
    });
    assert_eq!(end(child), Some(INTERRUPTED));
}

#[test]
fn a_lock_that_cannot_be_told_of_is_given_back() {
    let server = Server::fresh(own::etcd());
    let client = server.etcdctl(own::etcdctl());
    for line in [&["lock", "l"][..], &["elect", "e", "x"]] {
        let full = File::options().write(true).open("/dev/full");
        let mut command = client.command(line);
        command.stdout(full.expect("Linux has such a device"));
        let ended = finish(command, &[]);
        assert_eq!(
            (ended.code, ended.err().as_str()),
            (1, "Error: no space left on device\n")
        );
        assert_eq!(client.ok(&["get", "", "--prefix"]), "", "{line:?}");
    }
}
