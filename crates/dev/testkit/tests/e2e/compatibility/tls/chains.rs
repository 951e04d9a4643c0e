//! Certificate chains with constraints and policies: Stele and etcd accept the same ones, on both
//! ports and in both directions. `chains.txt` has the cases.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use testkit::certs::write_atomically;
use testkit::interop::{self, Version};
use testkit::ports::Port;
use testkit::skip::Skip;
use testkit::{Builder, Cluster, Server, need, own, wait};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::Pki;

const DEFAULT_EXTENSIONS: &str = "
    root basicConstraints=critical,CA:TRUE
    mid basicConstraints=critical,CA:TRUE
    mid keyUsage=critical,keyCertSign
    leaf basicConstraints=CA:FALSE
    leaf subjectAltName=IP:127.0.0.1,DNS:etcd.corp.test";
const UNAUTHORIZED_NAME: &str = "not authorized to sign for this name";

/// The files of one case.
struct Chain {
    name: &'static str,
    is_valid: bool,
    root: String,
    /// The leaf and the intermediate.
    cert: String,
    key: String,
    _dir: tempfile::TempDir,
}

fn cases() -> impl Iterator<Item = &'static str> {
    include_str!("chains.txt").split("\n\n").skip(1)
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap()
}

/// Creates `<role>.crt` and `<role>.key`. The organizational unit keeps the CAs of the cases apart.
fn issue(dir: &Path, case: &str, role: &str, issuer: &str) -> Result<(), Skip> {
    let extensions: BTreeMap<_, _> = DEFAULT_EXTENSIONS
        .lines()
        .chain(case.lines())
        .filter_map(|line| line.trim().strip_prefix(role)?.split_once('='))
        .collect();
    let lines: Vec<_> = extensions
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| format!("{name}={value}\n"))
        .collect();
    // With this mask, the underscore makes the common name a TeletexString.
    let config = format!(
        "[req]\nstring_mask=nombstr\n[corp]\nO=Corp\n[x]\n{}",
        lines.concat()
    );
    write_atomically(&dir.join("x.cnf"), config.as_bytes());
    let unit = dir.file_name().unwrap().display();
    let args = format!(
        "req -x509 -config x.cnf -extensions x -nodes -days 2 -subj /O=Corp/OU={unit}/CN=corp_{role}
         -newkey ec -pkeyopt ec_paramgen_curve:P-256 -keyout {role}.key -out {role}.crt {issuer}"
    );
    let output = Command::new("openssl")
        .args(args.split_whitespace())
        .current_dir(dir)
        .output()
        .map_err(|error| Skip::new(format!("no openssl: {error}")))?;
    assert!(output.status.success(), "{case}: {output:?}");
    Ok(())
}

impl Chain {
    fn new(case: &'static str) -> Result<Self, Skip> {
        let dir = tempfile::tempdir().unwrap();
        issue(dir.path(), case, "root", "")?;
        issue(dir.path(), case, "mid", "-CA root.crt -CAkey root.key")?;
        issue(dir.path(), case, "leaf", "-CA mid.crt -CAkey mid.key")?;
        let path = |name: &str| dir.path().join(name).display().to_string();
        let presented = read(&path("leaf.crt")) + &read(&path("mid.crt"));
        Ok(Self {
            name: case.lines().next().unwrap(),
            is_valid: case.starts_with("accept"),
            root: path("root.crt"),
            cert: write_atomically(&dir.path().join("chain.crt"), presented.as_bytes()),
            key: path("leaf.key"),
            _dir: dir,
        })
    }

    fn named(name: &str) -> Result<Self, Skip> {
        Self::new(cases().find(|case| case.starts_with(name)).unwrap())
    }

    /// Returns a server that presents this chain to clients.
    fn server(&self, binary: &Path) -> Builder {
        Server::builder(binary)
            .secure_clients()
            .arg(format!("--cert-file={}", self.cert))
            .arg(format!("--key-file={}", self.key))
    }
}

