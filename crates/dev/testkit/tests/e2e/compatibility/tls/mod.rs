//! TLS on all ports, tested with etcd's clients and compared with etcd.

mod chains;
mod files;
mod gateway;
mod handshakes;
mod listeners;
mod pings;
mod startup_errors;
mod users;

use std::path::Path;

use serde_json::Value;
use testkit::certs::{Ca, CertPair};
use testkit::{Builder, Server};

/// A CA and a server certificate in a temporary directory.
struct Pki {
    dir: tempfile::TempDir,
    issuer: Ca,
    ca: String,
    server: CertPair,
}

impl Pki {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let issuer = Ca::new("authority");
        Self {
            ca: issuer.write(dir.path(), "ca.crt"),
            server: issuer.issue(dir.path(), "server", "server"),
            issuer,
            dir,
        }
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Issues a certificate from this CA.
    fn issue(&self, name: &str) -> CertPair {
        self.issuer.issue(self.path(), name, name)
    }

    /// Returns a builder for a server that requires client certificates.
    fn strict(&self, binary: &Path) -> Builder {
        self.open(binary)
            .arg(format!("--trusted-ca-file={}", self.ca))
            .arg("--client-cert-auth")
    }

    /// Returns a builder for a server that uses TLS and accepts any client.
    fn open(&self, binary: &Path) -> Builder {
        let [cert, key] = self.server.server_flags("");
        Server::builder(binary).secure_clients().arg(cert).arg(key)
    }

    /// Returns the `etcdctl` flags that trust this CA and present the certificate `caller`, if any.
    fn flags(&self, caller: Option<&CertPair>) -> Vec<String> {
        let mut flags = vec![format!("--cacert={}", self.ca)];
        flags.extend(caller.map(CertPair::client_flags).into_iter().flatten());
        flags
    }
}

/// Parses the JSON lines of a log.
fn lines(log: &str) -> Vec<Value> {
    log.lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .collect()
}

/// Returns a string field of a log line, or an empty string.
fn text<'a>(line: &'a Value, name: &str) -> &'a str {
    line[name].as_str().unwrap_or_default()
}
