//! Handshake tests: ALPN, versions, plaintext and silent clients, and the resulting error messages.

use std::time::Duration;

use tls::{
    ClientOptions, ClientTls, ConnAddrs, Protocol, ServerOptions, ServerTls, TlsFiles,
    looks_like_tls,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::common::{
    self, Ca, Dir, anonymous_client, client, connection, dns, handshake, handshake_with_host, ip,
    server,
};

/// Connects a plain rustls client that offers these ALPN protocols, and returns what each side
/// negotiated.
async fn negotiate(
    server: &ServerTls,
    offered: &[&[u8]],
) -> Result<(Option<Vec<u8>>, bool), String> {
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let mut config = rustls::ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(std::sync::Arc::new(AcceptAnyCert))
        .with_no_client_auth();
    config.alpn_protocols = offered.iter().map(|name| name.to_vec()).collect();
    let connector = tokio_rustls::TlsConnector::from(std::sync::Arc::new(config));
    let (server_io, client_io) = connection().await;
    let addrs = ConnAddrs::of(&server_io);
    let name = "foo.bar".try_into().unwrap();
    let (accepted, connected) = tokio::join!(
        server.accept(server_io, &addrs),
        connector.connect(name, client_io)
    );
    let http2 = accepted.map_err(|error| error.to_string())?.http2;
    let stream = connected.unwrap();
    Ok((
        stream.get_ref().1.alpn_protocol().map(<[u8]>::to_vec),
        http2,
    ))
}

#[derive(Debug)]
struct AcceptAnyCert;

impl rustls::client::danger::ServerCertVerifier for AcceptAnyCert {
    fn verify_server_cert(
        &self,
        _: &rustls::pki_types::CertificateDer<'_>,
        _: &[rustls::pki_types::CertificateDer<'_>],
        _: &rustls::pki_types::ServerName<'_>,
        _: &[u8],
        _: rustls::pki_types::UnixTime,
    ) -> Result<rustls::client::danger::ServerCertVerified, rustls::Error> {
        Ok(rustls::client::danger::ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &rustls::pki_types::CertificateDer<'_>,
        _: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        Ok(rustls::client::danger::HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &rustls::pki_types::CertificateDer<'_>,
        _: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        Ok(rustls::client::danger::HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        rustls::crypto::aws_lc_rs::default_provider()
            .signature_verification_algorithms
            .supported_schemes()
    }
}

#[tokio::test]
async fn client_listener_negotiates_h2_and_serves_http1_without_alpn() {
    let dir = Dir::new();
    let server = server(&dir.pair("server", &Ca::new("ca").server()));
    let h2 = Some(b"h2".to_vec());
    assert_eq!(negotiate(&server, &[b"h2"]).await, Ok((h2.clone(), true)));
    assert_eq!(
        negotiate(&server, &[b"http/1.1", b"h2"]).await,
        Ok((h2, true))
    );
    assert_eq!(negotiate(&server, &[b"http/1.1"]).await, Ok((None, false)));
    assert_eq!(negotiate(&server, &[]).await, Ok((None, false)));
    assert_eq!(
        negotiate(&server, &[b"foo"]).await.unwrap_err(),
        "tls: client requested unsupported application protocols ([\"foo\"])"
    );
}

#[tokio::test]
async fn peer_listener_negotiates_no_protocol() {
    let dir = Dir::new();
    let files = dir.pair("server", &Ca::new("ca").server());
    let server = ServerTls::new(&files, &Protocol::default(), ServerOptions::peer()).unwrap();
    for offered in [&[b"h2".as_slice()][..], &[b"http/1.1"], &[b"foo"], &[]] {
        assert_eq!(negotiate(&server, offered).await, Ok((None, false)));
    }
}

#[tokio::test]
async fn versions_and_suites_are_limited() {
    let dir = Dir::new();
    let ca = Ca::new("ca");
    let files = dir.pair("server", &ca.server());
    let trust = TlsFiles {
        trusted_ca: dir.put("ca.crt", ca.pem()),
        ..TlsFiles::default()
    };
    let protocol = |min: &str, max: &str, suites: &[&str]| Protocol::new(min, max, suites).unwrap();
    let connect = async |ours: Protocol, theirs: Protocol| {
        let server = ServerTls::new(&files, &ours, ServerOptions::client()).unwrap();
        let client = ClientTls::new(&trust, &theirs, ClientOptions::default()).unwrap();
        handshake(&server, &client).await.server.map(|_| ())
    };
    const AES_128: &str = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    const AES_256: &str = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384";
    let old = || protocol("", "TLS1.2", &[]);
    assert_eq!(connect(old(), Protocol::default()).await, Ok(()));
    assert_eq!(connect(Protocol::default(), old()).await, Ok(()));
    assert_eq!(
        connect(protocol("TLS1.3", "", &[]), old())
            .await
            .unwrap_err(),
        "tls: client offered only unsupported versions: [303]"
    );
    let text = connect(
        protocol("", "", &[AES_128]),
        protocol("", "TLS1.2", &[AES_256]),
    )
    .await;
    assert!(
        text.as_ref().unwrap_err().starts_with(
            "tls: no cipher suite supported by both client and server; client offered: [c02c"
        ),
        "{text:?}"
    );
    assert_eq!(connect(protocol("", "", &[AES_128]), old()).await, Ok(()));
}

/// Sends raw bytes to the server, and returns its response and the rejection message.
async fn send_raw(server: &ServerTls, bytes: &[u8], close: bool) -> (Vec<u8>, String) {
    let (server_io, mut client_io) = connection().await;
    let addrs = ConnAddrs::of(&server_io);
    client_io.write_all(bytes).await.unwrap();
    if close {
        client_io.shutdown().await.unwrap();
    }
    let rejection = server.accept(server_io, &addrs).await.unwrap_err();
    let mut response = Vec::new();
    // The connection must close cleanly, without a reset.
    client_io.read_to_end(&mut response).await.unwrap();
    (response, rejection.to_string())
}

#[tokio::test]
async fn plaintext_on_tls_listener_is_closed_without_response() {
    let dir = Dir::new();
    let server = server(&dir.pair("server", &Ca::new("ca").server()));
    let plain = "tls: first record does not look like a TLS handshake";
    for bytes in [
        &b"GET /version HTTP/1.1\r\nHost: a\r\n\r\n"[..],
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        b"\0",
    ] {
        assert_eq!(
            send_raw(&server, bytes, false).await,
            (Vec::new(), plain.to_owned())
        );
    }
}

#[tokio::test]
async fn broken_handshake_errors_match_go() {
    let dir = Dir::new();
    let server = server(&dir.pair("server", &Ca::new("ca").server()));
    let rejection = async |bytes: &[u8], close| send_raw(&server, bytes, close).await.1;
    assert_eq!(rejection(b"", true).await, "EOF");
    assert_eq!(rejection(b"\x16", true).await, "unexpected EOF");
    assert_eq!(
        rejection(b"\x16\x03\x01\x00\x20\x01", true).await,
        "unexpected EOF"
    );
    let (response, text) =
        send_raw(&server, b"\x16\x03\x01\x00\x05\x01\x00\x00\x01\x00", false).await;
    assert_eq!(text, "local error: tls: error decoding message");
    // A fatal `decode_error` alert.
    assert_eq!((response[0], &response[5..]), (0x15, &[2, 50][..]));
    // An oversized ClientHello is rejected instead of being buffered.
    let mut endless = b"\x16\x03\x01\x40\x00\x01\xff\xff\xff".to_vec();
    endless.resize(200_000, 7);
    let (server_io, mut client_io) = connection().await;
    let addrs = ConnAddrs::of(&server_io);
    let (rejection, _) = tokio::join!(
        server.accept(server_io, &addrs),
        client_io.write_all(&endless)
    );
    rejection.unwrap_err();
}

#[tokio::test]
async fn silent_client_times_out() {
    let dir = Dir::new();
    let files = dir.pair("server", &Ca::new("ca").server());
    let mut options = ServerOptions::client();
    assert_eq!(options.handshake_timeout, Duration::from_secs(10));
    options.handshake_timeout = Duration::from_millis(50);
    let server = ServerTls::new(&files, &Protocol::default(), options).unwrap();
    for sent in [&b""[..], b"\x16\x03\x01"] {
        let (server_io, mut client_io) = connection().await;
        let addrs = ConnAddrs::of(&server_io);
        client_io.write_all(sent).await.unwrap();
        let local = server_io.local_addr().unwrap();
        let remote = server_io.peer_addr().unwrap();
        let rejection = server.accept(server_io, &addrs).await.unwrap_err();
        assert_eq!(
            rejection.to_string(),
            format!("read tcp {local}->{remote}: i/o timeout")
        );
    }
}

#[tokio::test]
async fn tls_is_detected_by_first_byte() {
    let dir = Dir::new();
    let client = anonymous_client(&dir, &Ca::new("ca"));
    let (server_io, client_io) = connection().await;
    let reject = async {
        let mut first = [0];
        assert_eq!(server_io.peek(&mut first).await.unwrap(), 1);
        assert!(looks_like_tls(first[0]));
        drop(server_io);
    };
    let (call, ()) = tokio::join!(client.connect(client_io, "localhost"), reject);
    let text = call.unwrap_err().to_string();
    assert!(text == "EOF" || text.contains("connection reset"), "{text}");
    assert!(!looks_like_tls(b'P') && !looks_like_tls(b'G'));
}

#[tokio::test]
async fn client_reports_server_verification_errors() {
    let dir = Dir::new();
    let ca = Ca::new("ca");
    let connect = async |leaf: &common::Leaf, host: &str| {
        let server = server(&dir.pair("server", leaf));
        handshake_with_host(&server, &anonymous_client(&dir, &ca), host)
            .await
            .client
            .map(|_| ())
    };
    let verify = |text: &str| Err(format!("tls: failed to verify certificate: x509: {text}"));
    let good = ca.server();
    assert_eq!(connect(&good, "localhost").await, Ok(()));
    assert_eq!(connect(&good, "[127.0.0.1]").await, Ok(()));
    assert_eq!(
        connect(&good, "example").await,
        verify("certificate is valid for localhost, not example")
    );
    assert_eq!(
        connect(&good, "10.0.0.1").await,
        verify("certificate is valid for 127.0.0.1, not 10.0.0.1")
    );
    assert_eq!(
        connect(&ca.issue("localhost", |_| {}), "localhost").await,
        verify("certificate relies on legacy Common Name field, use SANs instead")
    );
    assert_eq!(
        connect(&Ca::new("other").server(), "localhost").await,
        verify("certificate signed by unknown authority")
    );
    let only_client = ca.issue("server", |params| {
        params.subject_alt_names = vec![dns("localhost")];
        params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth];
    });
    assert_eq!(
        connect(&only_client, "localhost").await,
        verify("certificate specifies an incompatible key usage")
    );

    // A plaintext server.
    let (mut server_io, client_io) = connection().await;
    let client = anonymous_client(&dir, &ca);
    let response = async {
        server_io
            .write_all(b"HTTP/1.0 400 Bad Request\r\n\r\n")
            .await
            .unwrap();
        let _ = server_io.read(&mut [0; 4096]).await;
    };
    let (call, ()) = tokio::join!(client.connect(client_io, "localhost"), response);
    assert_eq!(
        call.unwrap_err().to_string(),
        "tls: first record does not look like a TLS handshake"
    );
}

#[tokio::test]
async fn client_can_override_server_name_or_skip_verification() {
    let dir = Dir::new();
    let ca = Ca::new("ca");
    let server = server(&dir.pair("server", &ca.server()));
    let mut files = TlsFiles {
        trusted_ca: dir.put("ca.crt", ca.pem()),
        ..TlsFiles::default()
    };
    let options = ClientOptions {
        server_name: Some("localhost".into()),
        ..ClientOptions::default()
    };
    let named = ClientTls::new(&files, &Protocol::default(), options).unwrap();
    assert!(
        handshake_with_host(&server, &named, "10.0.0.1")
            .await
            .client
            .is_ok()
    );

    files.trusted_ca = dir.put("other.crt", Ca::new("other").pem());
    assert!(
        handshake_with_host(&server, &client(&files), "localhost")
            .await
            .client
            .is_err()
    );
    files.insecure_skip_verify = true;
    assert!(
        handshake_with_host(&server, &client(&files), "10.0.0.1")
            .await
            .client
            .is_ok()
    );
}

#[tokio::test]
async fn peer_certificate_must_match_remote_address() {
    let dir = Dir::new();
    let ca = Ca::new("ca");
    let mut files = dir.trusting("server", &ca.server(), &ca);
    let port = |files: &TlsFiles| {
        ServerTls::new(files, &Protocol::default(), ServerOptions::peer()).unwrap()
    };
    let elsewhere = ca.issue("peer", |params| {
        params.subject_alt_names = vec![ip("10.9.9.9")];
    });
    let here = ca.issue("peer", |params| {
        params.subject_alt_names = vec![ip("127.0.0.1")];
    });
    let anywhere = ca.issue("peer", |_| {});
    let of = |name: &str, leaf| client(&dir.trusting(name, leaf, &ca));
    let elsewhere = of("elsewhere", &elsewhere);
    let here = of("here", &here);
    let anywhere = of("anywhere", &anywhere);
    let server = port(&files);
    assert_eq!(
        handshake(&server, &elsewhere).await.rejection(),
        "x509: certificate is valid for 10.9.9.9, not 127.0.0.1"
    );
    handshake(&server, &here).await.identity();
    handshake(&server, &anywhere).await.identity();
    files.skip_client_san_verification = true;
    handshake(&port(&files), &elsewhere).await.identity();
    // Client listeners never check the remote address.
    files.skip_client_san_verification = false;
    handshake(&common::server(&files), &elsewhere)
        .await
        .identity();
}

/// The ClientHello may arrive one byte at a time.
#[tokio::test]
async fn slow_clients_are_served() {
    let dir = Dir::new();
    let ca = Ca::new("ca");
    let server = server(&dir.pair("server", &ca.server()));
    let (server_io, mut client_io) = connection().await;
    let (mut near, far) = tokio::io::duplex(1);
    let client = anonymous_client(&dir, &ca);
    let relay = tokio::spawn(async move {
        let _ = tokio::io::copy_bidirectional(&mut near, &mut client_io).await;
    });
    let addrs = ConnAddrs::of(&server_io);
    let (accepted, connected) = tokio::join!(
        server.accept(server_io, &addrs),
        client.connect(far, "localhost")
    );
    accepted.unwrap();
    connected.unwrap();
    relay.abort();
}

/// Returns an `openssl s_client` command that sends `name` as SNI.
fn openssl(port: u16, name: &str, pair: &TlsFiles, version: &str) -> std::process::Command {
    let mut command = std::process::Command::new("openssl");
    command
        .args(["s_client", "-brief", "-servername", name, version])
        .args(["-cert", &pair.cert, "-key", &pair.key])
        .args(["-connect", &format!("127.0.0.1:{port}")])
        .stdin(std::process::Stdio::null());
    command
}

#[tokio::test]
async fn server_accepts_any_sni() {
    let dir = Dir::new();
    let ca = Ca::new("authority");
    let files = dir.trusting("server", &ca.server(), &ca);
    let pair = dir.pair("client", &ca.issue("alice", |_| {}));
    let server = server(&files);
    if std::process::Command::new("openssl")
        .arg("version")
        .output()
        .is_err()
    {
        return testkit::skip::skipped(&testkit::Skip::new("openssl is not installed"));
    }
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    for name in ["localhost", "etcd.1", "a-", "localhost:2379", "x..y", "#"] {
        // TLS 1.2 and 1.3 compute the client's CertificateVerify differently.
        for version in ["-tls1_2", "-tls1_3"] {
            let mut client = openssl(port, name, &pair, version);
            let client = tokio::task::spawn_blocking(move || client.output().unwrap());
            let (io, from) = listener.accept().await.unwrap();
            let accepted = server.accept(io, &ConnAddrs::from_remote(from)).await;
            let common_name = accepted.map(|accepted| accepted.identity.common_name);
            let output = client.await.unwrap();
            assert_eq!(common_name.unwrap(), "alice", "{name} {version} {output:?}");
            // The server sends nothing after the handshake, which openssl reports as an error.
            let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
            assert!(stderr.contains("CONNECTION ESTABLISHED"), "{stderr}");
        }
    }
}

#[tokio::test]
async fn client_verifies_names_that_rustls_rejects() {
    let dir = Dir::new();
    let ca = Ca::new("authority");
    let leaf = ca.issue("server", |params| {
        params.subject_alt_names = vec![dns("etcd.1"), dns("a-")];
    });
    let server = server(&dir.pair("server", &leaf));
    let client = anonymous_client(&dir, &ca);
    for name in ["etcd.1", "a-"] {
        assert!(
            handshake_with_host(&server, &client, name)
                .await
                .client
                .is_ok(),
            "{name}"
        );
    }
    assert_eq!(
        handshake_with_host(&server, &client, "etcd.2")
            .await
            .client
            .unwrap_err(),
        "tls: failed to verify certificate: x509: certificate is valid for etcd.1, a-, not etcd.2"
    );
}
