//! Startup errors, and reloading of files while a listener is running.

use std::sync::{Arc, Mutex};

use tls::{Material, Observer, Protocol, ServerOptions, ServerTls, TlsFiles};

use crate::common::{self, Ca, Dir, anonymous_client, client, handshake, server};

fn startup_error(files: &TlsFiles) -> String {
    let result = ServerTls::new(files, &Protocol::default(), ServerOptions::client());
    result.err().unwrap().to_string()
}

/// Every expected message was observed in the log of etcd 3.7.3.
#[test]
fn startup_errors_match_etcd() {
    let dir = Dir::new();
    let ca = Ca::new("ca");
    let good = dir.trusting("server", &ca.server(), &ca);
    let other = dir.pair("other", &ca.server());
    let junk = dir.put("junk", "junk");
    let missing = dir.at("missing").to_str().unwrap().to_owned();
    let with = |change: &dyn Fn(&mut TlsFiles)| {
        let mut files = good.clone();
        change(&mut files);
        startup_error(&files)
    };
    let not_found = format!("open {missing}: no such file or directory");
    assert_eq!(with(&|f| f.cert.clone_from(&missing)), not_found);
    assert_eq!(with(&|f| f.key.clone_from(&missing)), not_found);
    assert_eq!(with(&|f| f.trusted_ca.clone_from(&missing)), not_found);
    let client_pair = |f: &mut TlsFiles| {
        f.client_cert.clone_from(&missing);
        f.client_key.clone_from(&other.key);
    };
    assert_eq!(with(&client_pair), not_found);
    assert_eq!(
        with(&|f| f.key.clone_from(&other.key)),
        "tls: private key does not match public key"
    );
    assert_eq!(
        with(&|f| f.cert.clone_from(&junk)),
        "tls: failed to find any PEM data in certificate input"
    );
    assert_eq!(
        with(&|f| f.key.clone_from(&junk)),
        "tls: failed to find any PEM data in key input"
    );
    assert!(
        with(&|f| f.key = String::new()).starts_with("KeyFile and CertFile must both be present")
    );
}

#[tokio::test]
async fn a_key_is_found_beside_an_encrypted_or_foreign_one() {
    let dir = Dir::new();
    let ca = Ca::new("ca");
    let leaf = ca.server();
    let files = dir.pair("server", &leaf);
    let encrypted = common::to_pem("ENCRYPTED PRIVATE KEY", &[0x30, 0]);
    let foreign = ca.server().key.replace("PRIVATE", "OLD PRIVATE");
    for (other, error) in [
        (encrypted, "tls: failed to parse private key"),
        (foreign, "tls: private key does not match public key"),
    ] {
        dir.put("server.key", &other);
        assert_eq!(startup_error(&files), error);
        dir.put("server.key", other + &leaf.key);
        let outcome = handshake(&server(&files), &anonymous_client(&dir, &ca)).await;
        outcome.identity();
    }
}

#[tokio::test]
async fn a_new_certificate_is_used_at_the_next_handshake() {
    let dir = Dir::new();
    let old = Ca::new("old");
    let new = Ca::new("new");
    let server = server(&dir.pair("server", &old.server()));
    let trusts_old = anonymous_client(&dir, &old);
    let trusts_new = client(&TlsFiles {
        trusted_ca: dir.put("new-ca.crt", new.pem()),
        ..TlsFiles::default()
    });
    assert!(handshake(&server, &trusts_old).await.client.is_ok());
    assert!(handshake(&server, &trusts_new).await.client.is_err());

    // Halfway through a rotation the pair does not match, so the old one stays in use.
    let next = new.server();
    dir.put("server.crt", &next.cert);
    assert!(handshake(&server, &trusts_old).await.client.is_ok());
    dir.put("server.key", &next.key);
    assert!(handshake(&server, &trusts_old).await.client.is_err());
    assert!(handshake(&server, &trusts_new).await.client.is_ok());

    // Deleted files do not change anything either.
    std::fs::remove_file(dir.at("server.crt")).unwrap();
    assert!(handshake(&server, &trusts_new).await.client.is_ok());
}

#[tokio::test]
async fn client_certificate_is_reloaded() {
    let dir = Dir::new();
    let ca = Ca::new("ca");
    let other = Ca::new("other");
    let server = server(&dir.trusting("server", &ca.server(), &ca));
    let client = client(&dir.trusting("client", &other.issue("alice", |_| {}), &ca));
    assert!(handshake(&server, &client).await.server.is_err());
    dir.pair("client", &ca.issue("alice", |_| {}));
    assert!(handshake(&server, &client).await.server.is_ok());
}

