//! A client of another language: etcd3 of Node runs `interop/node/scenario.js` against our server.
//!
//! A machine without Node skips this even where nothing else may be skipped (`CI=true`): Node is nothing a test could
//! bring along. `just clients` insists on it.

#![allow(clippy::disallowed_methods)]

use std::process::Command;

use testkit::foreign::{self, Setting};
use testkit::{Server, Skip, cache, need, own};

/// The scenario beside its packages in a directory below `target`, made once.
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
        foreign::prepare(Command::new("npm").args(install).current_dir(&home))?;
        std::fs::write(stamp, wanted).expect("a writable target directory");
    }
    // Node looks for packages beside the program.
    let program = home.join("scenario.js");
    std::fs::write(&program, read("scenario.js")).expect("a writable target directory");
    let mut command = Command::new("node");
    command.arg(program);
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

fn run(setting: fn(testkit::Builder) -> Setting) {
    if foreign::lacks(&["node", "npm"]) {
        return;
    }
    let command = need!(scenario());
    setting(Server::builder(own::etcd())).play(command, &PARTS);
}

#[test]
fn nodes_etcd3_does_its_work() {
    run(Setting::open);
}

#[test]
fn nodes_etcd3_does_its_work_over_tls() {
    run(Setting::encrypted);
}

#[test]
fn nodes_etcd3_does_its_work_through_a_proxy() {
    run(Setting::proxied);
}
