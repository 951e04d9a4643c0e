//! `etcdctl endpoint top`.

use api::etcdserverpb as pb;
use serde_json::Value;
use testkit::grpc::Clients;
use testkit::{Server, own, wait, web};
use tokio_stream::StreamExt as _;

use super::{enable_auth, json};

fn entry<'a>(top: &'a Value, list: &str, name: &str) -> &'a Value {
    let mut entries = top[list].as_array().unwrap().iter();
    let found = entries.find(|entry| entry["name"] == name);
    found.unwrap_or_else(|| panic!("{name} is not among the {list}: {top}"))
}

async fn watch(server: &Server, key: &'static str) -> tonic::Streaming<pb::WatchResponse> {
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
    let (etcdctl, mut clients) = (server.etcdctl(own::etcdctl()), Clients::new(&server.url()));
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
