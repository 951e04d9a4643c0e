//! Node.js client compatibility: runs the etcd3 scenario `interop/node/scenario.js` against Stele.
//!
//! Without Node, these tests are skipped even with `CI=true`, because they cannot install it.
//! `just clients` requires it.

use std::process::Command;

use testkit::third_party::{self, Fixture};
use testkit::{Server, Skip, cache, need, own};

/// Installs the scenario's packages into `target` once, and returns the command that runs it.
fn scenario() -> Result<Command, Skip> {
    let home = cache::dir("node-etcd3");
    let lock = std::fs::File::create(home.join(".lock")).expect("a writable target directory");
    lock.lock().expect("a lock file can be locked");
    let source = cache::workspace().join("interop/node");
    let read = |file: &str| std::fs::read(source.join(file)).expect("a file of the repository");
    let stamp = home.join(".stamp");
    let wanted = read("package-lock.json");
    if !std::fs::read(&stamp).is_ok_and(|made| made == wanted) {
        for file in ["package.json", "package-lock.json"] {
            std::fs::write(home.join(file), read(file)).expect("a writable target directory");
        }
        let install = ["ci", "--no-audit", "--no-fund", "--ignore-scripts"];
        third_party::prepare(Command::new("npm").args(install).current_dir(&home))?;
        std::fs::write(stamp, wanted).expect("a writable target directory");
    }
    // Node resolves packages relative to the script.
    let script = home.join("scenario.js");
    std::fs::write(&script, read("scenario.js")).expect("a writable target directory");
    let mut command = Command::new("node");
    command.arg(script);
    Ok(command)
}

const PARTS: [&str; 8] = [
    "keys",
    "transactions",
    "leases",
    "watches",
    "locks",
    "elections",
    "maintenance",
    "auth",
];

fn run(setting: fn(testkit::Builder) -> Fixture) {
    if third_party::skip_if_missing(&["node", "npm"]) {
        return;
    }
    let command = need!(scenario());
    setting(Server::builder(own::etcd())).run(command, &PARTS);
}

#[test]
fn node_etcd3_passes_scenario() {
    run(Fixture::plaintext);
}

#[test]
fn node_etcd3_passes_scenario_over_tls() {
    run(Fixture::mutual_tls);
}

#[test]
fn node_etcd3_passes_scenario_through_proxy() {
    run(Fixture::proxied);
}
