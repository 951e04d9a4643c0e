//! Tests of what Stele adds for operators: automatic maintenance, inspection and auditing.

mod anonymous;
mod audit;
mod auto_defrag;
mod check_config;
mod cold_reads;
mod console;
mod diagnosis;
mod du;
mod endpoint_diff;
mod footprint;
mod init;
mod member_names;
mod prefix_limits;
mod status;
mod top;
mod undelete;
mod url_passwords;
mod volumes;

use serde_json::Value;
use testkit::{Etcdctl, wait};

/// Runs a command with `-w json` and parses its output.
fn json(etcdctl: &Etcdctl, args: &[&str]) -> Value {
    serde_json::from_str(&etcdctl.ok(&[args, &["-w", "json"]].concat())).unwrap()
}

/// Runs a command until it succeeds, for a request that an election may interrupt.
fn retry(etcdctl: &Etcdctl, args: &[&str]) {
    let succeeded = || (etcdctl.run(args.iter().copied()).code == 0).then_some(());
    wait::until(wait::TIMEOUT, succeeded).unwrap_or_else(|| panic!("{args:?} keeps failing"));
}

/// Enables authentication with the users `root` and `ann`, whose password is `secret`. `ann` may
/// read and write `/app/`.
fn enable_auth(etcdctl: &Etcdctl) {
    for command in [
        "user add root:secret",
        "user grant-role root root",
        "user add ann:secret",
        "role add app",
        "role grant-permission app readwrite /app/ --prefix",
        "user grant-role ann app",
        "auth enable",
    ] {
        etcdctl.ok(&command.split(' ').collect::<Vec<_>>());
    }
}
