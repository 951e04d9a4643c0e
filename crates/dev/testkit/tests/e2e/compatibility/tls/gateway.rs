//! The JSON gateway with client certificates that name users, compared with etcd.

use std::path::Path;

use testkit::certs::CertPair;
use testkit::interop::{self, Version};
use testkit::raw::http::{self as raw_http, Response};
use testkit::{Server, need, own, wait};
use tls::{ClientOptions, ClientTls, Protocol, TlsFiles};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::Pki;

/// Client certificate, method, path, headers and body. `TOKEN` in the headers stands for the last
/// issued token.
type Step<'a> = (&'a CertPair, &'a str, &'a str, &'a str, &'a str);

async fn exchange(pki: &Pki, server: &Server, caller: &CertPair, request: &[u8]) -> Response {
    let files = TlsFiles {
        cert: caller.cert.clone(),
        key: caller.key.clone(),
        trusted_ca: pki.ca.clone(),
        ..TlsFiles::default()
    };
    let client = ClientTls::new(&files, &Protocol::default(), ClientOptions::default()).unwrap();
    let io = TcpStream::connect(server.endpoint()).await.unwrap();
    let mut stream = client.connect(io, "127.0.0.1").await.unwrap();
    stream.write_all(request).await.unwrap();
    let mut bytes = Vec::new();
    // Some servers close without a TLS `close_notify`.
    let _ = tokio::time::timeout(wait::TIMEOUT, stream.read_to_end(&mut bytes))
        .await
        .expect("the response completes");
    raw_http::parse(&bytes, true)
}

/// Returns the parts of a response that must be equal on both servers.
fn normalize(response: &Response) -> String {
    let mut body = response.text();
    for (mask, end) in [("\"raft_term\":\"", '"'), ("\"token\":\"", '"')] {
        // The whitespace between JSON members varies between etcd builds.
        body = body.replace("\": \"", "\":\"").replace("\", \"", "\",\"");
        if let Some(start) = body.find(mask).map(|at| at + mask.len()) {
            let length = body[start..].find(end).unwrap_or(0);
            body.replace_range(start..start + length, "…");
        }
    }
    let header = |name| response.header(name).unwrap_or_default();
    let kind = header("content-type");
    let origin = header("access-control-allow-origin");
    format!("{} {kind:?} {origin:?} {body}", response.status)
}

async fn run_steps(pki: &Pki, binary: &Path, steps: &[Step<'_>]) -> Vec<String> {
    let server = pki.strict(binary).start().unwrap();
    let mut token = String::new();
    let mut transcript = Vec::new();
    for (caller, method, path, headers, body) in steps {
        // Without `Accept`, etcd treats the caller as the user named in the server's own
        // certificate.
        let headers = format!("Accept: */*\r\n{}", headers.replace("TOKEN", &token));
        let request = raw_http::request(method, path, &headers, body.as_bytes());
        let response = exchange(pki, &server, caller, &request).await;
        let text = response.text().replace("\": \"", "\":\"");
        if let Some((_, rest)) = text.split_once("\"token\":\"") {
            rest.split('"')
                .next()
                .unwrap_or_default()
                .clone_into(&mut token);
        }
        transcript.push(format!("{method} {path} {body}: {}", normalize(&response)));
    }
    transcript
}

/// The gateway does not map a common name to a user. While auth is enabled, it rejects certificates
/// that have one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gateway_rejects_common_names_like_etcd() {
    let real = need!(interop::etcd(Version::V37));
    let pki = Pki::new();
    let alice = &pki.issue("alice");
    let nameless = &pki.issuer.issue(pki.path(), "nobody", "");
    let range = r#"{"key":"YQ=="}"#;
    let bearer = "Authorization: TOKEN\r\n";
    let login = r#"{"name":"root","password":"r"}"#;
    let steps: &[Step<'_>] = &[
        (
            alice,
            "POST",
            "/v3/kv/put",
            "",
            r#"{"key":"YQ==","value":"MQ=="}"#,
        ),
        (alice, "POST", "/v3/kv/range", "", range),
        (alice, "POST", "/v3/auth/user/add", "", login),
        (
            alice,
            "POST",
            "/v3/auth/user/add",
            "",
            r#"{"name":"alice","options":{"no_password":true}}"#,
        ),
        (alice, "POST", "/v3/auth/role/add", "", r#"{"name":"root"}"#),
        (
            alice,
            "POST",
            "/v3/auth/user/grant",
            "",
            r#"{"user":"root","role":"root"}"#,
        ),
        (
            alice,
            "POST",
            "/v3/auth/user/grant",
            "",
            r#"{"user":"alice","role":"root"}"#,
        ),
        (alice, "POST", "/v3/auth/enable", "", "{}"),
        // Auth is enabled from here on.
        (alice, "POST", "/v3/kv/range", "", range),
        (alice, "POST", "/v3beta/kv/range", "", range),
        (alice, "GET", "/v3/kv/range", "", ""),
        (alice, "OPTIONS", "/v3/kv/range", "", ""),
        (alice, "POST", "/v3/nope", "", range),
        (alice, "POST", "/v3", "", range),
        (alice, "POST", "//v3/kv/range", "", range),
        (alice, "POST", "/v3/auth/authenticate", "", login),
        (alice, "GET", "/health", "", ""),
        (nameless, "POST", "/v3/kv/range", "", range),
        (nameless, "POST", "/v3/auth/authenticate", "", login),
        (nameless, "POST", "/v3/kv/range", bearer, range),
        (alice, "POST", "/v3/kv/range", bearer, range),
        (nameless, "POST", "/v3/auth/disable", bearer, "{}"),
        (alice, "POST", "/v3/kv/range", "", range),
    ];
    let ours = run_steps(&pki, &own::etcd(), steps).await;
    let theirs = run_steps(&pki, &real, steps).await;
    assert_eq!(ours, theirs);
    let rejection = "will be ignored and not used as expected";
    let count = ours.iter().filter(|line| line.contains(rejection)).count();
    assert!(count >= 5, "{ours:#?}");
}
