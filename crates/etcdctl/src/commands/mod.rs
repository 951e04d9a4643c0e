//! Command tree, with one module per command group.

mod alarm;
mod arguments;
mod auth;
mod backup;
mod check;
mod compaction;
mod console;
mod defrag;
mod del;
mod diff;
mod downgrade;
mod du;
mod elect;
mod endpoint;
mod get;
mod hold;
mod lease;
mod lock;
mod make_mirror;
mod member;
mod member_argument;
mod mirror_doubts;
mod mirror_writer;
mod move_leader;
mod put;
mod role;
mod snapshot;
mod status;
mod targets;
mod top;
mod txn;
mod undelete;
mod user;
mod utility;
mod watch;
mod watch_receiver;

use cli::{Command, Layout, Program};

use crate::globals;

const KEYS: &str = "Key-value commands";
const CLUSTER: &str = "Cluster maintenance commands";
const CONCURRENCY: &str = "Concurrency commands";
const USERS: &str = "Authentication commands";
const UTILITY: &str = "Utility commands";

/// Builds the `etcdctl` command tree.
pub fn program() -> Program {
    let root = Command::new(
        "etcdctl",
        "Reads and writes keys, and administers a running Stele or etcd cluster.",
    );
    // Suggestions for a mistyped command are listed in this order.
    let root = globals::add_to(root)
        .command(get::command().group(KEYS))
        .command(put::command().group(KEYS))
        .command(del::command().group(KEYS))
        .command(txn::command().group(KEYS))
        .command(compaction::command().group(KEYS))
        .command(alarm::command().group(CLUSTER))
        .command(defrag::command().group(CLUSTER))
        .command(endpoint::command().group(CLUSTER))
        .command(move_leader::command().group(CLUSTER))
        .command(watch::command().group(KEYS))
        .command(utility::version().group(UTILITY))
        .command(lease::command().group(KEYS))
        .command(member::command().group(CLUSTER))
        .command(snapshot::command().group(CLUSTER))
        .command(make_mirror::command().group(UTILITY))
        .command(lock::command().group(CONCURRENCY))
        .command(elect::command().group(CONCURRENCY))
        .command(auth::command().group(USERS))
        .command(user::command().group(USERS))
        .command(role::command().group(USERS))
        .command(check::command().group(UTILITY))
        .command(utility::completion().group(UTILITY))
        .command(downgrade::command().group(CLUSTER))
        .command(backup::command().group(CLUSTER))
        .command(utility::options().group(UTILITY))
        .command(du::command().group(KEYS))
        .command(console::command().group(UTILITY))
        .command(status::command().group(CLUSTER))
        .command(undelete::command().group(KEYS))
        .retired(
            "cluster-health",
            "etcd 3 has no `cluster-health`: use `etcdctl endpoint health --cluster`",
        )
        .retired(
            "ls",
            "etcd 3 has no `ls`: use `etcdctl get --prefix --keys-only PREFIX`",
        )
        .retired(
            "migrate",
            "`migrate` works offline: use `etcdutl migrate-v2 DATA_DIR`",
        )
        .retired(
            "recover",
            "`recover` works offline: use `etcdutl recover DATA_DIR`",
        );
    let layout = Layout {
        groups: &[KEYS, CLUSTER, CONCURRENCY, USERS, UTILITY],
        hides_program_flags: true,
        describes: true,
        footer: "Use \"etcdctl options\" to see the flags that all commands accept.\n",
    };
    Program::new(root, layout)
}
