//! TLS client admission: which clients are accepted, and with which errors others are rejected,
//! compared with etcd.

use std::time::Duration;

use serde_json::{Value, json};
use testkit::certs::{Ca, CertPair, dns, ip};
use testkit::interop::{self, Version};
use testkit::ports::Port;
use testkit::{Server, need, own, wait};
use tls::{ClientOptions, ClientTls, Protocol, TlsFiles};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{Pki, lines, text};

/// TLS settings of a test client.
struct TestClient<'a> {
    pair: Option<&'a CertPair>,
    min: &'a str,
    max: &'a str,
    suites: &'a [&'a str],
}

impl<'a> TestClient<'a> {
    fn new(pair: &'a CertPair) -> Self {
        Self {
            pair: Some(pair),
            ..Self::anonymous()
        }
    }

    fn anonymous() -> Self {
        Self {
            pair: None,
            min: "",
            max: "",
            suites: &[],
        }
    }

    fn versions(self, min: &'a str, max: &'a str) -> Self {
        Self { min, max, ..self }
    }

    fn tls(&self, pki: &Pki) -> ClientTls {
        let files = TlsFiles {
            cert: self.pair.map_or_default(|pair| pair.cert.clone()),
            key: self.pair.map_or_default(|pair| pair.key.clone()),
            trusted_ca: pki.ca.clone(),
            ..TlsFiles::default()
        };
        let protocol = Protocol::new(self.min, self.max, self.suites).unwrap();
        ClientTls::new(&files, &protocol, ClientOptions::default()).unwrap()
    }
}

const VERSION_REQUEST: &[u8] = b"GET /version HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";

