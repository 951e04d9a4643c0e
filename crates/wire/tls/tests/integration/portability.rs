//! The two kinds of certificates that Stele accepts although etcd 3.7 rejects them.

use rcgen::{CertificateParams, KeyPair, PKCS_ML_DSA_44, PKCS_ML_DSA_65, PKCS_ML_DSA_87};
use tls::inspect::{Chain, rejected_by_peers};

use crate::common::{Ca, Dir, Leaf, client, handshake, ip, server};

fn for_loopback(params: &mut CertificateParams) {
    params.subject_alt_names = vec![ip("127.0.0.1")];
}

/// Asserts that `leaf` works on both sides and names `user`, and that inspection gives `reason`.
async fn assert_accepted(ca: &Ca, leaf: &Leaf, user: &str, reason: &str) {
    let dir = Dir::new();
    let files = dir.trusting("peer", leaf, ca);
    let identity = handshake(&server(&files), &client(&files)).await.identity();
    assert_eq!(identity.common_name, user);
    assert_eq!(rejected_by_peers(&files, &["127.0.0.1".to_owned()]), []);
    let chain = Chain::from_file(&files.cert).unwrap();
    assert_eq!(chain.check_key(), Ok(()));
    assert_eq!(chain.rejected_by_etcd(), Some(reason));
}

#[tokio::test]
async fn ml_dsa_keys_work_in_leaves_and_cas() {
    for algorithm in [&PKCS_ML_DSA_44, &PKCS_ML_DSA_65, &PKCS_ML_DSA_87] {
        let key = || KeyPair::generate_for(algorithm).unwrap();
        let classic = Ca::new("classic");
        let ca = Ca::with_key("ca", key());
        for issuer in [&classic, &ca] {
            let leaf = issuer.issue_for(&key(), "alice", for_loopback);
            assert_accepted(issuer, &leaf, "alice", "it has an ML-DSA key").await;
        }
        let leaf = ca.issue("bob", for_loopback);
        assert_accepted(&ca, &leaf, "bob", "it has an ML-DSA signature").await;

        let dir = Dir::new();
        let namesake = Ca::with_key("ca", key());
        let mut files = dir.trusting("server", &ca.server(), &ca);
        files.crl = dir.put("crl", ca.revoke(&[&leaf]).0);
        for (leaf, error) in [(leaf, "revoked"), (namesake.server(), "unknown authority")] {
            let client = client(&dir.trusting("client", &leaf, &ca));
            let rejection = handshake(&server(&files), &client).await.rejection();
            assert!(rejection.ends_with(error), "{rejection}");
        }
    }
}

#[tokio::test]
async fn a_negative_serial_number_works_until_it_is_revoked() {
    let dir = Dir::new();
    let ca = Ca::new("ca");
    let mut leaf = ca.issue_negative("alice");
    assert_accepted(&ca, &leaf, "alice", "it has a negative serial number").await;
    let client = client(&dir.trusting("client", &leaf, &ca));
    let mut files = dir.trusting("server", &ca.server(), &ca);
    // The absolute value, the same bytes as a positive number, and another number.
    for (listed, is_revoked) in [([0x6f, 0xff], true), ([0x90, 1], true), ([0x10, 1], false)] {
        leaf.serial = listed.to_vec();
        files.crl = dir.put("crl", ca.revoke(&[&leaf]).0);
        let outcome = handshake(&server(&files), &client).await.server;
        let revoked = is_revoked.then_some("transport: certificate serial 6fff revoked");
        assert_eq!(outcome.err().as_deref(), revoked, "{listed:x?}");
    }
}