/// Unlike etcd, which reads the CA file only at startup.
#[tokio::test]
async fn ca_bundle_is_reloaded_only_if_valid() {
    let dir = Dir::new();
    let old = Ca::new("old");
    let new = Ca::new("new");
    let files = dir.trusting("server", &old.server(), &old);
    let server = server(&files);
    let of = |ca: &Ca, name: &str| client(&dir.trusting(name, &ca.issue(name, |_| {}), &old));
    let first = of(&old, "first");
    let second = of(&new, "second");
    let verdicts = async || {
        let first = handshake(&server, &first).await;
        let second = handshake(&server, &second).await;
        (first.server.is_ok(), second.server.is_ok())
    };
    assert_eq!(verdicts().await, (true, false));
    let both = format!("{}{}", old.pem(), new.pem());
    dir.put("server-ca.crt", both);
    assert_eq!(verdicts().await, (true, true));
    for bad in [
        "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n".to_owned(),
        "junk".to_owned(),
        String::new(),
        Ca::expired("late").pem(),
    ] {
        dir.put("server-ca.crt", bad);
        assert_eq!(verdicts().await, (true, true));
    }
    dir.put("server-ca.crt", new.pem());
    assert_eq!(verdicts().await, (false, true));
}

#[tokio::test]
async fn revocation_applies_from_next_connection() {
    let dir = Dir::new();
    let ca = Ca::new("ca");
    let alice = ca.issue("alice", |_| {});
    let bob = ca.issue("bob", |_| {});
    let mut files = dir.trusting("server", &ca.server(), &ca);
    files.crl = dir.at("crl").to_str().unwrap().to_owned();
    let server = server(&files);
    let alice_client = client(&dir.trusting("alice", &alice, &ca));
    let bob_client = client(&dir.trusting("bob", &bob, &ca));
    let rejection = async |client| handshake(&server, client).await.server.err();

    // As in etcd, a CRL that cannot be read rejects every client certificate.
    assert_eq!(
        rejection(&alice_client).await.unwrap(),
        format!("open {}: no such file or directory", files.crl)
    );
    dir.put("crl", "junk");
    assert_eq!(
        rejection(&alice_client).await.unwrap(),
        "x509: malformed crl"
    );

    let (der, pem) = ca.revoke(&[&alice]);
    dir.put("crl", &der);
    let revoked = "transport: certificate serial 0a616c696365 revoked";
    assert_eq!(rejection(&alice_client).await.as_deref(), Some(revoked));
    assert_eq!(rejection(&bob_client).await, None);

    dir.put("crl", ca.revoke(&[]).0);
    assert_eq!(rejection(&alice_client).await, None);
    dir.put("crl", pem);
    assert_eq!(rejection(&alice_client).await.as_deref(), Some(revoked));

    // The previous list would admit the certificates that the damaged one was meant to revoke.
    dir.put("crl", &der[..der.len() - 1]);
    assert!(rejection(&bob_client).await.is_some());
    std::fs::remove_file(&files.crl).unwrap();
    assert!(rejection(&bob_client).await.is_some());
    dir.put("crl", ca.revoke(&[&alice]).1);
    assert_eq!(rejection(&alice_client).await.as_deref(), Some(revoked));
    assert_eq!(rejection(&bob_client).await, None);
    let several = format!("{}{}", ca.revoke(&[&alice]).1, ca.revoke(&[&bob]).1);
    dir.put("crl", several);
    assert!(rejection(&alice_client).await.is_some() && rejection(&bob_client).await.is_some());
}

/// An intermediate's serial number is checked like the leaf's.
#[tokio::test]
async fn every_certificate_of_a_chain_may_be_revoked() {
    let dir = Dir::new();
    let ca = Ca::new("ca");
    let serial = vec![0x77];
    let intermediate = ca.intermediate_with("below", |params| {
        params.serial_number = Some(rcgen::SerialNumber::from(vec![0x77]));
    });
    let mut alice = intermediate.issue("alice", |_| {});
    alice.cert.push_str(&intermediate.pem());
    let mut files = dir.trusting("server", &ca.server(), &ca);
    let listed = common::Leaf {
        cert: String::new(),
        key: String::new(),
        serial,
    };
    files.crl = dir.put("crl", ca.revoke(&[&listed]).0);
    let outcome = handshake(
        &server(&files),
        &client(&dir.trusting("client", &alice, &ca)),
    )
    .await;
    assert_eq!(
        outcome.rejection(),
        "transport: certificate serial 77 revoked"
    );
}

#[derive(Default)]
struct RecordingObserver(Mutex<Vec<String>>);

impl Observer for RecordingObserver {
    fn loaded(&self, material: Material, expiry: Option<i64>) {
        let text = format!("{} until {expiry:?}", material.name());
        self.0.lock().unwrap().push(text);
    }

    fn failed(&self, material: Material) {
        self.0
            .lock()
            .unwrap()
            .push(format!("{} bad", material.name()));
    }

    fn rejected(&self) {
        self.0.lock().unwrap().push("rejected".to_owned());
    }
}

