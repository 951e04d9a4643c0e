//! Go's clientv3 of many years, each release with a gRPC library of its time, runs `interop/go/scenario.go` against our server.
//!
//! To build them all takes a minute, so the test command plays the oddest one, and `just clients` the others, too.

#![allow(clippy::disallowed_methods)]

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use testkit::foreign::{self, Setting};
use testkit::{Server, Skip, cache, need, own};

/// Where the library is since 3.5, and where the scenario looks for it.
const LIBRARY: &str = "go.etcd.io/etcd/client/v3";

/// The scenario, built with the pins of a release whose library has this import path.
fn scenario(release: &str, library: &str) -> Result<PathBuf, Skip> {
    let source = cache::workspace().join("interop/go");
    let home = cache::dir(&format!("go-client-{release}"));
    for pins in ["go.mod", "go.sum"] {
        fs::copy(source.join(release).join(pins), home.join(pins)).unwrap();
    }
    let text = fs::read_to_string(source.join("scenario.go")).unwrap();
    fs::write(home.join("main.go"), text.replace(LIBRARY, library)).unwrap();
    let mut build = Command::new("go");
    build.args(["build", "-trimpath", "-buildvcs=false", "-o", "scenario"]);
    foreign::prepare(build.env("CGO_ENABLED", "0").current_dir(&home))?;
    Ok(home.join("scenario"))
}

fn play(release: &str, library: &str) {
    println!("client {release}");
    let program = need!(scenario(release, library));
    for setting in [Setting::open, Setting::encrypted] {
        let parts = ["keys", "watches", "leases", "maintenance"];
        setting(Server::builder(own::etcd())).play(Command::new(&program), &parts);
    }
}

/// It takes the name of its resolver for that of the server.
#[test]
fn the_client_of_kubernetes_1_22_does_its_work() {
    play("3.5.0", LIBRARY);
}

#[test]
fn clients_from_3_3_to_3_7_do_their_work() {
    if !foreign::insist() {
        return println!("skipped: played by `just clients`");
    }
    play("3.3.27", "github.com/coreos/etcd/clientv3");
    play("3.4.15", "go.etcd.io/etcd/clientv3");
    play("3.5.35", LIBRARY);
    play("3.7.4", LIBRARY);
}
