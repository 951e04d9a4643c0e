//! The JSON gateway: every request is sent to our server and to real etcd 3.7, and status, headers and bodies are
//! compared.

// Tests measure time.
#![allow(clippy::disallowed_methods)]

mod forms;
mod play;
mod script;
mod sockets;

use play::{Step, posts, same, same_with};
use testkit::raw_http::Until;
use testkit::{Version, interop, need, own, raw_http};

/// Two seconds without a byte: nothing will come.
const SILENCE: Until = Until::Quiet(std::time::Duration::from_millis(700));

#[test]
fn all_services_answer_the_same() {
    let real = need!(interop::etcd(Version::V37));
    same(real, &[], &script::services());
}

#[test]
fn streams_answer_the_same() {
    let real = need!(interop::etcd(Version::V37));
    same(real, &[], &script::streams());
}

/// Comparisons of many requests leave this out, since small files are sent in one piece.
#[test]
fn a_snapshot_in_pieces_says_how_much_is_left() {
    let real = need!(interop::etcd(Version::V37));
    let [ours, theirs] = [own::etcd(), real].map(|program| {
        let server = testkit::Server::fresh(program);
        server.wait_storage_version();
        let ask = |path, body: &str| {
            let request = raw_http::request("POST", path, "", body.as_bytes());
            raw_http::exchange(&server.endpoint(), &request, Until::End)
        };
        let value = "YWFh".repeat(40_000);
        let put = ask(
            "/v3/kv/put",
            &format!(r#"{{"key":"YQ==","value":"{value}"}}"#),
        );
        assert_eq!(put.status, 200);
        let snapshot = ask("/v3/maintenance/snapshot", "");
        let mut lines: Vec<_> = snapshot.text().lines().map(play::masked).collect();
        lines.dedup();
        lines
    });
    assert_eq!(ours, theirs);
    assert!(ours[0].contains(r#""remaining_bytes":"…""#), "{ours:?}");
}

#[test]
fn users_and_tokens_count_the_same() {
    let real = need!(interop::etcd(Version::V37));
    same(real, &["--bcrypt-cost=4"], &script::users());
}

#[test]
fn every_route_refuses_the_same() {
    let real = need!(interop::etcd(Version::V37));
    same(real, &[], &forms::refusals());
}

#[test]
fn json_is_read_the_same() {
    let real = need!(interop::etcd(Version::V37));
    same(real, &[], &forms::ways_to_write());
}

#[test]
fn noise_is_answered_the_same() {
    let real = need!(interop::etcd(Version::V37));
    same(real, &[], &forms::noise(815, 600));
}

#[test]
fn generated_requests_are_answered_the_same() {
    let real = need!(interop::etcd(Version::V37));
    same(real.clone(), &[], &forms::generated(4711, 400));
    if std::env::var_os("STELE_LONG").is_some() {
        for seed in 0..10 {
            same(real.clone(), &[], &forms::noise(seed, 2000));
            same(real.clone(), &[], &forms::generated(seed, 2000));
        }
    }
}

#[test]
fn paths_and_headers_count_the_same() {
    let real = need!(interop::etcd(Version::V37));
    same(real, &[], &script::paths_and_headers());
}

#[test]
fn browsers_are_let_in_the_same() {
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
    same(real, &args, &steps);
}

#[test]
fn hosts_are_refused_the_same() {
    let real = need!(interop::etcd(Version::V37));
    let steps: Vec<Step> = ["/v3/kv/range", "/version", "//health", "/v3beta/watch"]
        .iter()
        .flat_map(|path| ["POST", "OPTIONS"].map(|method| Step::new(method, path, "{}")))
        .collect();
    // The requests' host is localhost.
    same(real, &["--host-whitelist=good.example"], &steps);
}

/// All who use the gateway share the streams of one connection, as etcd's gateway has one to its own server.
#[test]
fn calls_beyond_the_limit_of_streams_wait() {
    let real = need!(interop::etcd(Version::V37));
    let watch = br#"{"create_request":{"key":"Zm9v"}}"#;
    let watch = raw_http::request("POST", "/v3/watch", "", watch);
    let patience = "Grpc-Timeout: 700m\r\n";
    let range = raw_http::request("POST", "/v3/kv/range", patience, br#"{"key":"Zm9v"}"#);
    for program in [own::etcd(), real] {
        let server = testkit::Server::builder(program)
            .arg("--max-concurrent-streams=2")
            .start()
            .unwrap();
        let end = server.endpoint();
        let ask = || raw_http::exchange(&end, &range, Until::End).status;
        let mut watchers: Vec<_> = (0..2)
            .map(|_| {
                let mut watcher = raw_http::Connection::open(&end);
                watcher.send(&watch);
                assert_eq!(watcher.answer(Until::Lines(1)).status, 200);
                watcher
            })
            .collect();
        assert_eq!(ask(), 504);
        watchers.pop();
        let answered =
            testkit::wait::until(testkit::wait::PATIENCE, || (ask() == 200).then_some(()));
        assert!(answered.is_some());
    }
}

#[test]
fn a_gateway_that_is_switched_off_is_not_there() {
    let real = need!(interop::etcd(Version::V37));
    let mut steps = posts(&[("kv/range", "{}"), ("nope", "{}"), ("", "{}")]);
    steps.push(Step::new("GET", "/v3", ""));
    steps.push(Step::new("POST", "/v3beta/kv/range", "{}"));
    steps.push(Step::new("GET", "/health", ""));
    same(real, &["--enable-grpc-gateway=false"], &steps);
}

/// `--legacy-gateway-prefixes`. The oldest etcd at hand is 3.5, whose gateway is of the same make as that of 3.4.
#[test]
fn old_prefixes_are_served_as_of_old() {
    if own::is_real() {
        return; // It does not have the option.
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
    same_with(real, [&["--legacy-gateway-prefixes"], &[]], &steps);

    // No etcd at hand serves the oldest name: it must mean the same.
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
            let answer = play::normal(&raw_http::exchange(
                &server.endpoint(),
                &request,
                Until::End,
            ));
            // Each put is a revision of its own.
            answer
                .replace("\"revision\":\"2\"", "")
                .replace("\"revision\":\"3\"", "")
        });
        assert_eq!(alpha, beta);
        assert!(!alpha.starts_with(
            "404\ncontent-type: text/plain; charset=utf-8\nx-content-type-options: nosniff\n404"
        ));
    }
}
