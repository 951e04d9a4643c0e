//! `etcdctl lock`, `elect` and `make-mirror` where they are stricter than etcd's.

use rustix::process::Signal;
use testkit::{Etcdctl, Server, own, wait};

use super::running::{Running, wait_for_line};

fn server() -> (Server, Etcdctl) {
    let server = Server::fresh(own::etcd());
    let etcdctl = server.etcdctl(own::etcdctl());
    (server, etcdctl)
}

/// Runs a script under the lock `l`. The script prints one line with a process id when it is ready.
fn locked(etcdctl: &Etcdctl, ttl: &str, script: &str) -> (Running, String) {
    let mut lock = Running::start(
        etcdctl,
        &["lock", "--ttl", ttl, "l", "--", "/bin/sh", "-c", script],
    );
    lock.wait_for("\n");
    let pid = lock.out().trim().to_owned();
    (lock, pid)
}

fn is_running(pid: &str) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"));
    stat.is_ok_and(|stat| !stat.contains(") Z "))
}

#[test]
fn a_lost_lock_stops_the_command_and_its_descendants() {
    let (_server, etcdctl) = server();
    // The descendant is an orphan and ignores SIGTERM.
    let (mut lock, pid) = locked(
        &etcdctl,
        "60",
        "(trap '' TERM; sleep 100 & echo $!); sleep 100",
    );
    etcdctl.ok(&["del", "--prefix", "l/"]);
    assert_eq!(lock.exit_code(), 1);
    assert!(lock.err().contains("Error: lock lost"), "{}", lock.err());
    assert!(!is_running(&pid));
}

#[test]
fn a_lock_that_cannot_be_renewed_stops_the_command() {
    let (server, etcdctl) = server();
    let (mut lock, pid) = locked(&etcdctl, "4", "echo $$; exec sleep 100");
    server.pause();
    wait::until(wait::TIMEOUT, || (!is_running(&pid)).then_some(())).expect("it is stopped");
    server.resume();
    assert_eq!(lock.exit_code(), 1);
}

#[test]
fn a_command_that_succeeds_without_its_lock_is_a_failure() {
    let (server, etcdctl) = server();
    let binary = own::etcdctl();
    let endpoint = server.endpoint();
    let binary = binary.to_str().unwrap();
    let delete = [
        "lock",
        "l",
        "--",
        binary,
        "--endpoints",
        &endpoint,
        "del",
        "--prefix",
        "l/",
    ];
    let output = etcdctl.run(delete);
    assert_eq!(output.code, 1);
    assert!(
        output.err().contains("Error: lock lost"),
        "{}",
        output.err()
    );
}

#[test]
fn lock_forwards_signals_and_releases_the_lock() {
    let (_server, etcdctl) = server();
    let script = "trap 'exit 7' TERM; sleep 100 & echo $!; wait";
    let (mut lock, pid) = locked(&etcdctl, "60", script);
    lock.signal(Signal::TERM);
    assert_eq!(lock.exit_code(), 7);
    assert!(!is_running(&pid));
    assert_eq!(etcdctl.ok(&["get", "--prefix", "l/"]), "");
}

#[test]
fn holders_exit_when_their_key_is_deleted() {
    let (_server, etcdctl) = server();
    for args in [&["lock", "l"][..], &["elect", "l", "value"]] {
        let mut holder = Running::start(&etcdctl, args);
        holder.wait_for("l/");
        etcdctl.ok(&["del", "--prefix", "l/"]);
        assert_eq!(holder.exit_code(), 1);
        assert!(
            holder.err().ends_with("session expired\n"),
            "{}",
            holder.err()
        );
    }
}

#[test]
fn a_command_that_cannot_start_is_reported_with_the_real_cause() {
    let (_server, mut etcdctl) = server();
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("not-executable"), "").unwrap();
    std::os::unix::fs::symlink(own::etcdctl(), dir.path().join("tool")).unwrap();
    let path = dir.path().to_str().unwrap().to_owned();
    etcdctl.env.push(("PATH".to_owned(), path));
    etcdctl
        .run_with_input(["put", "big"], &vec![b'a'; 200_000])
        .ok();
    for (args, cause) in [
        (
            &["lock", "l", "missing"][..],
            "executable file not found in $PATH",
        ),
        (
            &["lock", "l", "not-executable"],
            "not-executable: permission denied",
        ),
        (
            &["watch", "big", "--rev=1", "--", "tool"],
            "argument list too long",
        ),
    ] {
        let output = etcdctl.run(args);
        assert_eq!(output.code, 1);
        assert!(output.err().contains(cause), "{}", output.err());
    }
}

#[test]
fn a_mirror_resumed_at_a_revision_keeps_its_prefix() {
    let (_source, from) = server();
    let (destination, to) = server();
    to.ok(&["put", "size", "mine"]);
    to.ok(&["put", "app/end", "old"]);
    from.ok(&["put", "app/size", "1"]);
    from.ok(&["del", "app/size"]);
    from.ok(&["put", "app/end", "new"]);
    let args = [
        "make-mirror",
        "--prefix=app/",
        "--rev=2",
        &destination.endpoint(),
    ];
    let _mirror = Running::start(&from, &args);
    wait_for_line(&to, &["", "--prefix"], "new");
    assert_eq!(
        to.ok(&["get", "", "--prefix"]),
        "app/end\nnew\nsize\nmine\n"
    );
}
