//! `make-mirror`: both clients mirror one source, each to its own destination.

use std::path::Path;
use std::process::{Child, Stdio};

use serde_json::Value;
use testkit::etcdctl::Etcdctl;
use testkit::{Server, Version, guard, interop, need, own, wait};

/// Flags for `make-mirror`, and the resulting name of the key `a/end` at the destination.
const CASES: &[(&str, &str)] = &[
    ("", "a/end"),
    ("--prefix=a/", "a/end"),
    ("--prefix=a/ --dest-prefix=other/", "other/end"),
    ("--prefix=a/ --no-dest-prefix", "end"),
    ("--dest-prefix=other/", "other/a/end"),
    ("--max-txn-ops=2", "a/end"),
    ("--rev=3", "a/end"),
    ("--rev=3 --prefix=a/ --no-dest-prefix", "end"),
    (
        "--rev=3 --prefix=a/ --dest-prefix=a/ --max-txn-ops=1",
        "a/end",
    ),
];

/// A running `make-mirror` process. Killed when dropped.
struct Mirror(Child);

impl Mirror {
    fn start(client: &Path, from: &Server, to: &Etcdctl, flags: &str) -> Self {
        let to = to.endpoint.as_deref().expect("a server has an address");
        let args = ["make-mirror", to].into_iter();
        let flags = flags.split_whitespace();
        let mut command = from.etcdctl(client).command(args.chain(flags));
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let child = child.expect("the client can be started");
        guard::watch(&child);
        Self(child)
    }
}

impl Drop for Mirror {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
        guard::release(self.0.id());
    }
}

/// Waits until `key` has this value at the destination.
fn wait_for(copy: &Etcdctl, key: &str, value: &str) {
    let read = || copy.ok(&["get", key, "--print-value-only"]);
    wait::until(wait::TIMEOUT, || (read().trim() == value).then_some(()))
        .unwrap_or_else(|| panic!("{key} does not become {value}"));
}

/// Returns all keys with their values and revisions.
fn keys(copy: &Etcdctl) -> Value {
    let text = copy.ok(&["get", "", "--prefix", "-w", "json"]);
    let mut response: Value = serde_json::from_str(&text).expect("it is JSON");
    response["kvs"].take()
}

/// Makes changes of every kind. The last one puts `a/end`.
fn change(source: &Etcdctl, end: &str) {
    source.ok(&["put", "a/1", "changed"]);
    source.ok(&["del", "a/2"]);
    source.ok(&["put", "b", end]);
    let together = b"\nput a/3 3\ndel a/4\nput a/5 5\nput a/6 6\nput c 7\n\n\n";
    source.run_with_input(["txn"], together).ok();
    source.ok(&["del", "a/5", "a/7", "--range"]);
    source.ok(&["put", "a/end", end]);
}

#[test]
fn mirrors_are_the_same() {
    let clients = [own::etcdctl(), need!(interop::etcdctl(Version::V37))];
    let from = Server::fresh(own::etcd());
    let copies = [(); 2].map(|()| Server::fresh(own::etcd()));
    let source = from.etcdctl(own::etcdctl());
    let copies = copies.each_ref().map(|copy| copy.etcdctl(own::etcdctl()));
    for (at, (flags, end)) in CASES.iter().enumerate() {
        for key in ["a/1", "a/2", "a/4", "a/end"] {
            source.ok(&["put", key, "old"]);
        }
        let mirrors = [0, 1].map(|side| Mirror::start(&clients[side], &from, &copies[side], flags));
        // Wait for the initial sync. Otherwise one mirror could get a change from its sync and the
        // other from its watch.
        if !flags.contains("--rev") {
            for copy in &copies {
                wait_for(copy, end, "old");
            }
        }
        let last = format!("end {at}");
        change(&source, &last);
        for copy in &copies {
            wait_for(copy, end, &last);
        }
        let [ours, theirs] = copies.each_ref().map(keys);
        assert_eq!(ours, theirs, "{flags}");
        drop(mirrors);
        for copy in &copies {
            copy.ok(&["del", "", "--prefix"]);
        }
    }
}
