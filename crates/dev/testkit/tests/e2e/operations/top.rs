//! `etcdctl endpoint top`, and the console's top lists.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use api::etcdserverpb as pb;
use serde_json::{Value, json};
use testkit::grpc::Clients;
use testkit::{Cluster, Server, own, third_party, wait, web};
use tokio_stream::StreamExt as _;

use super::console::{Api, Process, names};
use super::{enable_auth, json, retry};

fn entry<'a>(top: &'a Value, list: &str, name: &str) -> &'a Value {
    let mut entries = top[list].as_array().unwrap().iter();
    let found = entries.find(|entry| entry["name"] == name);
    found.unwrap_or_else(|| panic!("{name} is not among the {list}: {top}"))
}

pub(super) async fn watch(
    server: &Server,
    key: &'static str,
) -> tonic::Streaming<pb::WatchResponse> {
    let create = pb::WatchCreateRequest {
        key: key.into(),
        ..Default::default()
    };
    let request = pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
    };
    let requests = tokio_stream::once(request).chain(tokio_stream::pending());
    let stream = Clients::new(&server.url()).watch.watch(requests).await;
    let mut stream = stream.unwrap().into_inner();
    assert!(stream.message().await.unwrap().unwrap().created);
    stream
}

#[tokio::test(flavor = "multi_thread")]
async fn shows_prefixes_clients_watch_traffic_and_slow_watchers() {
    let server = Server::fresh(own::etcd());
    let etcdctl = server.etcdctl(own::etcdctl());
    let mut clients = Clients::new(&server.url());
    let mut watcher = watch(&server, "/registry/pods/web").await;
    for _ in 0..20 {
        clients
            .put("/registry/pods/web", &"x".repeat(10_000))
            .await
            .unwrap();
        watcher.message().await.unwrap().unwrap();
    }
    for number in 0..100 {
        clients.get(&format!("/hot/{number}"), 0).await.unwrap();
    }
    let top = &json(&etcdctl, &["endpoint", "top"])[0];
    let pods = entry(top, "prefixes", "/registry/pods/");
    assert!(pods["bytes_share"].as_f64().unwrap() > 0.9, "{top}");
    assert!(
        (200_000..210_000).contains(&pods["watch_bytes"].as_u64().unwrap()),
        "{top}"
    );
    assert_eq!(entry(top, "prefixes", "/hot/")["requests"], 100);
    assert_eq!(entry(top, "calls", "Put")["requests"], 20);
    assert_eq!(entry(top, "calls", "Watch")["requests"], 20);
    assert_eq!(entry(top, "clients", "127.0.0.1")["time_share"], 1);
    for format in ["simple", "table"] {
        assert!(
            etcdctl
                .ok(&["endpoint", "top", "-w", format])
                .contains("/registry/pods/")
        );
    }
    assert!(
        !web::get(&server.endpoint(), "/metrics")
            .text()
            .contains("registry/pods")
    );

    // The watcher has stopped reading, so its queue fills up.
    let start = std::time::Instant::now();
    let slow = loop {
        for _ in 0..10 {
            clients
                .put("/registry/pods/web", &"x".repeat(500_000))
                .await
                .unwrap();
        }
        let top = json(&etcdctl, &["endpoint", "top"]);
        match &top[0]["slow_watchers"][0] {
            slow if slow["blocked"] == true => break slow.clone(),
            _ => assert!(start.elapsed() < wait::TIMEOUT, "{top}"),
        }
    };
    assert_eq!(slow["key"], "/registry/pods/web");
    assert!(slow["client"].as_str().unwrap().starts_with("127.0.0.1:"));
}

#[test]
fn names_users_and_slow_requests_for_root_only() {
    let flags = ["--bcrypt-cost=4", "--warning-unary-request-duration=1ns"];
    let server = Server::builder(own::etcd()).args(&flags).start().unwrap();
    let etcdctl = server.etcdctl(own::etcdctl());
    enable_auth(&etcdctl);
    // Slow requests are rate-limited, so one put may not be enough.
    let (top, slow) = wait::until(wait::TIMEOUT, || {
        etcdctl.ok(&["--user=ann:secret", "put", "/app/\x1b[2J/key", "value"]);
        let top = json(&etcdctl, &["--user=root:secret", "endpoint", "top"])[0].clone();
        let mut slow = top["slow_requests"].as_array()?.iter();
        let slow = slow.find(|slow| slow["call"] == "Put")?.clone();
        Some((top, slow))
    })
    .unwrap();
    assert!(entry(&top, "users", "ann")["requests"].as_u64() > Some(0));
    assert_eq!(
        (&slow["user"], &slow["key"]),
        (&"ann".into(), &"/app/\x1b[2J/key".into())
    );
    assert!(slow["raft_nanoseconds"].as_u64() > Some(0), "{slow}");
    let text = etcdctl.ok(&["--user=root:secret", "endpoint", "top", "--limit=100"]);
    assert!(
        text.contains(r"/app/\x1b[2J/") && !text.contains('\x1b'),
        "{text}"
    );

    let denied = etcdctl.run(["--user=ann:secret", "endpoint", "top"]);
    assert!(
        denied.code != 0 && denied.err().contains("permission denied"),
        "{denied:?}"
    );
    assert_ne!(etcdctl.run(["endpoint", "top"]).code, 0);
}

