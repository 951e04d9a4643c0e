//! Client certificate verification. Every expected result was compared with etcd 3.7.3
//! (`docs/reference/tls.md`).

use rcgen::{BasicConstraints, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, SanType};
use tls::{ClientOptions, ClientTls, Protocol, ServerTls, TlsFiles};

use crate::common::{Ca, Dir, Leaf, anonymous_client, client, dns, handshake, ip, server};

struct Fixture {
    dir: Dir,
    ca: Ca,
    server: ServerTls,
}

fn fixture_with(change: impl FnOnce(&mut TlsFiles)) -> Fixture {
    let dir = Dir::new();
    let ca = Ca::new("ca");
    let mut files = dir.trusting("server", &ca.server(), &ca);
    change(&mut files);
    let server = server(&files);
    Fixture { dir, ca, server }
}

fn fixture() -> Fixture {
    fixture_with(|_| {})
}

impl Fixture {
    fn client(&self, leaf: &Leaf) -> ClientTls {
        client(&self.dir.trusting("client", leaf, &self.ca))
    }

    async fn rejection(&self, leaf: &Leaf) -> String {
        handshake(&self.server, &self.client(leaf))
            .await
            .rejection()
    }

    async fn accepts(&self, leaf: &Leaf) -> tls::Identity {
        handshake(&self.server, &self.client(leaf)).await.identity()
    }
}

const UNKNOWN_AUTHORITY: &str =
    "tls: failed to verify certificate: x509: certificate signed by unknown authority";
const INCOMPATIBLE_USAGE: &str =
    "tls: failed to verify certificate: x509: certificate specifies an incompatible key usage";

#[tokio::test]
async fn trusted_ca_makes_client_certificates_mandatory() {
    let fixture = fixture();
    assert!(fixture.server.verifies_clients());
    let outcome = handshake(
        &fixture.server,
        &anonymous_client(&fixture.dir, &fixture.ca),
    )
    .await;
    assert!(
        outcome
            .client
            .as_ref()
            .unwrap_err()
            .contains("CertificateRequired")
    );
    assert_eq!(
        outcome.rejection(),
        "tls: client didn't provide a certificate"
    );
}

#[tokio::test]
async fn no_certificate_is_requested_without_trusted_ca() {
    let dir = Dir::new();
    let ca = Ca::new("ca");
    let server = server(&dir.pair("server", &ca.server()));
    assert!(!server.verifies_clients());
    let alice = ca.issue("alice", |_| {});
    let outcome = handshake(&server, &client(&dir.trusting("client", &alice, &ca))).await;
    assert!(!outcome.identity().is_verified());
}

#[tokio::test]
async fn identity_matches_certificate() {
    let fixture = fixture();
    let alice = fixture.ca.issue("alice", |params| {
        params.subject_alt_names = vec![dns("client.local"), ip("10.9.9.9")];
    });
    let identity = fixture.accepts(&alice).await;
    assert_eq!(identity.common_name, "alice");
    assert_eq!(identity.dns_names, ["client.local"]);
    assert_eq!(
        identity.ip_addresses,
        ["10.9.9.9".parse::<std::net::IpAddr>().unwrap()]
    );
    assert_eq!(identity.chain.len(), 1);
}

#[tokio::test]
async fn tls_1_2_verifies_as_well() {
    let fixture = fixture();
    let old = Protocol::new::<&str>("", "TLS1.2", &[]).unwrap();
    for (leaf, accepted) in [
        (fixture.ca.issue("alice", |_| {}), true),
        (fixture.ca.issue_v1("old"), true),
        (Ca::new("other").issue("stranger", |_| {}), false),
    ] {
        let files = fixture.dir.trusting("client", &leaf, &fixture.ca);
        let client = ClientTls::new(&files, &old, ClientOptions::default()).unwrap();
        let outcome = handshake(&fixture.server, &client).await;
        assert_eq!(outcome.server.is_ok(), accepted, "{outcome:?}");
        assert_eq!(outcome.client.is_ok(), accepted, "{outcome:?}");
    }
}

#[tokio::test]
async fn rejects_certificate_from_unknown_ca() {
    let fixture = fixture();
    let other = Ca::new("other");
    assert_eq!(
        fixture.rejection(&other.issue("stranger", |_| {})).await,
        UNKNOWN_AUTHORITY
    );
    // A different CA with the same name is not trusted.
    let twin = Ca::new("ca");
    assert_eq!(
        fixture.rejection(&twin.issue("alice", |_| {})).await,
        UNKNOWN_AUTHORITY
    );
    assert_eq!(
        fixture.rejection(&twin.issue_v1("alice")).await,
        UNKNOWN_AUTHORITY
    );
}

#[tokio::test]
async fn rejects_certificate_outside_validity_period() {
    let fixture = fixture();
    let expired = fixture.ca.issue("late", |params| {
        params.not_after = rcgen::date_time_ymd(2020, 1, 2);
    });
    let text = fixture.rejection(&expired).await;
    assert!(
        text.starts_with(
            "tls: failed to verify certificate: x509: certificate has expired or is not yet valid: current time 20"
        ) && text.ends_with(" is after 2020-01-02T00:00:00Z"),
        "{text}"
    );
    let early = fixture.ca.issue("early", |params| {
        params.not_before = rcgen::date_time_ymd(3000, 1, 1);
    });
    let text = fixture.rejection(&early).await;
    assert!(text.ends_with(" is before 3000-01-01T00:00:00Z"), "{text}");
}