#[tokio::test]
async fn observer_receives_reloads_and_rejections() {
    let dir = Dir::new();
    let ca = Ca::new("ca");
    let leaf = ca.issue("server", |params| {
        params.not_after = rcgen::date_time_ymd(2100, 1, 1);
    });
    let mut files = dir.trusting("server", &leaf, &ca);
    files.crl = dir.put("crl", ca.revoke(&[]).0);
    let observer = Arc::new(RecordingObserver::default());
    let options = ServerOptions::client().with_observer(Arc::clone(&observer) as _);
    let server = ServerTls::new(&files, &Protocol::default(), options).unwrap();
    dir.put("server.crt", "junk");
    server.refresh();
    server.refresh();
    let _ = handshake(&server, &anonymous_client(&dir, &ca)).await;
    assert_eq!(
        *observer.0.lock().unwrap(),
        [
            "certificate until Some(4102444800)",
            "trusted-ca until Some(67090118400)",
            "crl until Some(1706745600)",
            "certificate bad",
            "rejected",
        ]
    );
}

#[tokio::test]
async fn every_list_in_a_der_file_revokes() {
    let dir = Dir::new();
    let ca = Ca::new("ca");
    let leaves = ["alice", "bob", "carol"].map(|name| ca.issue(name, |_| {}));
    let lists = [ca.revoke(&[&leaves[0]]).0, ca.revoke(&[&leaves[1]]).0];
    let mut files = dir.trusting("server", &ca.server(), &ca);
    files.crl = dir.put("crl", lists.concat());
    let server = server(&files);
    for (leaf, is_revoked) in leaves.iter().zip([true, true, false]) {
        let outcome = handshake(&server, &client(&dir.trusting("client", leaf, &ca))).await;
        assert_eq!(outcome.server.is_err(), is_revoked, "{outcome:?}");
    }
}

/// Adds an authority information access that is not a sequence, so that Go cannot parse the result.
fn make_invalid(params: &mut rcgen::CertificateParams) {
    let oid = [1, 3, 6, 1, 5, 5, 7, 1, 1];
    let extension = rcgen::CustomExtension::from_oid_content(&oid, vec![5, 0]);
    params.custom_extensions.push(extension);
}

#[test]
fn a_certificate_or_ca_that_go_rejects_prevents_the_start() {
    let dir = Dir::new();
    let ca = Ca::new("ca");
    let fault = "x509: invalid authority info access";
    let invalid = dir.pair("invalid", &ca.issue("root", make_invalid));
    assert_eq!(startup_error(&invalid), fault);
    let mut files = dir.pair("server", &ca.server());
    let invalid = Ca::new("other").intermediate_with("invalid", make_invalid);
    files.trusted_ca = dir.put("bundle.crt", invalid.pem() + &ca.pem());
    assert_eq!(startup_error(&files), fault);
}

#[tokio::test]
async fn a_ca_may_have_any_label_and_follow_a_key() {
    let dir = Dir::new();
    let ca = Ca::new("ca");
    let mut files = dir.pair("server", &ca.server());
    let alice = dir.trusting("client", &ca.issue("alice", |_| {}), &ca);
    let key = common::to_pem("PRIVATE KEY", &[0x30, 0]);
    for label in ["TRUSTED CERTIFICATE", "X509 CERTIFICATE", "CA"] {
        let bundle = key.clone() + &ca.pem().replace("CERTIFICATE", label);
        files.trusted_ca = dir.put("bundle.crt", bundle);
        handshake(&server(&files), &client(&alice)).await.identity();
    }
}

#[tokio::test]
async fn a_bundle_from_windows_has_every_ca_unless_it_mixes_encodings() {
    let dir = Dir::new();
    let cas = [Ca::new("first"), Ca::new("second")];
    let utf8 = |ca: &Ca| format!("\u{feff}{}", ca.pem()).replace('\n', "\r\n");
    let utf16 = |ca: &Ca| Vec::from_iter(utf8(ca).encode_utf16().flat_map(u16::to_le_bytes));
    let mut files = dir.pair("server", &cas[0].server());
    for bundle in [
        cas.each_ref().map(utf8).concat().into_bytes(),
        cas.each_ref().map(utf16).concat(),
    ] {
        files.trusted_ca = dir.put("bundle.crt", bundle);
        for ca in &cas {
            let alice = dir.trusting("client", &ca.issue("alice", |_| {}), &cas[0]);
            handshake(&server(&files), &client(&alice)).await.identity();
        }
    }
    let mut parts = [utf8(&cas[0]).into_bytes(), utf16(&cas[1])];
    for _ in 0..2 {
        dir.put("bundle.crt", parts.concat());
        let error = startup_error(&files);
        assert!(error.contains("bundle.crt: the file mixes"), "{error}");
        parts.reverse();
    }
}