/// Starts three members, of which the first has the console. Small writes take most of the time,
/// and reads of `/large/` on every member most of the bytes.
fn cluster_with_large_reads() -> Cluster {
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    cluster.servers[0].stop();
    cluster.servers[0].add_arg("--enable-console");
    cluster.servers[0].restart().unwrap();
    for server in &cluster.servers {
        let etcdctl = server.etcdctl(own::etcdctl());
        retry(&etcdctl, &["put", "/large/key", &"x".repeat(100_000)]);
        for prefix in 0..12 {
            retry(&etcdctl, &["put", &format!("/small-{prefix}/key"), "x"]);
        }
        for _ in 0..3 {
            retry(&etcdctl, &["get", "--prefix", "/large/"]);
        }
    }
    cluster
}

/// Returns the first screen of `endpoint top --cluster` on a terminal with this many rows.
fn first_screen(server: &Server, rows: usize) -> String {
    let etcdctl = own::etcdctl();
    let endpoint = server.endpoint();
    let top = format!(
        "'{}' --endpoints={endpoint} endpoint top --cluster",
        etcdctl.display()
    );
    let mut script = Command::new("script");
    script.args([
        "-qfc",
        &format!("stty rows {rows}; exec {top}"),
        "/dev/null",
    ]);
    script.env("SHELL", "/bin/sh").stdin(Stdio::piped());
    let mut terminal = Process::spawn(script.stdout(Stdio::piped()));
    // Each screen starts with `ESC [2J`, and has no other J.
    let mut screens = BufReader::new(terminal.0.stdout.take().unwrap()).split(b'J');
    String::from_utf8(screens.nth(1).unwrap().unwrap()).unwrap()
}

#[test]
fn the_sum_covers_the_cluster_and_starts_with_the_heaviest_load() {
    if third_party::skip_if_missing(&["curl", "script"]) {
        return;
    }
    let mut cluster = cluster_with_large_reads();
    let first = &cluster.servers[0];
    let api = Api::new(&cluster.servers[0]);
    let etcdctl = first.etcdctl(own::etcdctl());
    let tops = json(&etcdctl, &["endpoint", "top", "--cluster", "--limit=2"]);
    for top in tops.as_array().unwrap() {
        assert_eq!(top["prefixes"].as_array().unwrap().len(), 2, "{top}");
        entry(top, "prefixes", "/large/");
    }
    let text = etcdctl.ok(&["endpoint", "top", "--cluster"]);
    assert!(text.contains("all 3 members"), "{text}");
    let screen = first_screen(first, 8);
    let has_all = cluster
        .servers
        .iter()
        .all(|server| screen.contains(&server.url()));
    assert!(
        has_all && screen.contains("/large/") && screen.lines().count() <= 8,
        "{screen}"
    );

    let top_without = |missing: usize| {
        let top = wait::until(wait::TIMEOUT, || {
            let top = api.ok("top", json!({}));
            (top["missing"].as_array()?.len() == missing).then_some(top)
        });
        top.unwrap()
    };
    let top = top_without(0);
    assert_eq!(names(&top["prefixes"], "name")[0], "/large/");
    assert!(
        top["prefixes"][0]["bytes"].as_u64() > Some(1_200_000),
        "{top}"
    );
    let local = api.ok("top", json!({ "is_local": true }));
    assert_eq!(names(&local["members"], "name"), ["m1"]);
    cluster.servers[2].kill();
    assert_eq!(top_without(1)["missing"][0]["name"], "m3");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_counts_watch_bytes_once() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let builder = Server::builder(own::etcd()).arg("--enable-console");
    let server = builder.start().unwrap();
    let mut watcher = watch(&server, "key").await;
    let mut clients = Clients::new(&server.url());
    clients.put("key", &"x".repeat(100_000)).await.unwrap();
    watcher.message().await.unwrap().unwrap();
    let bytes = wait::until(wait::TIMEOUT, || {
        let top = Api::new(&server).ok("top", json!({}));
        top["total"]["bytes"]
            .as_u64()
            .filter(|bytes| *bytes > 200_000)
    });
    assert!(bytes.unwrap() < 210_000, "{bytes:?}");
}