#[tokio::test]
async fn enforces_extended_key_usage() {
    let fixture = fixture();
    let with = |usages: Vec<ExtendedKeyUsagePurpose>| {
        fixture
            .ca
            .issue("user", |params| params.extended_key_usages = usages)
    };
    let only_server = with(vec![ExtendedKeyUsagePurpose::ServerAuth]);
    assert_eq!(fixture.rejection(&only_server).await, INCOMPATIBLE_USAGE);
    fixture
        .accepts(&with(vec![ExtendedKeyUsagePurpose::ClientAuth]))
        .await;
    fixture
        .accepts(&with(vec![ExtendedKeyUsagePurpose::Any]))
        .await;
    fixture.accepts(&with(Vec::new())).await;
}

/// `openssl x509 -req` creates these without an extensions file. Go accepts them and webpki does
/// not.
#[tokio::test]
async fn certificates_of_version_1_are_accepted() {
    let fixture = fixture();
    let identity = fixture.accepts(&fixture.ca.issue_v1("plain")).await;
    assert_eq!(identity.common_name, "plain");
    assert!(identity.dns_names.is_empty());
    let intermediate = fixture.ca.intermediate("below");
    let mut deep = intermediate.issue_v1("deep");
    assert_eq!(fixture.rejection(&deep).await, UNKNOWN_AUTHORITY);
    deep.cert.push_str(&intermediate.pem());
    assert_eq!(fixture.accepts(&deep).await.chain.len(), 2);
}

#[tokio::test]
async fn accepts_ca_certificate_as_leaf() {
    let fixture = fixture();
    let leaf = fixture.ca.issue("both", |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    });
    fixture.accepts(&leaf).await;
    let wrong = fixture.ca.issue("both", |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    });
    assert_eq!(fixture.rejection(&wrong).await, INCOMPATIBLE_USAGE);
    let expired = fixture.ca.issue("both", |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(2020, 1, 2);
    });
    assert!(fixture.rejection(&expired).await.contains("has expired"));
}

