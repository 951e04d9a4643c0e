//! Signal handling. Signals from supervisors, container runtimes and operators have the same effect
//! as on etcd 3.7.3.

use std::path::Path;
use std::process::{Command, ExitStatus};

use rustix::process::Signal;
use testkit::interop::{self, Version};
use testkit::{Server, need, own, wait};

/// Sends `signal` to a fresh server and returns its exit status.
fn exit_status_after(binary: &Path, signal: Signal) -> ExitStatus {
    let mut server = Server::fresh(binary);
    server.signal(signal);
    let status = server.wait_exit(wait::TIMEOUT);
    status.unwrap_or_else(|| {
        panic!(
            "the server is still running after {signal:?}:\n{}",
            server.log()
        )
    })
}

/// Returns whether this process ignores SIGHUP, as under `nohup`. The servers that it starts
/// inherit that.
fn hangups_are_ignored() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status
        .lines()
        .find_map(|line| line.strip_prefix("SigIgn:"))
        .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    ignored.is_some_and(|mask| mask & 1 == 1)
}

#[test]
fn exit_status_after_signals_matches_etcd() {
    let real = need!(interop::etcd(Version::V37));
    let mut signals = vec![Signal::INT, Signal::QUIT, Signal::TERM];
    if !hangups_are_ignored() {
        signals.push(Signal::HUP);
    }
    for signal in signals {
        assert_eq!(
            exit_status_after(&own::etcd(), signal),
            exit_status_after(&real, signal),
            "{signal:?}"
        );
    }
}

#[test]
fn stray_signals_do_nothing() {
    let mut server = Server::fresh(own::etcd());
    for signal in [Signal::USR1, Signal::USR2, Signal::ALARM, Signal::XFSZ] {
        server.signal(signal);
    }
    server.signal(Signal::PROF);
    let real_time = format!("kill -35 {0} && kill -40 {0}", server.pid().unwrap());
    let sent = Command::new("sh").args(["-c", &real_time]).status();
    assert!(sent.unwrap().success());
    // The signals above are delivered before this one.
    server.signal(Signal::TERM);
    let status = server.wait_exit(wait::TIMEOUT);
    assert!(
        server.log().contains("closed etcd server"),
        "{status:?}:\n{}",
        server.log()
    );
}

#[test]
fn sigquit_prints_thread_dump() {
    let mut server = Server::fresh(own::etcd());
    server.signal(Signal::QUIT);
    server.wait_exit(wait::TIMEOUT).expect("the server exits");
    let log = server.log();
    let threads = ["SIGQUIT: quit", " consensus [", " apply [", " backend ["];
    assert!(threads.iter().all(|part| log.contains(part)), "{log}");
}
