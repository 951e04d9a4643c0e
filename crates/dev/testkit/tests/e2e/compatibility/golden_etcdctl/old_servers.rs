//! Both clients against servers of older releases.

use std::fmt::Write as _;

use testkit::{Version, interop, need};

use super::{KEYS, assert_same, script};

/// Returns a script that prints each response type in every output format.
fn all_responses() -> String {
    let all = "[simple json fields protobuf table]";
    let mut script = KEYS.to_owned();
    for line in [
        "get '' --prefix",
        "put a 3 --prev-kv",
        "del bin --prev-kv",
        "get a --rev=3",
        "lease list",
        "lease timetolive 1234",
        "member list",
        "endpoint status",
        "endpoint hashkv",
        "alarm list",
        "role add r",
        "role list",
        "role grant-permission r readwrite a c",
        "role get r",
        "user add u:p",
        "user grant-role u r",
        "user get u",
        "user list",
        "auth status",
        "compaction 4",
        "move-leader 1",
    ] {
        // Writing to a string does not fail.
        let _ = writeln!(script, "{all} {line}");
    }
    script
        + "get a --rev=2\nget a --stream\ndowngrade validate 3.4\nput '' x\nendpoint health\ndefrag\nsnapshot save s\n"
}

#[test]
fn output_matches_against_3_5() {
    assert_same("3.5", &need!(interop::etcd(Version::V35)), &all_responses());
}

#[test]
fn output_matches_against_3_6() {
    assert_same("3.6", &need!(interop::etcd(Version::V36)), &all_responses());
}

/// Runs the scripts with long-running commands against servers of an older release.
fn assert_same_long_running(version: Version) {
    let etcd = need!(interop::etcd(version));
    std::thread::scope(|scope| {
        for name in ["txn", "watch", "lease", "concurrency"] {
            let etcd = &etcd;
            scope.spawn(move || assert_same(name, etcd, &script(name)));
        }
    });
}

#[test]
fn long_running_commands_match_against_3_5() {
    assert_same_long_running(Version::V35);
}

#[test]
fn long_running_commands_match_against_3_6() {
    assert_same_long_running(Version::V36);
}
