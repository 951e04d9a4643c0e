//! Python client compatibility: runs the python-etcd3 scenario `interop/python/scenario.py` against
//! Stele.

use std::process::Command;

use testkit::third_party::{self, Fixture};
use testkit::{Server, Skip, cache, need, own};

/// Packages with pinned versions, so that the test is reproducible.
const PACKAGES: [&str; 5] = [
    // Without a wheel for this Python, the test should fail instead of compiling gRPC for an hour.
    "--only-binary=grpcio",
    "etcd3==0.12.0",
    "protobuf==3.20.3",
    "grpcio==1.86.1",
    "tenacity==6.3.1",
];

fn scenario() -> Result<Command, Skip> {
    let mut command = Command::new(third_party::python("python-etcd3", &PACKAGES)?);
    command
        .arg(cache::workspace().join("interop/python/scenario.py"))
        // etcd3's generated code predates protobuf's native parser.
        .env("PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION", "python");
    Ok(command)
}

const PARTS: [&str; 7] = [
    "keys",
    "transactions",
    "leases",
    "watches",
    "locks",
    "maintenance",
    "auth",
];

#[test]
fn python_etcd3_passes_scenario() {
    let command = need!(scenario());
    Fixture::plaintext(Server::builder(own::etcd())).run(command, &PARTS);
}

#[test]
fn python_etcd3_passes_scenario_over_tls() {
    let command = need!(scenario());
    Fixture::mutual_tls(Server::builder(own::etcd())).run(command, &PARTS);
}

#[test]
fn python_etcd3_passes_scenario_through_proxy() {
    let command = need!(scenario());
    Fixture::proxied(Server::builder(own::etcd())).run(command, &PARTS);
}
