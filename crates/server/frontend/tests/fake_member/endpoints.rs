//! Tests of the plain HTTP endpoints.

use std::sync::atomic::Ordering;

use api::etcdserverpb::AlarmMember;
use frontend::http::Filter;

use crate::fake::{MEMBER_ID, TestServer};
use crate::raw::{get, header, http1};

#[test]
fn reports_versions() {
    let server = TestServer::start();
    let body = "{\"etcdserver\":\"3.7.1\",\"etcdcluster\":\"3.7.0\",\"storage\":\"unknown\"}";
    let (head, actual) = http1(server.client, "GET /version HTTP/1.1\nHost: x\n\n");
    assert!(head.starts_with("HTTP/1.1 200 OK"));
    assert_eq!(header(&head, "content-type"), Some("application/json"));
    assert_eq!(actual, body);
}

#[test]
fn wrong_methods_and_paths() {
    let server = TestServer::start();
    for path in [
        "/version",
        "/health",
        "/livez",
        "/readyz/non_learner",
        "/debug/vars",
    ] {
        let (head, body) = http1(
            server.client,
            &format!("POST {path} HTTP/1.1\nHost: x\nContent-Length: 0\n\n"),
        );
        assert!(head.starts_with("HTTP/1.1 405 "), "{path}: {head}");
        assert_eq!(header(&head, "allow"), Some("GET"));
        assert_eq!(header(&head, "x-content-type-options"), Some("nosniff"));
        assert_eq!(body, "Method Not Allowed\n");
    }
    for path in [
        "/",
        "/v2/keys",
        "/v3alpha/kv/range",
        "/v3/kv/range",
        "/members",
        "/version/",
        "/livez/x",
    ] {
        assert_eq!(
            get(server.client, path),
            (404, "404 page not found\n".to_owned()),
            "{path}"
        );
    }
    assert_eq!(get(server.metrics, "/version").0, 404);
}

#[test]
fn health_reports_failure_reason() {
    let server = TestServer::start();
    let good = (200, "{\"health\":\"true\",\"reason\":\"\"}".to_owned());
    let bad = |reason: &str| {
        (
            503,
            format!("{{\"health\":\"false\",\"reason\":\"{reason}\"}}\n"),
        )
    };
    for port in [server.client, server.metrics] {
        assert_eq!(get(port, "/health"), good);
    }
    let (head, _) = http1(server.client, "GET /health HTTP/1.1\nHost: x\n\n");
    assert_eq!(
        header(&head, "content-type"),
        Some("text/plain; charset=utf-8")
    );

    server.fake.stuck.store(true, Ordering::SeqCst);
    assert_eq!(
        get(server.client, "/health"),
        bad("RANGE ERROR:context deadline exceeded")
    );
    assert_eq!(get(server.client, "/health?serializable=true"), good);
    server.fake.leader.store(false, Ordering::SeqCst);
    assert_eq!(get(server.client, "/health"), bad("RAFT NO LEADER"));
    assert_eq!(
        get(server.client, "/health?serializable=True"),
        bad("RAFT NO LEADER")
    );
    *server.fake.alarms.lock().unwrap() = vec![AlarmMember {
        member_id: MEMBER_ID,
        alarm: 1,
    }];
    assert_eq!(
        get(server.client, "/health?serializable=true"),
        bad("ALARM NOSPACE")
    );
    assert_eq!(
        get(
            server.client,
            "/health?serializable=true&exclude=NOSPACE&exclude=x"
        ),
        good
    );
    let (_, metrics) = get(server.metrics, "/metrics");
    assert!(
        metrics.contains("etcd_server_health_failures 4\n"),
        "{metrics}"
    );
}

#[test]
fn reports_each_check_separately() {
    let server = TestServer::start();
    let ok = (200, "ok\n".to_owned());
    for path in [
        "/livez",
        "/readyz",
        "/livez/serializable_read",
        "/readyz/linearizable_read",
    ] {
        assert_eq!(get(server.client, path), ok, "{path}");
    }
    let verbose = "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n[+]non_learner ok\nok\n";
    assert_eq!(
        get(server.client, "/readyz?verbose"),
        (200, verbose.to_owned())
    );
    *server.fake.alarms.lock().unwrap() = vec![AlarmMember {
        member_id: MEMBER_ID,
        alarm: 2,
    }];
    server.fake.learner.store(true, Ordering::SeqCst);
    let failed = "[-]data_corruption failed: alarm activated: CORRUPT\n[+]serializable_read ok\n\
                  [+]linearizable_read ok\n[-]non_learner failed: not supported for learner\n\n";
    assert_eq!(get(server.client, "/readyz"), (503, failed.to_owned()));
    assert_eq!(
        get(
            server.client,
            "/readyz?exclude=non_learner&exclude=data_corruption&exclude=x"
        ),
        ok
    );
    assert_eq!(get(server.client, "/livez"), ok);
    let (_, metrics) = get(server.metrics, "/metrics");
    assert!(metrics.contains("etcd_server_healthcheck{name=\"non_learner\",type=\"readyz\"} 0\n"));
    assert!(
        metrics.contains("etcd_server_healthcheck{name=\"serializable_read\",type=\"livez\"} 1\n")
    );
}