#[tokio::test]
async fn another_spelling_does_not_escape_an_excluded_subtree() {
    let fixture = fixture();
    let ca = fixture.ca.intermediate_with("constrained", |params| {
        params.name_constraints = Some(rcgen::NameConstraints {
            permitted_subtrees: Vec::new(),
            excluded_subtrees: vec![
                GeneralSubtree::IpAddress("10.0.0.0/8".parse().unwrap()),
                GeneralSubtree::Rfc822Name("ops@corp.test".to_owned()),
            ],
        });
    });
    let mail = |text: &str| SanType::Rfc822Name(text.try_into().unwrap());
    for (name, reason) in [
        (ip("::ffff:10.0.0.1"), "cannot be matched"),
        (mail(r#""ops"@corp.test"#), "is excluded"),
        (mail(r"o\ps@corp.test"), "is excluded"),
    ] {
        let mut leaf = ca.issue("alice", |params| params.subject_alt_names = vec![name]);
        leaf.cert.push_str(&ca.pem());
        assert!(fixture.rejection(&leaf).await.contains(reason));
    }
    // A version 1 certificate has no names that could violate a constraint.
    let mut leaf = ca.issue_v1("alice");
    leaf.cert.push_str(&ca.pem());
    fixture.accepts(&leaf).await;
}

/// Two certificates for each of 30 intermediates make a billion paths.
#[tokio::test]
async fn the_search_for_a_path_is_bounded() {
    let mut ca = Ca::new("untrusted");
    let mut intermediates = String::new();
    for level in 0..30 {
        let (next, twin) = ca.intermediate_and_twin(&level.to_string());
        intermediates.extend([next.pem(), twin]);
        ca = next;
    }
    let mut leaf = ca.issue("alice", |_| {});
    leaf.cert.push_str(&intermediates);
    assert_eq!(fixture().rejection(&leaf).await, UNKNOWN_AUTHORITY);
}

/// A leaf certificate can itself be in the trust store.
#[tokio::test]
async fn accepts_directly_trusted_leaf() {
    let dir = Dir::new();
    let ca = Ca::new("ca");
    let alice = Ca::new("never asked").issue("alice", |_| {});
    let mut files = dir.trusting("server", &ca.server(), &ca);
    files.trusted_ca = dir.put("list.crt", format!("{}{}", ca.pem(), alice.cert));
    let server = server(&files);
    let outcome = handshake(&server, &client(&dir.trusting("client", &alice, &ca))).await;
    assert_eq!(outcome.identity().common_name, "alice");
}

#[tokio::test]
async fn validates_intermediates() {
    let fixture = fixture();
    let intermediate = fixture.ca.intermediate("below");
    let mut leaf = intermediate.issue("alice", |_| {});
    assert_eq!(fixture.rejection(&leaf).await, UNKNOWN_AUTHORITY);
    leaf.cert.push_str(&intermediate.pem());
    assert_eq!(fixture.accepts(&leaf).await.chain.len(), 2);

    // A certificate that is not a CA cannot sign.
    let fake = fixture
        .ca
        .intermediate_with("fake", |params| params.is_ca = IsCa::ExplicitNoCa);
    let mut leaf = fake.issue("alice", |_| {});
    leaf.cert.push_str(&fake.pem());
    assert_eq!(fixture.rejection(&leaf).await, UNKNOWN_AUTHORITY);
    let mut leaf = fake.issue_v1("alice");
    leaf.cert.push_str(&fake.pem());
    assert_eq!(fixture.rejection(&leaf).await, UNKNOWN_AUTHORITY);

    // An expired intermediate cannot sign either.
    let expired = fixture.ca.intermediate_with("late", |params| {
        params.not_after = rcgen::date_time_ymd(2020, 1, 1);
    });
    for mut leaf in [expired.issue("alice", |_| {}), expired.issue_v1("alice")] {
        leaf.cert.push_str(&expired.pem());
        assert!(fixture.rejection(&leaf).await.contains("has expired"));
    }
}

#[tokio::test]
async fn enforces_path_length_limit() {
    let dir = Dir::new();
    let ca = Ca::limited("ca", BasicConstraints::Constrained(0));
    let intermediate = ca.intermediate("below");
    let server = server(&dir.trusting("server", &ca.server(), &ca));
    let connect = async |mut leaf: Leaf| {
        leaf.cert.push_str(&intermediate.pem());
        let client = client(&dir.trusting("client", &leaf, &ca));
        handshake(&server, &client).await.server
    };
    assert!(connect(ca.issue("alice", |_| {})).await.is_ok());
    assert!(connect(intermediate.issue("alice", |_| {})).await.is_err());
    assert!(
        connect(intermediate.issue_v1("alice"))
            .await
            .unwrap_err()
            .contains("too many intermediates")
    );
}

#[tokio::test]
async fn rejects_certificate_from_expired_ca() {
    let dir = Dir::new();
    let ca = Ca::new("ca");
    let expired = Ca::expired("late");
    let mut files = dir.trusting("server", &ca.server(), &ca);
    files.trusted_ca = dir.put("late.crt", expired.pem());
    let server = server(&files);
    for leaf in [expired.issue("alice", |_| {}), expired.issue_v1("alice")] {
        let client = client(&dir.trusting("client", &leaf, &ca));
        handshake(&server, &client).await.rejection();
    }
}

#[tokio::test]
async fn accepts_only_allowed_common_names() {
    let fixture = fixture_with(|files| files.allowed_cn = vec!["alice".into(), "bob".into()]);
    fixture.accepts(&fixture.ca.issue("bob", |_| {})).await;
    let eve = fixture.client(&fixture.ca.issue("eve", |_| {}));
    let outcome = handshake(&fixture.server, &eve).await;
    assert!(
        outcome
            .client
            .as_ref()
            .unwrap_err()
            .contains("BadCertificate")
    );
    assert_eq!(
        outcome.rejection(),
        "client certificate authentication failed"
    );
}

#[tokio::test]
async fn accepts_only_allowed_host_names() {
    let fixture = fixture_with(|files| {
        files.allowed_hostname = vec!["a.example".into(), "10.9.9.9".into()];
    });
    for (name, accepted) in [
        (dns("a.example"), true),
        (dns("*.example"), true),
        (ip("10.9.9.9"), true),
        (dns("b.example"), false),
        (ip("10.9.9.8"), false),
    ] {
        let leaf = fixture.ca.issue("a.example", |params| {
            params.subject_alt_names = vec![name.clone()];
        });
        let outcome = handshake(&fixture.server, &fixture.client(&leaf)).await;
        assert_eq!(outcome.server.is_ok(), accepted, "{name:?} {outcome:?}");
    }
    // A common name does not count as a host name.
    fixture
        .rejection(&fixture.ca.issue("a.example", |_| {}))
        .await;
}

/// Members are both clients and servers to each other, so the allowlist applies in both directions.
#[tokio::test]
async fn client_applies_allowlist_to_servers() {
    let fixture = fixture();
    let lists: [(&[&str], &[&str], bool); 4] = [
        (&["alice", "server"], &[], true),
        (&["alice"], &[], false),
        (&[], &["localhost"], true),
        (&[], &["a.example"], false),
    ];
    for (names, hosts, accepted) in lists {
        let texts = |list: &[&str]| list.iter().map(ToString::to_string).collect();
        let leaf = fixture.ca.issue("alice", |_| {});
        let client = client(&TlsFiles {
            allowed_cn: texts(names),
            allowed_hostname: texts(hosts),
            ..fixture.dir.trusting("client", &leaf, &fixture.ca)
        });
        let result = handshake(&fixture.server, &client).await.client;
        let expected = "client certificate authentication failed";
        match result {
            Ok(_) => assert!(accepted, "{names:?} {hosts:?}"),
            Err(error) => assert!(!accepted && error.contains(expected), "{error}"),
        }
    }
}
