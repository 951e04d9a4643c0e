//! Servers do not outlive the process that started them, even if it is killed.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use testkit::{guard, wait};

/// Prefix of the output line on which `parent` prints its children's PIDs.
const PID_PREFIX: &str = "children:";

/// The process that the test below kills: this test binary, run again. It only starts children and
/// waits.
#[test]
#[ignore = "helper process of the test below"]
fn parent() {
    let sleeper = || Command::new("sleep").arg("1000").spawn().unwrap();
    let mut left = sleeper();
    guard::watch(&left);
    let mut killed = sleeper();
    guard::watch(&killed);
    killed.kill().unwrap();
    killed.wait().unwrap();
    guard::release(killed.id());
    let mut other = sleeper();
    guard::watch(&other);
    println!("{PID_PREFIX} {} {}", left.id(), other.id());
    left.wait().unwrap();
    other.wait().unwrap();
}

#[test]
fn children_exit_when_parent_is_killed() {
    let mut parent = Command::new(std::env::current_exe().unwrap())
        .args([
            "--ignored",
            "--exact",
            "tooling::guard::parent",
            "--nocapture",
        ])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    // Keep the pipe open until the end, because the parent writes more.
    let mut lines = BufReader::new(parent.stdout.take().unwrap()).lines();
    let line = lines
        .by_ref()
        .map_while(Result::ok)
        .find(|line| line.contains(PID_PREFIX))
        .expect("the ids");
    let (_, ids) = line.split_once(PID_PREFIX).unwrap();
    // An exited process remains a zombie (state Z) until it is reaped.
    let running = |pid: &str| {
        let stat = std::fs::read_to_string(Path::new("/proc").join(pid).join("stat"));
        stat.is_ok_and(|stat| !stat.contains(") Z "))
    };
    let ids: Vec<&str> = ids.split_whitespace().collect();
    assert_eq!(ids.len(), 2);
    assert!(ids.iter().all(|pid| running(pid)));
    std::thread::sleep(Duration::from_millis(50));
    assert!(ids.iter().all(|pid| running(pid)), "exited too early");
    parent.kill().unwrap();
    parent.wait().unwrap();
    for pid in ids {
        wait::until(wait::TIMEOUT, || (!running(pid)).then_some(()))
            .unwrap_or_else(|| panic!("{pid} is still running"));
    }
}
