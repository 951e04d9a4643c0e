//! Reloading of certificates, CAs, CRLs and token keys while the server runs.

use std::path::Path;
use std::time::Duration;

use rustix::fs::{CWD, Mode};
use testkit::certs::{Ca, CertPair, write_atomically};
use testkit::grpc::Clients;
use testkit::{Server, own, wait};
use tls::{ClientOptions, ClientTls, Protocol, TlsFiles};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::Pki;

/// Requests the metrics with the certificate `caller`, trusting `ca`. Returns the whole response or
/// the error.
async fn scrape(server: &Server, ca: &str, caller: &CertPair) -> Result<String, String> {
    let files = TlsFiles {
        cert: caller.cert.clone(),
        key: caller.key.clone(),
        trusted_ca: ca.to_owned(),
        ..TlsFiles::default()
    };
    let client = ClientTls::new(&files, &Protocol::default(), ClientOptions::default()).unwrap();
    let io = TcpStream::connect(server.endpoint())
        .await
        .map_err(|error| error.to_string())?;
    let mut stream = client
        .connect(io, "127.0.0.1")
        .await
        .map_err(|error| error.to_string())?;
    let request = b"GET /metrics HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    stream
        .write_all(request)
        .await
        .map_err(|error| error.to_string())?;
    let mut response = String::new();
    stream
        .read_to_string(&mut response)
        .await
        .map_err(|error| error.to_string())?;
    if response.starts_with("HTTP/1.1 200") {
        Ok(response)
    } else {
        Err(response)
    }
}

