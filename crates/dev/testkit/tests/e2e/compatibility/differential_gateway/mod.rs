//! Differential test of the JSON gateway. Sends every request to Stele and etcd 3.7, and compares
//! status, headers and body.

mod forms;
mod runner;
mod script;
mod sockets;

use runner::{Step, assert_same, assert_same_with, posts};
use testkit::raw::http::Until;
use testkit::{Version, interop, need, own, raw::http as raw_http};

/// Stops reading after 700 ms without data.
const SILENCE: Until = Until::Quiet(std::time::Duration::from_millis(700));

#[test]
fn all_services_match_etcd() {
    let real = need!(interop::etcd(Version::V37));
    assert_same(real, &[], &script::services());
}

#[test]
fn streams_match_etcd() {
    let real = need!(interop::etcd(Version::V37));
    assert_same(real, &[], &script::streams());
}

/// The scripted comparisons do not cover this, because a small database fits in one chunk.
#[test]
fn chunked_snapshot_reports_remaining_bytes() {
    let real = need!(interop::etcd(Version::V37));
    let [ours, theirs] = [own::etcd(), real].map(|binary| {
        let server = testkit::Server::fresh(binary);
        server.wait_storage_version();
        let send = |path, body: &str| {
            let request = raw_http::request("POST", path, "", body.as_bytes());
            raw_http::exchange(&server.endpoint(), &request, Until::End)
        };
        let value = "YWFh".repeat(40_000);
        let put = send(
            "/v3/kv/put",
            &format!(r#"{{"key":"YQ==","value":"{value}"}}"#),
        );
        assert_eq!(put.status, 200);
        let snapshot = send("/v3/maintenance/snapshot", "");
        let mut lines: Vec<_> = snapshot.text().lines().map(runner::masked).collect();
        lines.dedup();
        lines
    });
    assert_eq!(ours, theirs);
    assert!(ours[0].contains(r#""remaining_bytes":"…""#), "{ours:?}");
}

#[test]
fn users_and_tokens_match_etcd() {
    let real = need!(interop::etcd(Version::V37));
    assert_same(real, &["--bcrypt-cost=4"], &script::users());
}

#[test]
fn rejections_match_etcd_on_every_route() {
    let real = need!(interop::etcd(Version::V37));
    assert_same(real, &[], &forms::invalid_requests());
}

#[test]
fn json_parsing_matches_etcd() {
    let real = need!(interop::etcd(Version::V37));
    assert_same(real, &[], &forms::encoding_variants());
}

#[test]
fn responses_to_noise_match_etcd() {
    let real = need!(interop::etcd(Version::V37));
    assert_same(real, &[], &forms::noise(815, 600));
}

#[test]
fn responses_to_generated_requests_match_etcd() {
    let real = need!(interop::etcd(Version::V37));
    assert_same(real.clone(), &[], &forms::generated(4711, 400));
    if std::env::var_os("STELE_LONG").is_some() {
        for seed in 0..10 {
            assert_same(real.clone(), &[], &forms::noise(seed, 2000));
            assert_same(real.clone(), &[], &forms::generated(seed, 2000));
        }
    }
}

#[test]
fn paths_and_headers_match_etcd() {
    let real = need!(interop::etcd(Version::V37));
    assert_same(real, &[], &script::paths_and_headers());
}

#[test]
fn cors_matches_etcd() {
    let real = need!(interop::etcd(Version::V37));
    let args = [
        "--cors=http://good.example:80",
        "--host-whitelist=localhost,good.example",
    ];
    let mut steps = Vec::new();
    for path in ["/v3/kv/range", "/health", "/nope", "//health"] {
        for method in ["POST", "GET", "OPTIONS"] {
            for headers in [
                "",
                "Origin: http://good.example:80\r\n",
                "Origin: http://evil.example:80\r\n",
            ] {
                steps.push(Step::new(method, path, r#"{"key":"YQ=="}"#).with(headers));
            }
        }
    }
    assert_same(real, &args, &steps);
}

#[test]
fn host_whitelist_matches_etcd() {
    let real = need!(interop::etcd(Version::V37));
    let steps: Vec<Step> = ["/v3/kv/range", "/version", "//health", "/v3beta/watch"]
        .iter()
        .flat_map(|path| ["POST", "OPTIONS"].map(|method| Step::new(method, path, "{}")))
        .collect();
    // The requests' host is localhost.
    assert_same(real, &["--host-whitelist=good.example"], &steps);
}

/// All gateway clients share the stream limit of one connection, because etcd's gateway uses a
/// single connection to its own server.
#[test]
fn calls_above_stream_limit_wait() {
    let real = need!(interop::etcd(Version::V37));
    let watch = br#"{"create_request":{"key":"Zm9v"}}"#;
    let watch = raw_http::request("POST", "/v3/watch", "", watch);
    let timeout_header = "Grpc-Timeout: 700m\r\n";
    let range = raw_http::request("POST", "/v3/kv/range", timeout_header, br#"{"key":"Zm9v"}"#);
    for binary in [own::etcd(), real] {
        let server = testkit::Server::builder(binary)
            .arg("--max-concurrent-streams=2")
            .start()
            .unwrap();
        let endpoint = server.endpoint();
        let send = || raw_http::exchange(&endpoint, &range, Until::End).status;
        let mut watchers: Vec<_> = (0..2)
            .map(|_| {
                let mut watcher = raw_http::Connection::open(&endpoint);
                watcher.send(&watch);
                assert_eq!(watcher.read_response(Until::Lines(1)).status, 200);
                watcher
            })
            .collect();
        assert_eq!(send(), 504);
        watchers.pop();
        let succeeded =
            testkit::wait::until(testkit::wait::TIMEOUT, || (send() == 200).then_some(()));
        assert!(succeeded.is_some());
    }
}

#[test]
fn disabled_gateway_matches_etcd() {
    let real = need!(interop::etcd(Version::V37));
    let mut steps = posts(&[("kv/range", "{}"), ("nope", "{}"), ("", "{}")]);
    steps.push(Step::new("GET", "/v3", ""));
    steps.push(Step::new("POST", "/v3beta/kv/range", "{}"));
    steps.push(Step::new("GET", "/health", ""));
    assert_same(real, &["--enable-grpc-gateway=false"], &steps);
}

/// Tests `--legacy-gateway-prefixes` against etcd 3.5, the oldest available release. It uses the
/// same gateway implementation as 3.4.
#[test]
fn legacy_prefixes_match_etcd_3_5() {
    if own::is_real() {
        return; // etcd does not have this flag.
    }
    let real = need!(interop::etcd(Version::V35));
    let old = [
        "/v3beta/kv/range",
        "/v3beta/lease/revoke",
        "/v3beta/auth/enable",
        "/v3beta/election/proclaim",
    ];
    let mut steps: Vec<Step> = old
        .iter()
        .map(|path| Step::new("POST", path, "{}"))
        .collect();
    steps.extend([
        Step::new("POST", "/v3beta/kv/put", r#"{"key":"Zm9v","value":"YmFy"}"#),
        Step::new("POST", "/v3beta/kv/range", r#"{"key":"Zm9v"}"#),
        Step::new("POST", "/v3beta/kv/range", "x"),
        Step::new("POST", "/v3beta/nope", "{}"),
        Step::new("GET", "/v3beta/kv/range", ""),
        Step::new("POST", "/v3beta/watch", "").with("Grpc-Timeout: 300m\r\n"),
        Step::new(
            "POST",
            "/v3beta/watch",
            r#"{"create_request":{"key":"Zm9v"}}"#,
        )
        .with("Grpc-Timeout: 900m\r\n"),
        Step::new("POST", "/v3beta/kv/range", r#"{"key":"Zm9v"}"#).with("Grpc-Timeout: 1n\r\n"),
    ]);
    assert_same_with(real, [&["--legacy-gateway-prefixes"], &[]], &steps);

    // No available etcd release serves `/v3alpha`, so compare it with `/v3beta`.
    let server = testkit::Server::builder(own::etcd())
        .arg("--legacy-gateway-prefixes")
        .start()
        .unwrap();
    for (path, body) in [
        ("kv/put", r#"{"key":"Zm9v"}"#),
        ("kv/range", "{}"),
        ("kv/nope", ""),
        ("watch", "x"),
    ] {
        let [alpha, beta] = ["alpha", "beta"].map(|name| {
            let request =
                raw_http::request("POST", &format!("/v3{name}/{path}"), "", body.as_bytes());
            let response = runner::normalize(&raw_http::exchange(
                &server.endpoint(),
                &request,
                Until::End,
            ));
            // Each put creates a new revision.
            response
                .replace("\"revision\":\"2\"", "")
                .replace("\"revision\":\"3\"", "")
        });
        assert_eq!(alpha, beta);
        assert!(!alpha.starts_with(
            "404\ncontent-type: text/plain; charset=utf-8\nx-content-type-options: nosniff\n404"
        ));
    }
}