async fn read_all(io: &mut (impl AsyncRead + Unpin)) -> String {
    let mut response = Vec::new();
    let read = io.read_to_end(&mut response);
    match tokio::time::timeout(wait::TIMEOUT, read).await {
        Ok(Ok(_)) => {
            let response = String::from_utf8_lossy(&response).into_owned();
            response.lines().next().unwrap_or("closed").to_owned()
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => "silence".to_owned(),
    }
}

async fn get_version(io: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> String {
    io.write_all(VERSION_REQUEST).await.unwrap();
    read_all(io).await
}

/// Connects and returns the first line of the response, or the error. A client that expects
/// rejection sends nothing, so that its error does not depend on a race.
async fn try_connect(pki: &Pki, address: &str, client: &TestClient<'_>, accepted: bool) -> String {
    let io = TcpStream::connect(address).await.unwrap();
    let mut stream = match client.tls(pki).connect(io, "127.0.0.1").await {
        Ok(stream) => stream,
        Err(error) => return error.to_string(),
    };
    if accepted {
        get_version(&mut stream).await
    } else {
        read_all(&mut stream).await
    }
}

/// Returns the server's log lines about rejected connections, without the parts that vary between
/// runs.
fn logged_rejections(server: &Server) -> Vec<Value> {
    let all = lines(&server.log());
    let rejected = all
        .iter()
        .filter(|line| text(line, "msg").starts_with("rejected connection"));
    rejected
        .map(|line| {
            let error = text(line, "error").split("current time").next();
            json!({
                "level": line["level"], "msg": line["msg"], "server-name": line["server-name"],
                "ip-addresses": line["ip-addresses"], "dns-names": line["dns-names"], "error": error,
            })
        })
        .collect()
}

/// Stele and etcd, started with the same flags.
struct ServerPair {
    ours: Server,
    real: Server,
}

impl ServerPair {
    /// Connects the same client to both servers, and asserts that its outcome and the log lines are
    /// equal.
    async fn assert_agree(
        &self,
        pki: &Pki,
        port: impl Fn(&Server) -> String,
        client: TestClient<'_>,
        accepted: bool,
    ) {
        let mut results = Vec::new();
        for server in [&self.ours, &self.real] {
            let before = logged_rejections(server).len();
            let outcome = try_connect(pki, &port(server), &client, accepted).await;
            assert_eq!(
                outcome.contains("200 OK"),
                accepted,
                "{outcome}\n{}",
                server.log()
            );
            let logged = wait::until(wait::TIMEOUT, || {
                let all = logged_rejections(server);
                (accepted || all.len() > before).then(|| all[before..].to_vec())
            });
            results.push((outcome, logged.expect("a rejection is logged")));
        }
        assert_eq!(results[0], results[1]);
    }
}

fn start_both(
    build: impl Fn(&std::path::Path) -> testkit::Builder,
    real: &std::path::Path,
) -> ServerPair {
    let mut ours = build(&own::etcd()).spawn();
    let mut real = build(real).spawn();
    ours.wait_ready().unwrap();
    real.wait_ready().unwrap();
    ServerPair { ours, real }
}

/// Client certificates of all kinds.
struct ClientCerts {
    alice: CertPair,
    /// Issued by another CA.
    other_ca: CertPair,
    revoked: CertPair,
    expired: CertPair,
    /// Not valid for client authentication.
    server_only: CertPair,
    /// Names an IP address other than the client's.
    wrong_address: CertPair,
    /// Has no subject alternative names.
    nameless: CertPair,
}

impl ClientCerts {
    fn new(pki: &Pki) -> Self {
        let issue = |name: &str, change: &dyn Fn(&mut rcgen::CertificateParams)| {
            pki.issuer.issue_with(pki.path(), name, name, change)
        };
        Self {
            alice: pki.issue("alice"),
            other_ca: Ca::new("other").issue(pki.path(), "stranger", "alice"),
            revoked: pki.issue("revoked"),
            expired: issue("expired", &|p| {
                p.not_after = rcgen::date_time_ymd(2021, 1, 1);
            }),
            server_only: issue("server-only", &|p| {
                p.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth];
            }),
            wrong_address: issue("elsewhere", &|p| p.subject_alt_names = vec![ip("10.9.9.9")]),
            nameless: issue("nameless", &|p| p.subject_alt_names = Vec::new()),
        }
    }
}

/// Starts both servers with all checks on all ports. Also returns the metrics ports of Stele and
/// etcd.
fn start_strictest(
    pki: &Pki,
    certs: &ClientCerts,
    real: &std::path::Path,
) -> (ServerPair, [Port; 2]) {
    let crl = pki.issuer.revoke(pki.path(), "crl", &[&certs.revoked]);
    let scrape = [Port::reserve(), Port::reserve()];
    let build = |binary: &std::path::Path| {
        let scrape = &scrape[usize::from(binary == real)];
        let [cert, key] = pki.server.server_flags("peer-");
        pki.strict(binary)
            .secure_peers()
            .args(&[&cert, &key])
            .arg(format!("--peer-trusted-ca-file={}", pki.ca))
            .arg("--peer-client-cert-auth")
            .arg("--peer-cert-allowed-cn=alice")
            .arg(format!("--peer-crl-file={crl}"))
            .arg(format!("--client-crl-file={crl}"))
            .arg(format!(
                "--listen-metrics-urls=https://127.0.0.1:{}",
                scrape.number()
            ))
    };
    (start_both(build, real), scrape)
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_checks_match_etcd() {
    let real = need!(interop::etcd(Version::V37));
    let pki = Pki::new();
    let certs = ClientCerts::new(&pki);
    let (servers, scrape) = start_strictest(&pki, &certs, &real);
    let at = Server::endpoint;
    for (pair, accepted) in [
        (&certs.alice, true),
        (&certs.wrong_address, true),
        (&certs.nameless, true),
        (&certs.other_ca, false),
        (&certs.revoked, false),
        (&certs.expired, false),
        (&certs.server_only, false),
    ] {
        servers
            .assert_agree(&pki, at, TestClient::new(pair), accepted)
            .await;
    }
    servers
        .assert_agree(&pki, at, TestClient::anonymous(), false)
        .await;
    // Peer ports check the client's address and, with these flags, its common name.
    for (pair, accepted) in [
        (&certs.alice, true),
        (&certs.wrong_address, false),
        (&certs.nameless, false),
        (&certs.revoked, false),
    ] {
        let at = Server::peer_endpoint;
        servers
            .assert_agree(&pki, at, TestClient::new(pair), accepted)
            .await;
    }
    let at = |server: &Server| {
        let port = &scrape[usize::from(server.binary() == real)];
        format!("127.0.0.1:{}", port.number())
    };
    // The metrics port accepts the client, but does not serve `/version`.
    for server in [&servers.ours, &servers.real] {
        let client = TestClient::new(&certs.nameless);
        let outcome = try_connect(&pki, &at(server), &client, true).await;
        assert_eq!(outcome, "HTTP/1.1 404 Not Found");
    }
    let client = TestClient::new(&certs.wrong_address);
    servers.assert_agree(&pki, at, client, false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hostname_version_and_cipher_checks_match_etcd() {
    let real = need!(interop::etcd(Version::V37));
    let pki = Pki::new();
    let alice = pki.issue("alice");
    let friend = pki.issuer.issue_with(pki.path(), "friend", "friend", |p| {
        p.subject_alt_names = vec![dns("*.friends.test")];
    });
    let servers = start_both(
        |binary| {
            let [cert, key] = pki.server.server_flags("peer-");
            pki.strict(binary)
                .arg("--client-cert-allowed-hostname=a.friends.test,*.pods.test,dot.test.")
                .arg("--tls-min-version=TLS1.3")
                .secure_peers()
                .args(&[&cert, &key, "--peer-skip-client-san-verification"])
                .arg(format!("--peer-trusted-ca-file={}", pki.ca))
        },
        &real,
    );
    // With SAN verification off, a peer's address is not checked.
    let wrong_address = ClientCerts::new(&pki).wrong_address;
    let member = TestClient::new(&wrong_address);
    servers
        .assert_agree(&pki, Server::peer_endpoint, member, true)
        .await;
    let at = Server::endpoint;
    servers
        .assert_agree(&pki, at, TestClient::new(&friend), true)
        .await;
    servers
        .assert_agree(&pki, at, TestClient::new(&alice), false)
        .await;
    // A name that is not a valid host name matches only itself.
    for (name, is_allowed) in [
        ("*.pods.test", true),
        ("a.pods.test", false),
        ("dot.test.", true),
    ] {
        let pair = pki.issuer.issue_with(pki.path(), "named", "named", |p| {
            p.subject_alt_names = vec![dns(name)];
        });
        servers
            .assert_agree(&pki, at, TestClient::new(&pair), is_allowed)
            .await;
    }
    let old = TestClient::new(&friend).versions("", "TLS1.2");
    servers.assert_agree(&pki, at, old, false).await;
    let servers = start_both(
        |binary| {
            pki.open(binary)
                .arg("--tls-max-version=TLS1.2")
                .arg("--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256")
        },
        &real,
    );
    servers
        .assert_agree(&pki, at, TestClient::anonymous(), true)
        .await;
    let new = TestClient::anonymous().versions("TLS1.3", "");
    servers.assert_agree(&pki, at, new, false).await;
    let other = TestClient {
        max: "TLS1.2",
        suites: &["TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"],
        ..TestClient::anonymous()
    };
    servers.assert_agree(&pki, at, other, false).await;
}

/// Sends `bytes` and reads until the connection closes.
async fn send_raw(address: &str, bytes: &[u8]) -> Vec<u8> {
    let mut io = TcpStream::connect(address).await.unwrap();
    io.write_all(bytes).await.unwrap();
    let mut response = Vec::new();
    // A reset counts as a close.
    let _ = tokio::time::timeout(wait::TIMEOUT, io.read_to_end(&mut response)).await;
    response
}

#[tokio::test(flavor = "multi_thread")]
async fn plaintext_and_tls_mismatch_is_rejected() {
    let pki = Pki::new();
    let server = pki.open(&own::etcd()).start().unwrap();
    for bytes in [VERSION_REQUEST, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"] {
        assert_eq!(send_raw(&server.endpoint(), bytes).await, b"");
    }
    let rejected = wait::until(wait::TIMEOUT, || {
        let all = logged_rejections(&server);
        (all.len() == 2).then_some(all)
    });
    for line in rejected.expect("both are logged") {
        assert_eq!(
            line["error"],
            "tls: first record does not look like a TLS handshake"
        );
    }
    let plain = Server::fresh(own::etcd());
    let hello = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03";
    assert_eq!(send_raw(&plain.endpoint(), hello).await, b"");
    let outcome = try_connect(&pki, &plain.endpoint(), &TestClient::anonymous(), false).await;
    assert_eq!(outcome, "EOF");
    // Both still serve.
    let outcome = try_connect(&pki, &server.endpoint(), &TestClient::anonymous(), true).await;
    assert_eq!(outcome, "HTTP/1.1 200 OK");
    assert!(
        send_raw(&plain.endpoint(), VERSION_REQUEST)
            .await
            .starts_with(b"HTTP/1.1 200")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn incomplete_handshakes_do_not_block_others() {
    let pki = Pki::new();
    let server = pki.open(&own::etcd()).start().unwrap();
    let mut open = Vec::new();
    for _ in 0..100 {
        let mut io = TcpStream::connect(server.endpoint()).await.unwrap();
        io.write_all(b"\x16\x03\x01\x02\x00\x01").await.unwrap();
        open.push(io);
    }
    for _ in 0..3 {
        let outcome = try_connect(&pki, &server.endpoint(), &TestClient::anonymous(), true).await;
        assert_eq!(outcome, "HTTP/1.1 200 OK");
    }
    // Incomplete handshakes time out.
    let mut last = open.pop().unwrap();
    let timeout = tls::HANDSHAKE_TIMEOUT + Duration::from_secs(20);
    let end = tokio::time::timeout(timeout, last.read(&mut [0; 64])).await;
    assert!(matches!(end.expect("it is closed in time"), Ok(0) | Err(_)));
    let line = &logged_rejections(&server)[0];
    assert!(text(line, "error").ends_with("i/o timeout"), "{line}");
}

#[test]
fn peers_with_different_cas_cannot_connect() {
    let pki = Pki::new();
    let other = Pki::new();
    let ports = [(); 2].map(|()| (Port::reserve(), Port::reserve()));
    let url = |port: &Port| format!("https://127.0.0.1:{}", port.number());
    let members = format!("m1={},m2={}", url(&ports[0].1), url(&ports[1].1));
    let mut servers = Vec::new();
    for ((client, peer), (name, pki)) in ports.into_iter().zip([("m1", &pki), ("m2", &other)]) {
        let [cert, key] = pki.server.server_flags("peer-");
        let builder = Server::builder(own::etcd())
            .secure_peers()
            .args(&[&cert, &key])
            .arg(format!("--peer-trusted-ca-file={}", pki.ca))
            .arg(format!("--name={name}"))
            .arg(format!("--initial-cluster={members}"))
            .arg(format!("--initial-advertise-peer-urls={}", url(&peer)));
        servers.push(builder.spawn_at(client, peer));
    }
    for server in servers {
        let logged = wait::until(wait::TIMEOUT, || {
            let lines = lines(&server.log());
            let failed = lines
                .iter()
                .find(|line| text(line, "msg") == "prober detected unhealthy status");
            failed.map(|line| text(line, "error").to_owned())
        });
        let logged = logged.unwrap_or_else(|| panic!("{}", server.log()));
        let expected =
            "tls: failed to verify certificate: x509: certificate signed by unknown authority";
        assert!(logged.starts_with(expected), "{logged}");
    }
}