/// Waits until `caller` is accepted or rejected, as given by `accepted`.
async fn wait_for_admission(server: &Server, ca: &str, caller: &CertPair, accepted: bool) {
    let start = std::time::Instant::now();
    loop {
        let outcome = scrape(server, ca, caller).await;
        if outcome.is_ok() == accepted {
            return;
        }
        assert!(start.elapsed() < wait::TIMEOUT, "{:?}", outcome.err());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reloads_certificates_cas_and_crls() {
    let pki = Pki::new();
    let alice = pki.issue("alice");
    let mallory = pki.issue("mallory");
    let next = Ca::new("next");
    let bob = next.issue(pki.path(), "bob", "bob");
    let crl = pki.issuer.revoke(pki.path(), "crl", &[]);
    let server = pki
        .strict(&own::etcd())
        .arg(format!("--client-crl-file={crl}"))
        .start()
        .unwrap();
    let metrics = scrape(&server, &pki.ca, &alice).await.unwrap();
    for material in ["certificate", "trusted-ca", "crl"] {
        let name = "stele_tls_expiry_timestamp_seconds";
        let metric = format!("{name}{{material=\"{material}\",port=\"client\"}} ");
        assert!(metrics.contains(&metric), "{metric} is not in {metrics}");
    }
    assert!(scrape(&server, &pki.ca, &bob).await.is_err());
    // Add a second CA.
    let ca = Path::new(&pki.ca);
    write_atomically(ca, format!("{}{}", pki.issuer.pem(), next.pem()).as_bytes());
    wait_for_admission(&server, &pki.ca, &bob, true).await;
    assert!(scrape(&server, &pki.ca, &alice).await.is_ok());
    // An invalid file is ignored, and is logged even if no client connects.
    let copy = pki.issuer.write(pki.path(), "copy.crt");
    write_atomically(ca, b"nonsense");
    server.wait_for_log("TLS files have changed and cannot be used; the previous ones stay in use");
    assert!(scrape(&server, &copy, &bob).await.is_ok());
    write_atomically(ca, pki.issuer.pem().as_bytes());
    wait_for_admission(&server, &copy, &bob, false).await;
    // Revoke a certificate.
    assert!(scrape(&server, &pki.ca, &mallory).await.is_ok());
    pki.issuer.revoke(pki.path(), "crl", &[&mallory]);
    wait_for_admission(&server, &pki.ca, &mallory, false).await;
    assert!(scrape(&server, &pki.ca, &alice).await.is_ok());
    // Replace the server's certificate with one from another CA.
    let next_ca = next.write(pki.path(), "next.crt");
    assert!(scrape(&server, &next_ca, &alice).await.is_err());
    next.issue(pki.path(), "server", "server");
    wait_for_admission(&server, &next_ca, &alice, true).await;
    let metrics = scrape(&server, &next_ca, &alice).await.unwrap();
    let failures = "stele_tls_load_failures_total{material=\"trusted-ca\",port=\"client\"} 1";
    assert!(metrics.contains(failures), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_revocation_list_admits_nobody_until_it_is_repaired() {
    let pki = Pki::new();
    let alice = pki.issue("alice");
    let crl = pki.issuer.revoke(pki.path(), "crl", &[]);
    let builder = pki.strict(&own::etcd());
    let mut server = builder
        .arg(format!("--client-crl-file={crl}"))
        .start()
        .unwrap();
    let path = Path::new(&crl);
    let valid = std::fs::read(path).unwrap();
    for damage in ["truncated", "empty", "missing", "pipe"] {
        match damage {
            "truncated" => std::fs::write(path, &valid[..valid.len() - 10]).unwrap(),
            "empty" => std::fs::write(path, "").unwrap(),
            _ => std::fs::remove_file(path).unwrap(),
        }
        if damage == "pipe" {
            rustix::fs::mkfifoat(CWD, path, Mode::RWXU).unwrap();
        }
        assert!(scrape(&server, &pki.ca, &alice).await.is_err(), "{damage}");
        write_atomically(path, &valid);
        wait_for_admission(&server, &pki.ca, &alice, true).await;
    }
    server.wait_for_log("all certificates are refused until the revocation list is repaired");
    assert!(server.exited().is_none());
}

/// Opening a named pipe without a writer blocks, as any access to a hung mount does.
#[tokio::test(flavor = "multi_thread")]
async fn hung_files_block_neither_handshakes_nor_revocations_nor_a_stop() {
    let pki = Pki::new();
    let alice = pki.issue("alice");
    let mallory = pki.issue("mallory");
    let ca = pki.issuer.write(pki.path(), "copy.crt");
    let crl = pki.issuer.revoke(pki.path(), "crl", &[]);
    let builder = pki.strict(&own::etcd());
    let mut server = builder
        .arg(format!("--client-crl-file={crl}"))
        .start()
        .unwrap();
    let hang = |path: &str| {
        std::fs::remove_file(path).unwrap();
        rustix::fs::mkfifoat(CWD, path, Mode::RWXU).unwrap();
    };
    hang(&pki.server.key);
    hang(&pki.ca);
    scrape(&server, &ca, &mallory).await.unwrap();
    server.wait_for_log("timed out checking TLS files");
    pki.issuer.revoke(pki.path(), "crl", &[&mallory]);
    wait_for_admission(&server, &ca, &mallory, false).await;
    scrape(&server, &ca, &alice).await.unwrap();
    server.stop();
    assert!(server.log().contains("closed etcd server"));
}

/// Writes a JWT key pair to two files and returns their paths.
fn write_token_keys(dir: &Path) -> [String; 2] {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    [
        write_atomically(&dir.join("token.pub"), key.public_key_pem().as_bytes()),
        write_atomically(&dir.join("token.key"), key.serialize_pem().as_bytes()),
    ]
}

async fn login(clients: &mut Clients) -> String {
    let request = api::etcdserverpb::AuthenticateRequest {
        name: "root".to_owned(),
        password: "rp".to_owned(),
    };
    clients
        .auth
        .authenticate(request)
        .await
        .unwrap()
        .into_inner()
        .token
}

async fn put_as(clients: &mut Clients, token: &str) -> Result<(), tonic::Status> {
    let mut request = tonic::Request::new(api::etcdserverpb::PutRequest {
        key: "a".into(),
        value: "1".into(),
        ..Default::default()
    });
    request
        .metadata_mut()
        .insert("token", token.parse().unwrap());
    clients.kv.put(request).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn reloads_jwt_keys() {
    let dir = tempfile::tempdir().unwrap();
    let [public, private] = write_token_keys(dir.path());
    let server = Server::builder(own::etcd())
        .arg(format!(
            "--auth-token=jwt,pub-key={public},priv-key={private},sign-method=ES256,ttl=10m"
        ))
        .start()
        .unwrap();
    let mut clients = Clients::new(&server.url());
    let add = api::etcdserverpb::AuthUserAddRequest {
        name: "root".to_owned(),
        password: "rp".to_owned(),
        ..Default::default()
    };
    clients.auth.user_add(add).await.unwrap();
    let grant = api::etcdserverpb::AuthUserGrantRoleRequest {
        user: "root".to_owned(),
        role: "root".to_owned(),
    };
    clients.auth.user_grant_role(grant).await.unwrap();
    let enable = api::etcdserverpb::AuthEnableRequest {};
    clients.auth.auth_enable(enable).await.unwrap();
    let token = login(&mut clients).await;
    put_as(&mut clients, &token).await.unwrap();
    // An invalid key file is ignored.
    write_atomically(Path::new(&public), b"nonsense");
    server.wait_for_log("keys of signed tokens have changed and cannot be used");
    put_as(&mut clients, &token).await.unwrap();
    write_token_keys(dir.path());
    server.wait_for_log("keys of signed tokens have changed; the new ones are in use");
    let rejected = put_as(&mut clients, &token).await.unwrap_err();
    assert_eq!(rejected.message(), "etcdserver: invalid auth token");
    let token = login(&mut clients).await;
    put_as(&mut clients, &token).await.unwrap();
}