/// Returns whether a request over the `client` crate's connector gets a response.
async fn is_served(address: &str, settings: &client::Tls) -> bool {
    let io = TcpStream::connect(address).await.unwrap();
    let connector = settings.connector().unwrap();
    let Ok(mut stream) = connector.connect(io, "127.0.0.1").await else {
        return false;
    };
    let request = b"GET /version HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    stream.write_all(request).await.is_ok() && stream.read_u8().await.is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn listeners_and_the_client_crate_judge_chains_as_etcd_does() {
    let real = need!(interop::etcd(Version::V37));
    let chains = need!(cases().map(Chain::new).collect::<Result<Vec<_>, _>>());
    let pki = Pki::new();
    let roots: String = chains.iter().map(|chain| read(&chain.root)).collect();
    write_atomically(Path::new(&pki.ca), (roots + &pki.issuer.pem()).as_bytes());
    let trusting = client::Tls {
        ca_file: pki.ca.clone(),
        ..client::Tls::default()
    };
    for binary in [&real, &own::etcd()] {
        let [cert, key] = pki.server.server_flags("peer-");
        let server = pki
            .strict(binary)
            .secure_peers()
            .args(&[
                &cert,
                &key,
                "--peer-client-cert-auth",
                "--peer-cert-allowed-cn=corp_leaf",
            ])
            .arg(format!("--peer-trusted-ca-file={}", pki.ca))
            .start()
            .unwrap();
        for chain in &chains {
            let settings = client::Tls {
                cert_file: chain.cert.clone(),
                key_file: chain.key.clone(),
                ..trusting.clone()
            };
            for address in [server.endpoint(), server.peer_endpoint()] {
                let served = is_served(&address, &settings).await;
                assert_eq!(served, chain.is_valid, "{}\n{}", chain.name, server.log());
            }
        }
    }
    // etcd reads its files at every handshake, so one server presents all chains.
    let server = pki.open(&real).start().unwrap();
    for chain in &chains {
        write_atomically(Path::new(&pki.server.cert), read(&chain.cert).as_bytes());
        write_atomically(Path::new(&pki.server.key), read(&chain.key).as_bytes());
        let address = format!("https://{}", server.endpoint());
        let connector = trusting.connector().unwrap();
        let outcome = client::Endpoint::parse(&address)
            .connect(Some(&connector))
            .await;
        match outcome {
            Ok(_) => assert!(chain.is_valid, "{}", chain.name),
            Err(error) => assert!(
                !chain.is_valid && error.contains("x509: "),
                "{}: {error:?}",
                chain.name
            ),
        }
    }
}

#[test]
fn etcdctl_judges_server_chains_as_etcds_does() {
    let real = need!(interop::etcdctl(Version::V37));
    for (name, error) in [
        ("accept corporate chain", None),
        ("reject foreign SPIFFE name", Some(UNAUTHORIZED_NAME)),
        ("reject missing policy", Some("invalid policies")),
    ] {
        let chain = need!(Chain::named(name));
        let server = chain.server(&own::etcd()).start().unwrap();
        for binary in [&real, &own::etcdctl()] {
            // A rejected client waits for its timeout, which on a busy machine can also come first.
            let mut seconds = 0;
            let outcome = wait::until(wait::TIMEOUT, || {
                seconds += 1;
                let timeout = format!("--command-timeout={seconds}s");
                let output =
                    server
                        .etcdctl(binary)
                        .run(["get", "k", "--cacert", &chain.root, &timeout]);
                (output.code == 0 || output.err().contains("x509: ")).then_some(output)
            });
            let output = outcome.expect(name);
            assert_eq!(output.code == 0, chain.is_valid, "{name}: {}", output.err());
            assert!(
                error.is_none_or(|text| output.err().contains(text)),
                "{}",
                output.err()
            );
        }
    }
}

#[test]
fn members_form_a_cluster_with_a_corporate_chain() {
    let real = need!(interop::etcd(Version::V37));
    let chain = need!(Chain::named("accept corporate chain"));
    let cert = format!("--peer-cert-file={}", chain.cert);
    let key = format!("--peer-key-file={}", chain.key);
    let ca = format!("--peer-trusted-ca-file={}", chain.root);
    let cluster = Cluster::start_secure(
        &[own::etcd(), real],
        &[&cert, &key, &ca, "--peer-client-cert-auth"],
    );
    let etcdctl = cluster.servers[0].etcdctl(own::etcdctl());
    let written = wait::until(wait::TIMEOUT, || {
        (etcdctl.run(["put", "k", "v"]).code == 0).then_some(())
    });
    assert!(written.is_some(), "{}", cluster.servers[0].log());
}

#[test]
fn a_member_does_not_dial_a_peer_that_violates_a_constraint() {
    let real = need!(interop::etcd(Version::V37));
    let chain = need!(Chain::named("reject foreign SPIFFE name"));
    let remote = chain.server(&own::etcd()).start().unwrap();
    let pki = Pki::new();
    for binary in [real, own::etcd()] {
        let port = Port::reserve();
        let url = format!("https://127.0.0.1:{}", port.number());
        let members = format!("m1={url},m2=https://{}", remote.endpoint());
        let [cert, key] = pki.server.server_flags("peer-");
        let member = Server::builder(binary)
            .secure_peers()
            .args(&[&cert, &key, "--initial-cluster-state=existing"])
            .arg(format!("--initial-advertise-peer-urls={url}"))
            .arg(format!("--initial-cluster={members}"))
            .arg(format!("--peer-trusted-ca-file={}", chain.root))
            .spawn_at(Port::reserve(), port);
        member.wait_for_log(UNAUTHORIZED_NAME);
    }
}
