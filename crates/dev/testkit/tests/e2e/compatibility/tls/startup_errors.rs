//! Invalid TLS configuration. The fatal message and the exit code are the same as etcd's.

use testkit::interop::{self, Version};
use testkit::{Builder, Server, need, own, wait};

use super::{Pki, lines, text};

/// Waits for a server to exit. Returns its exit code, and the message and error of its fatal log
/// line.
fn startup_failure(mut server: Server) -> (Option<i32>, String, String) {
    let status = server
        .wait_exit(wait::TIMEOUT)
        .unwrap_or_else(|| panic!("the server did not exit: {}", server.log()));
    let lines = lines(&server.log());
    let fatal = lines
        .iter()
        .rev()
        .find(|line| text(line, "level") == "fatal");
    let fatal = fatal.unwrap_or_else(|| panic!("no fatal log line: {}", server.log()));
    // Mask the ports, which differ between the two servers.
    let clean = |part: &str| {
        part.replace(&server.endpoint(), "CLIENT")
            .replace(&server.peer_endpoint(), "PEER")
    };
    (
        status.code(),
        text(fatal, "msg").to_owned(),
        clean(text(fatal, "error")),
    )
}

type Configure = Box<dyn Fn(Builder) -> Builder>;

/// Configures `https` client URLs and adds `flags`.
fn client(flags: &[&str]) -> Configure {
    let flags: Vec<String> = flags.iter().map(ToString::to_string).collect();
    Box::new(move |builder| flags.iter().fold(builder.secure_clients(), Builder::arg))
}

/// Configures `https` peer URLs and adds `flags`.
fn peer(flags: &[&str]) -> Configure {
    let flags: Vec<String> = flags.iter().map(ToString::to_string).collect();
    Box::new(move |builder| flags.iter().fold(builder.secure_peers(), Builder::arg))
}

#[test]
fn invalid_files_and_flags_fail_startup_like_etcd() {
    let real = need!(interop::etcd(Version::V37));
    let pki = Pki::new();
    let garbage = testkit::certs::write_atomically(&pki.path().join("garbage"), b"no certificate");
    let other = pki.issue("other");
    let [cert, key] = pki.server.server_flags("");
    let [peer_cert, peer_key] = pki.server.server_flags("peer-");
    let cert = cert.as_str();
    let key = key.as_str();
    let peer_cert = peer_cert.as_str();
    let peer_key = peer_key.as_str();
    let wrong_key = format!("--key-file={}", other.key);
    let garbage_key = format!("--key-file={garbage}");
    let garbage_cert = format!("--cert-file={garbage}");
    let client_pair = format!("--client-cert-file={}", other.cert);
    let port = testkit::ports::Port::reserve();
    let both = [
        format!("--listen-client-urls=https://127.0.0.1:{}", port.number()),
        format!(
            "--listen-client-http-urls=http://127.0.0.1:{}",
            port.number()
        ),
    ];
    let aes_256 = "--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384";
    let http_port = "--listen-client-http-urls=unixs://http.sock";
    let cases: Vec<Configure> = vec![
        client(&[]),
        client(&[cert]),
        client(&["--cert-file=/nowhere/a.crt", key]),
        client(&[cert, "--key-file=/nowhere/a.key"]),
        client(&[cert, &wrong_key]),
        client(&[cert, &garbage_key]),
        client(&[&garbage_cert, key]),
        client(&[cert, key, "--trusted-ca-file=/nowhere/ca.crt"]),
        client(&[cert, key, &client_pair]),
        client(&[cert, key, "--cipher-suites=TLS_NONE"]),
        client(&[cert, key, aes_256]),
        client(&[cert, key, aes_256, http_port]),
        client(&["--auto-tls", "--self-signed-cert-validity=0"]),
        client(&[cert, key, &both[0], &both[1]]),
        peer(&[]),
        peer(&[peer_cert]),
        peer(&["--peer-cert-file=/nowhere/a.crt", peer_key]),
        peer(&[peer_cert, peer_key, "--peer-trusted-ca-file=/nowhere/ca"]),
        peer(&[
            peer_cert,
            peer_key,
            "--peer-cert-allowed-cn=a",
            "--peer-cert-allowed-hostname=b",
        ]),
        peer(&["--peer-auto-tls", "--self-signed-cert-validity=0"]),
        Box::new(|builder| builder.arg("--listen-metrics-urls=https://127.0.0.1:1")),
        Box::new(|builder| builder.arg("--listen-client-urls=unix://nowhere/a.sock")),
    ];
    // Run in batches, because all servers of a batch start at once.
    for batch in cases.chunks(6) {
        let start = |binary: &std::path::Path| -> Vec<Server> {
            let spawn = |configure: &Configure| configure(Server::builder(binary)).spawn();
            batch.iter().map(spawn).collect()
        };
        let ours = start(&own::etcd());
        let theirs = start(&real);
        for (ours, theirs) in ours.into_iter().zip(theirs) {
            let ours = startup_failure(ours);
            let theirs = startup_failure(theirs);
            assert_eq!(ours, theirs);
            assert_eq!(ours.0, Some(1), "{ours:?}");
        }
    }
}
