//! OpenStack's client etcd3gw, which uses the JSON API: runs `interop/python/gateway_scenario.py` against Stele.

use std::process::Command;

use testkit::third_party::{self, Fixture};
use testkit::{Server, Skip, cache, need, own};

const PACKAGES: [&str; 3] = ["etcd3gw==2.8.0", "requests==2.34.2", "urllib3==2.8.1"];
const PARTS: [&str; 4] = ["keys", "leases", "locks", "watches"];

fn scenario() -> Result<Command, Skip> {
    let mut command = Command::new(third_party::python("python-etcd3gw", &PACKAGES)?);
    command.arg(cache::workspace().join("interop/python/gateway_scenario.py"));
    Ok(command)
}

#[test]
fn python_etcd3gw_passes_scenario() {
    let command = need!(scenario());
    Fixture::plaintext(Server::builder(own::etcd())).run(command, &PARTS);
}

#[test]
fn python_etcd3gw_passes_scenario_over_tls() {
    let command = need!(scenario());
    Fixture::mutual_tls(Server::builder(own::etcd())).run(command, &PARTS);
}
