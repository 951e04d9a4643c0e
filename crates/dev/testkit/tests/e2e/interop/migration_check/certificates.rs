//! Certificates that old releases accept and Stele rejects: the check names them, and Stele warns.

use std::path::Path;
use std::process::Command;

use testkit::ports::Port;
use testkit::{Cluster, Server, Skip, Version, interop, need, own, third_party};

use super::{NOT_SAFE, SAFE, UNKNOWN, await_report, ctl};

const WARNING: &str = "other Stele members will reject this member's peer certificate";

/// How a certificate and its CA are made. `openssl` makes them, because the test CA has no weak
/// algorithms.
#[derive(Clone, Copy)]
struct Recipe {
    ca_key: &'static str,
    key: &'static str,
    digest: &'static str,
    /// The serial numbers of the CA and of the certificate.
    serials: [i8; 2],
    extensions: &'static str,
}

const P256: &str = "ec -pkeyopt ec_paramgen_curve:prime256v1";

const GOOD: Recipe = Recipe {
    ca_key: P256,
    key: P256,
    digest: "sha256",
    serials: [1, 2],
    extensions: "subjectAltName=DNS:localhost,IP:127.0.0.1",
};

impl Recipe {
    /// Writes `ca.crt`, `tls.crt` and `tls.key`. Returns the flags that use them; `prefix` is empty
    /// or `peer-`.
    fn issue(self, dir: &Path, prefix: &str) -> Result<[String; 3], Skip> {
        let Self {
            ca_key,
            key,
            digest,
            serials: [ca_serial, serial],
            extensions,
        } = self;
        let script = format!(
            "openssl req -x509 -newkey {ca_key} -nodes -keyout ca.key -out ca.crt -subj /CN=ca -days 2 \
               -set_serial {ca_serial}
             openssl req -newkey {key} -nodes -keyout tls.key -out tls.csr -subj /CN=localhost
             printf '{extensions}\\n' >tls.ext
             openssl x509 -req -in tls.csr -CA ca.crt -CAkey ca.key -set_serial {serial} -{digest} -days 2 \
               -extfile tls.ext -out tls.crt"
        );
        third_party::prepare(Command::new("sh").args(["-ec", &script]).current_dir(dir))?;
        let files = [
            ("cert", "tls.crt"),
            ("key", "tls.key"),
            ("trusted-ca", "ca.crt"),
        ];
        Ok(files.map(|(flag, file)| format!("--{prefix}{flag}-file={}", dir.join(file).display())))
    }
}

/// Starts two members of etcd 3.3 with such peer certificates. Their peer URLs have a host name,
/// because a common name never matches an address.
fn start(recipe: Recipe, dir: &Path) -> Result<[Server; 2], Skip> {
    let binary = interop::etcd(Version::V33)?;
    let flags = recipe.issue(dir, "peer-")?;
    let peers = [("a", Port::reserve()), ("b", Port::reserve())];
    let url = |port: &Port| format!("https://localhost:{}", port.number());
    let members = peers
        .each_ref()
        .map(|(name, port)| format!("{name}={}", url(port)));
    Ok(peers.map(|(name, port)| {
        let client = Port::reserve();
        let client_url = format!("http://127.0.0.1:{}", client.number());
        Server::builder(&binary)
            .arg(format!("--advertise-client-urls={client_url}"))
            .secure_peers()
            .args(&flags.each_ref().map(String::as_str))
            .arg(format!("--name={name}"))
            .arg(format!("--initial-advertise-peer-urls={}", url(&port)))
            .arg(format!("--initial-cluster={}", members.join(",")))
            .spawn_at(client, port)
    }))
}

/// Starts Stele in place of a member, and returns its log up to the point where it would warn. The
/// member may never become ready.
fn startup_log(server: &mut Server) -> String {
    server.add_arg("--act-as-release=3.3");
    server.respawn_as(own::etcd());
    server.wait_for_log("serving peer traffic")
}

#[test]
fn peer_certificates_that_stele_rejects_are_not_safe() {
    let changed = |change: fn(&mut Recipe)| {
        let mut recipe = GOOD;
        change(&mut recipe);
        recipe
    };
    for (recipe, reason) in [
        (
            changed(|r| r.extensions = "basicConstraints=CA:FALSE"),
            "Common Name",
        ),
        (changed(|r| r.digest = "sha1"), "signed with SHA-1"),
        (changed(|r| r.ca_key = "rsa:1024"), "has a 1024-bit RSA key"),
        (
            changed(|r| {
                r.extensions =
                    "subjectAltName=DNS:localhost,IP:127.0.0.1\\nextendedKeyUsage=serverAuth";
            }),
            "lacks clientAuth",
        ),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let mut servers = need!(start(recipe, dir.path()));
        let server = &mut servers[0];
        let findings = [["members", "passed", ""], ["tls", "failed", reason]];
        let report = await_report(server, &[], NOT_SAFE, &findings);
        report.expect("tls", "failed", "peer URL https://localhost:");
        let log = startup_log(server);
        assert!(log.contains(WARNING) && log.contains(reason), "{log}");
    }
}

