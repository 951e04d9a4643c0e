//! Differential test that runs every script in `scripts/` with etcd's `etcdctl` 3.7 against Stele
//! and etcd 3.7.

use testkit::diff::{self, Script, Side};
use testkit::{need, own};

fn script(name: &str) -> Script {
    let path = testkit::cache::workspace()
        .join("crates/dev/testkit/scripts")
        .join(format!("{name}.txt"));
    let text = std::fs::read_to_string(&path).expect("the script exists");
    Script::parse(name, &text).expect("the script parses")
}

fn assert_same(name: &str) {
    let theirs = need!(Side::real());
    let ours = need!(Side::with_real_tools(own::etcd()));
    let differences = diff::run(&script(name), &ours, &theirs);
    assert!(differences.is_empty(), "{}", diff::report(&differences));
}

#[test]
fn kv() {
    assert_same("kv");
}

#[test]
fn txn() {
    assert_same("txn");
}

#[test]
fn watch() {
    assert_same("watch");
}

#[test]
fn lease() {
    assert_same("lease");
}

#[test]
fn compaction() {
    assert_same("compaction");
}

#[test]
fn quota() {
    assert_same("quota");
}

#[test]
fn maintenance() {
    assert_same("maintenance");
}

#[test]

fn members() {
    assert_same("members");
}

#[test]

fn downgrade() {
    assert_same("downgrade");
}

#[test]
fn auth() {
    assert_same("auth");
}

#[test]
fn concurrency() {
    assert_same("concurrency");
}
