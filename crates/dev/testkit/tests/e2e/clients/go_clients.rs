//! Go client compatibility: runs `interop/go/scenario.go` against Stele with several clientv3
//! releases, each with its contemporary gRPC library.
//!
//! Building them all takes a minute, so `cargo test` runs only the most unusual one. `just clients`
//! runs the others too.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use testkit::third_party::{self, Fixture};
use testkit::{Server, Skip, cache, need, own};

/// The import path of clientv3 since 3.5, as written in the scenario.
const LIBRARY: &str = "go.etcd.io/etcd/client/v3";

/// Builds the scenario with the pinned modules of `release`, whose import path is `library`.
fn scenario(release: &str, library: &str) -> Result<PathBuf, Skip> {
    let source = cache::workspace().join("interop/go");
    let home = cache::dir(&format!("go-client-{release}"));
    for pins in ["go.mod", "go.sum"] {
        fs::copy(source.join(release).join(pins), home.join(pins)).unwrap();
    }
    let text = fs::read_to_string(source.join("scenario.go")).unwrap();
    fs::write(home.join("main.go"), text.replace(LIBRARY, library)).unwrap();
    third_party::prepare(third_party::go_build(&home).args(["-o", "scenario"]))?;
    Ok(home.join("scenario"))
}

fn run_scenario(release: &str, library: &str) {
    println!("client {release}");
    let binary = need!(scenario(release, library));
    for setting in [Fixture::plaintext, Fixture::mutual_tls] {
        let parts = ["keys", "watches", "leases", "maintenance"];
        setting(Server::builder(own::etcd())).run(Command::new(&binary), &parts);
    }
}

/// clientv3 3.5.0 uses its resolver's name as the server name.
#[test]
fn client_of_kubernetes_1_22_passes_scenario() {
    run_scenario("3.5.0", LIBRARY);
}

#[test]
#[ignore = "builds four client releases: just clients"]
fn clients_from_3_3_to_3_7_pass_scenario() {
    run_scenario("3.3.27", "github.com/coreos/etcd/clientv3");
    run_scenario("3.4.15", "go.etcd.io/etcd/clientv3");
    run_scenario("3.5.35", LIBRARY);
    run_scenario("3.7.4", LIBRARY);
}