#[test]
fn a_key_that_stele_cannot_load_is_not_safe_on_either_port() {
    let dir = tempfile::tempdir().unwrap();
    let weak = Recipe {
        key: "rsa:1024",
        ..GOOD
    };
    let findings = [["tls", "failed", "it has a 1024-bit RSA key"]];
    let servers = need!(start(weak, dir.path()));
    await_report(&servers[0], &[], NOT_SAFE, &findings);

    let [cert, key, _] = need!(weak.issue(dir.path(), ""));
    let builder = Server::builder(servers[0].binary()).secure_clients();
    let server = builder.args(&[&cert, &key]).spawn();
    let cacert = format!("--cacert={}", dir.path().join("ca.crt").display());
    await_report(&server, &[&cacert], NOT_SAFE, &findings);
}

#[test]
fn good_certificates_pass_as_far_as_they_can_be_seen() {
    let dir = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    let mut servers = need!(start(GOOD, dir.path()));
    need!(GOOD.issue(other.path(), ""));
    let ca = |dir: &Path| format!("--peer-cacert={}", dir.join("ca.crt").display());
    let server = &mut servers[0];
    // Without the CA, the plan has each replaced member verify its own certificate.
    let report = await_report(server, &[], SAFE, &[["tls", "warning", "--peer-cacert"]]);
    assert_eq!(report.0["plan"].to_string().matches(WARNING).count(), 2);
    let passed = [["tls", "passed", "accepts"]];
    let report = await_report(server, &[&ca(dir.path())], SAFE, &passed);
    assert!(!report.0["plan"].to_string().contains(WARNING));
    let untrusted = [["tls", "failed", "unknown authority"]];
    await_report(server, &[&ca(other.path())], NOT_SAFE, &untrusted);
    assert!(!startup_log(server).contains(WARNING));
}

#[test]
fn certificates_that_only_current_etcd_rejects_are_safe_with_a_warning() {
    for (serials, place, file) in [
        ([1, -2], "peer URL", "tls.crt"),
        ([-1, 2], "CA file", "ca.crt"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let mut servers = need!(start(Recipe { serials, ..GOOD }, dir.path()));
        let ca = format!("--peer-cacert={}/ca.crt", dir.path().display());
        let message = format!("etcd 3.7 rejects a certificate of {place}");
        let findings = [&message, "negative serial number"].map(|text| ["tls", "warning", text]);
        await_report(&servers[0], &[&ca], SAFE, &findings);
        for server in &mut servers {
            let log = startup_log(server);
            let is_warning = |line: &str| line.contains("etcd rejects a") && line.contains(file);
            assert!(
                log.lines().any(is_warning) && !log.contains(WARNING),
                "{log}"
            );
        }
        ctl(&servers[0], "put k v");
    }
}

#[test]
fn automatic_certificates_pass() {
    let binary = need!(interop::etcd(Version::V33));
    let mut cluster = Cluster::start_secure(&[&binary; 2], &["--peer-auto-tls"]);
    let server = &mut cluster.servers[0];
    await_report(server, &[], SAFE, &[["tls", "passed", "accepts"]]);
    assert!(!startup_log(server).contains(WARNING));
}

#[test]
fn clients_that_stele_may_reject_get_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    let weak = tempfile::tempdir().unwrap();
    let flags = need!(GOOD.issue(dir.path(), ""));
    let builder = Server::builder(need!(interop::etcd(Version::V33))).secure_clients();
    let server = builder.args(&flags.each_ref().map(String::as_str)).spawn();
    need!(
        Recipe {
            digest: "sha1",
            ..GOOD
        }
        .issue(weak.path(), "")
    );
    let flags = [
        format!("--cacert={}/ca.crt", dir.path().display()),
        format!("--cert={}/tls.crt", weak.path().display()),
        format!("--key={}/tls.key", weak.path().display()),
    ];
    let findings = [
        ["tls", "warning", "without a certificate"],
        ["tls", "warning", "SHA-1"],
    ];
    await_report(
        &server,
        &flags.each_ref().map(String::as_str),
        SAFE,
        &findings,
    );
}

#[test]
fn an_unreachable_peer_url_is_unknown() {
    let server = Server::fresh(need!(interop::etcd(Version::V34)));
    let report = await_report(&server, &[], SAFE, &[["tls", "passed", "no member"]]);
    let id = &report.0["members"][0]["id"];
    let closed = Port::reserve();
    let id = id.as_str().unwrap();
    let port = closed.number();
    ctl(
        &server,
        &format!("member update {id} --peer-urls=https://127.0.0.1:{port}"),
    );
    await_report(&server, &[], UNKNOWN, &[["tls", "unknown", "cannot see"]]);
}