#[test]
fn metrics_have_names_types_and_values() {
    let server = TestServer::start();
    let (head, body) = http1(server.client, "GET /metrics HTTP/1.1\nHost: x\n\n");
    let text = "text/plain; version=0.0.4; charset=utf-8; escaping=underscores";
    assert_eq!(header(&head, "content-type"), Some(text));
    let expected = [
        "# TYPE etcd_server_has_leader gauge\netcd_server_has_leader 1\n",
        "etcd_server_version{server_version=\"3.7.1\"} 1\n",
        "etcd_server_id{server_id=\"cd\"} 1\n",
        "etcd_cluster_version{cluster_version=\"3.7\"} 1\n",
        "etcd_mvcc_db_total_size_in_bytes 4096\n",
        "etcd_server_quota_backend_bytes 2.147483648e+09\n",
        "# TYPE etcd_disk_wal_fsync_duration_seconds histogram\n",
        "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"8.192\"} 0\n",
        "etcd_disk_backend_commit_duration_seconds_bucket{le=\"0.001\"} 0\n",
        "# TYPE etcd_server_proposals_committed_total gauge\n",
        "# TYPE etcd_mvcc_put_total counter\n",
        "# TYPE process_resident_memory_bytes gauge\n",
    ];
    for line in expected {
        assert!(body.contains(line), "{line} is missing in\n{body}");
    }
    let memory = body
        .lines()
        .find_map(|line| line.strip_prefix("process_resident_memory_bytes "))
        .unwrap();
    assert!(memory.parse::<f64>().unwrap() > 1e6);
    let (head, _) = http1(
        server.client,
        "GET /metrics HTTP/1.1\nHost: x\nAccept-Encoding: deflate, gzip\n\n",
    );
    assert_eq!(header(&head, "content-encoding"), Some("gzip"));
}

#[test]
fn sends_cors_headers() {
    let server = TestServer::start();
    let (head, body) = http1(server.client, "OPTIONS /anything HTTP/1.1\nHost: x\n\n");
    assert!(head.starts_with("HTTP/1.1 200 OK"));
    assert_eq!(body, "");
    assert_eq!(header(&head, "access-control-allow-origin"), Some("*"));
    assert_eq!(
        header(&head, "access-control-allow-methods"),
        Some("POST, GET, OPTIONS, PUT, DELETE")
    );
    let (head, _) = http1(server.client, "GET /nothing HTTP/1.1\nHost: x\n\n");
    assert_eq!(
        header(&head, "access-control-allow-headers"),
        Some("accept, content-type, authorization")
    );
    let (head, _) = http1(server.metrics, "GET /health HTTP/1.1\nHost: x\n\n");
    assert_eq!(header(&head, "access-control-allow-origin"), None);
}

#[test]
fn rejects_unknown_hosts() {
    let filter = Filter::new(["*".to_owned()], ["good.com".to_owned()], false);
    let server = TestServer::start_filtered(filter);
    let (head, body) = http1(
        server.client,
        "GET /version HTTP/1.1\nHost: evil.com:80\n\n",
    );
    assert!(head.starts_with("HTTP/1.1 421 "), "{head}");
    assert_eq!(
        header(&head, "content-type"),
        Some("text/plain; charset=utf-8")
    );
    assert!(
        body.starts_with("\netcd received your request, but the Host header was unrecognized.\n")
    );
    assert!(body.contains("etcd --host-whitelist \"evil.com\""));
    assert!(body.contains("CVE-2018-5702"));
    let (head, _) = http1(
        server.client,
        "GET /version HTTP/1.1\nHost: good.com:80\n\n",
    );
    assert!(head.starts_with("HTTP/1.1 200 OK"));
}

#[test]
fn variables_are_json() {
    let server = TestServer::start();
    let (status, body) = get(server.client, "/debug/vars");
    assert_eq!(status, 200);
    let vars: serde_json::Value = serde_json::from_str(&body).unwrap();
    assert_eq!(vars["raft.status"]["raftState"], "StateLeader");
    assert_eq!(vars["raft.status"]["id"], "cd");
    assert!(
        vars["cmdline"]
            .as_array()
            .is_some_and(|list| !list.is_empty())
    );
}
