//! Security section: the cost of authentication and TLS, in closed loops on one member.

use testkit::certs::Ca;
use testkit::{Etcdctl, Server, Version, interop};

use crate::args::Args;
use crate::pair::{Binaries, Pair, Side};
use crate::report::Table;
use crate::workload::{self, Target, Workload};
use crate::{Error, throughput};

const WORKLOADS: [Workload; 2] = [workload::PUT, workload::LINEARIZABLE];

/// A security configuration of a server.
#[derive(Clone, Copy, Debug)]
struct Protection {
    name: &'static str,
    users: bool,
    tls: bool,
}

const PROTECTIONS: [Protection; 4] = [
    Protection {
        name: "plain",
        users: false,
        tls: false,
    },
    Protection {
        name: "users",
        users: true,
        tls: false,
    },
    Protection {
        name: "TLS",
        users: false,
        tls: true,
    },
    Protection {
        name: "TLS and users",
        users: true,
        tls: true,
    },
];

/// The certificate files of the TLS servers.
struct Certs {
    ca: String,
    server: testkit::certs::CertPair,
}

/// The user that runs the load. It has a role for all keys, because `root` would bypass the
/// permission checks.
const USER: &str = "load:secret";
const ROOT: &str = "root:secret";

/// Runs puts and reads under each security configuration.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Vec<Table>, Error> {
    let note = "As above. *users*: auth enabled, simple tokens, the load is a user with a role for all keys \
        (`--bcrypt-cost=4`: password hashing is not what is measured). *TLS*: TLS 1.3, server's \
        certificate of ECDSA P-256, 20 connections opened per run.";
    let mut table = Table::new("Users and TLS", note.to_owned(), throughput::columns());
    let dir = tempfile::tempdir()?;
    let issuer = Ca::new("bench");
    let ca = issuer.write(dir.path(), "ca.crt");
    let server_cert = issuer.issue(dir.path(), "server", "localhost");
    let certs = Certs {
        ca,
        server: server_cert,
    };
    for protection in PROTECTIONS {
        let pair = Pair {
            ours: start(binaries, Side::Ours, protection, &certs)?,
            go: start(binaries, Side::Go, protection, &certs)?,
        };
        for workload in WORKLOADS {
            let name = format!("{}, {}", workload.name, protection.name);
            if !args.matches_filter(&name) {
                continue;
            }
            throughput::compare(args, &mut table, &workload, &name, &|side| Target {
                endpoints: pair.get(side).url(),
                pids: vec![pair.get(side).pid()],
                flags: client_flags(protection, &certs.ca, USER),
            });
        }
    }
    Ok(vec![table])
}

/// Returns connection flags that both `benchmark` and `etcdctl` accept.
fn client_flags(protection: Protection, ca: &str, user: &str) -> Vec<String> {
    let mut flags = Vec::new();
    if protection.tls {
        flags.push(format!("--cacert={ca}"));
    }
    if protection.users {
        flags.push(format!("--user={user}"));
    }
    flags
}

fn start(
    binaries: &Binaries,
    side: Side,
    protection: Protection,
    certs: &Certs,
) -> Result<Server, Error> {
    let mut builder = binaries.builder(side).arg("--bcrypt-cost=4");
    if protection.tls {
        let files = certs.server.server_flags("");
        builder = builder
            .secure_clients()
            .args(&files.each_ref().map(String::as_str));
    }
    let server = builder.start()?;
    prepare(&server, protection, certs)?;
    Ok(server)
}

/// Creates the key that is read and, if required, the users and roles.
fn prepare(server: &Server, protection: Protection, certs: &Certs) -> Result<(), Error> {
    let etcdctl = Etcdctl::new(interop::etcdctl(Version::V37)?, server.url());
    let insecure = Protection {
        users: false,
        ..protection
    };
    let run = |line: &str| -> Result<(), Error> {
        let mut words = client_flags(insecure, &certs.ca, ROOT);
        words.extend(line.split(' ').map(str::to_owned));
        let output = etcdctl.run(&words);
        if output.code == 0 {
            return Ok(());
        }
        Err(Error::Tool {
            args: line.to_owned(),
            problem: output.err(),
        })
    };
    run(&format!("put one {}", "v".repeat(256)))?;
    if protection.users {
        run(&format!("user add {ROOT}"))?;
        run("user grant-role root root")?;
        run("role add all")?;
        // The trailing space yields an empty argument, the prefix of all keys.
        run("role grant-permission --prefix=true all readwrite ")?;
        run(&format!("user add {USER}"))?;
        run("user grant-role load all")?;
        run("auth enable")?;
    }
    Ok(())
}
