//! Which calls are recorded, and with which fields.

use std::process::Command;

use api::{etcdserverpb as pb, v3electionpb, v3lockpb};
use serde_json::json;
use testkit::grpc::{Clients, Credentials, WatchStream, watch_key};
use testkit::{own, wait};

use super::{Log, metric, put, txn};
use crate::operations::console::{Api, MutualTls};
use crate::operations::enable_auth;

async fn log_in(clients: &Clients, name: &str) -> (Clients, String) {
    let name = name.into();
    let password = "secret".into();
    let login = pb::AuthenticateRequest { name, password };
    let response = clients.clone().auth.authenticate(login).await;
    let token = response.unwrap().into_inner().token;
    (clients.with(Credentials::token(&token)), token)
}

async fn watch(clients: &Clients, key: &str) {
    let mut stream = WatchStream::open(clients, watch_key(key, 0)).await.unwrap();
    stream.expect().await;
}

fn nested(txn: pb::TxnRequest) -> pb::RequestOp {
    let request = Some(pb::request_op::Request::RequestTxn(txn));
    pb::RequestOp { request }
}

/// Puts the key `json` through the gateway.
fn put_json(url: &str, args: &[&str]) {
    let output = Command::new("curl")
        .args(["-sS", "--noproxy", "*", &format!("{url}/v3/kv/put")])
        .args(["-d", r#"{"key":"anNvbg==","value":"c2VjcmV0"}"#])
        .args(args)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_are_recorded_once_with_their_revisions() {
    let log = Log::new();
    let mut server = log.server(&[]).start().unwrap();
    let mut clients = Clients::new(&server.url());
    let etcdctl = server.etcdctl(own::etcdctl());
    let revision = clients.put("a/1", "secret").await.unwrap();
    let record = log.expect(&json!({ "method": "Put", "via": "grpc", "key": "a/1", "result": "ok", "revision": revision }));
    assert!(record["remote"].as_str().unwrap().starts_with("127."));
    clients.get("a/1", 0).await.unwrap();
    etcdctl.ok(&["del", "--prefix", "a/"]);
    log.expect(&json!({ "key": "a/", "range_end": "a0", "deleted": 1, "revision": revision + 1 }));
    etcdctl.run(["put", "b", "secret", "--lease=5"]);
    log.expect(
        &json!({ "key": "b", "lease": "0000000000000005", "result": "failed", "revision": null }),
    );

    let request = v3lockpb::LockRequest {
        name: "door".into(),
        lease: 7,
    };
    clients.grant(7, 3600).await.unwrap();
    let key = clients.locks.lock(request).await.unwrap().into_inner().key;
    clients
        .locks
        .unlock(v3lockpb::UnlockRequest { key })
        .await
        .unwrap();
    log.expect(&json!({ "method": "Lock", "result": "started" }));
    log.expect(&json!({ "method": "Lock", "key": "door/7", "revision": revision + 2 }));
    log.expect(&json!({ "method": "Unlock", "key": "door/7", "revision": revision + 3 }));
    clients.grant(8, 1).await.unwrap();
    log.expect(
        &json!({ "method": "LeaseExpired", "lease": "0000000000000008", "revision": revision + 3 }),
    );

    drop(clients);
    server.kill();
    server.restart().unwrap();
    server.stop();
    for (method, count) in [
        ("Put", 2),
        ("Range", 0),
        ("AuditStarted", 2),
        ("AuditStopped", 1),
    ] {
        assert_eq!(
            log.matching(&json!({ "method": method })).len(),
            count,
            "{method}"
        );
    }
    assert!(!log.text().contains("secret"));
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_list_the_operations_that_ran() {
    let log = Log::new();
    let server = log.server(&["--max-txn-ops=300"]).start().unwrap();
    let mut kv = Clients::new(&server.url()).kv;
    let failing = pb::TxnRequest {
        compare: vec![pb::Compare {
            key: "if".into(),
            target: pb::compare::CompareTarget::Value.into(),
            target_union: Some(pb::compare::TargetUnion::Value("secret".into())),
            ..Default::default()
        }],
        success: vec![put("then")],
        failure: vec![put("else")],
    };
    let op = |method: &str, key: &str| json!({ "method": method, "key": key });
    kv.txn(failing.clone()).await.unwrap();
    log.expect(
        &json!({ "succeeded": false, "operations": [op("Put", "else"), op("Compare", "if")] }),
    );
    kv.txn(txn([put("a"), nested(failing)])).await.unwrap();
    let operations = [op("Put", "a"), op("Put", "else"), op("Compare", "if")];
    log.expect(&json!({ "succeeded": true, "operations": operations }));
    kv.txn(txn((0..300).map(|n| put(format!("k{n}")))))
        .await
        .unwrap();
    log.expect(&json!({ "omitted_operations": 44, "revision": 4 }));

    let odd = &b"\"}\n\x1b\xff\\\xc3\xa9\xe2\x80\xae"[..];
    let long = "x".repeat(600);
    kv.txn(txn([put(odd), put(long.clone())])).await.unwrap();
    let odd = r#""}\x0a\x1b\xff\x5cé\xe2\x80\xae"#;
    let long = format!(r"{}\[88 more bytes]", &long[..512]);
    log.expect(&json!({ "operations": [op("Put", odd), op("Put", &long)] }));
    assert!(!log.text().contains("secret"));
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_denials_and_administration_name_the_user() {
    let log = Log::new();
    let server = log
        .server(&["--audit-log-exclude-users=ann,root"])
        .start()
        .unwrap();
    let mut anonymous = Clients::new(&server.url());
    let etcdctl = server.etcdctl(own::etcdctl());
    enable_auth(&etcdctl);
    log.expect(&json!({ "method": "UserGrantRole", "target_user": "ann", "role": "app" }));
    log.expect(
        &json!({ "role": "app", "permission": "READWRITE", "key": "/app/", "range_end": "/app0" }),
    );
    etcdctl.run(["--user=ann:not-secret", "get", "k"]);
    anonymous.put("k", "secret").await.unwrap_err();
    log.expect(&json!({ "method": "Put", "user": null, "result": "denied" }));

    let (mut ann, token) = log_in(&anonymous, "ann").await;
    log.expect(&json!({ "method": "Authenticate", "user": "ann", "result": "ok" }));
    ann.put("/app/excluded", "secret").await.unwrap();
    ann.get("k", 0).await.unwrap_err();
    watch(&ann, "k").await;
    put_json(&server.url(), &["-H", &format!("authorization: {token}")]);
    ann.locks
        .unlock(v3lockpb::UnlockRequest { key: "k".into() })
        .await
        .unwrap_err();
    let observed = ann
        .elections
        .observe(v3electionpb::LeaderRequest { name: "k".into() })
        .await;
    etcdctl.run(["--user=ann:secret", "snapshot", "save", "denied.db"]);
    for method in [
        "Authenticate",
        "Range",
        "Watch",
        "Put",
        "Unlock",
        "Observe",
        "Snapshot",
    ] {
        log.expect(&json!({ "method": method, "user": "ann", "result": "denied" }));
    }
    drop(observed);

    for (command, method) in [
        ("snapshot save copy.db", "Snapshot"),
        ("compact 2", "Compact"),
        ("defrag", "Defragment"),
        // This invalidates the caller's token.
        ("auth disable", "AuthDisable"),
    ] {
        let flags = ["--user=root:secret", "--command-timeout=60s"];
        etcdctl.run(command.split(' ').chain(flags)).ok();
        log.expect(&json!({ "method": method, "user": "root", "result": "ok" }));
    }
    log.expect(&json!({ "method": "Snapshot", "user": "root", "result": "started" }));
    etcdctl.run([
        "member",
        "update",
        "abc",
        "--peer-urls=http://u:secret@127.0.0.1:1",
    ]);
    log.expect(&json!({ "method": "MemberUpdate", "target_member": "abc", "result": "failed" }));
    for absent in ["secret", "c2VjcmV0", &token, "/app/excluded"] {
        assert!(!log.text().contains(absent), "{absent}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_are_recorded_on_request() {
    let log = Log::new();
    let server = log
        .server(&["--audit-log-reads", "--enable-console"])
        .start()
        .unwrap();
    let mut clients = Clients::new(&server.url());
    clients.put("k", "secret").await.unwrap();
    clients
        .maintenance
        .status(pb::StatusRequest {})
        .await
        .unwrap();
    clients.get("k", 0).await.unwrap();
    watch(&clients, "k").await;
    Api::new(&server).ok("value", json!({ "key": "k" }));
    for (method, via) in [("Range", "grpc"), ("Watch", "grpc"), ("Range", "console")] {
        log.expect(&json!({ "method": method, "via": via, "key": "k", "result": "ok" }));
    }
    assert_eq!(log.matching(&json!({ "method": "Watch" })).len(), 1);
    assert!(!log.text().contains("Status") && !log.text().contains("secret"));
}

#[test]
fn the_console_is_recorded_like_grpc() {
    let log = Log::new();
    let server = log
        .server(&["--enable-console", "--enable-console-edit"])
        .start()
        .unwrap();
    enable_auth(&server.etcdctl(own::etcdctl()));
    let ann = Api::new(&server).signed_in("ann");
    // The parser's error quotes this body.
    assert_eq!(ann.status("login", json!("secret")), 400);
    for (route, key, mod_revision, method, result, revision) in [
        ("put", "/app/a", 0, "Put", "ok", Some(2)),
        ("put", "/app/a", 0, "Put", "failed", None),
        ("put", "/b", 0, "Put", "denied", None),
        ("value", "/b", 0, "Range", "denied", None),
        ("delete", "/app/a", 2, "DeleteRange", "ok", Some(3)),
    ] {
        ann.status(
            route,
            json!({ "key": key, "value": "secret", "mod_revision": mod_revision }),
        );
        log.expect(&json!({
            "via": "console", "user": "ann", "method": method, "key": key, "result": result, "revision": revision,
        }));
    }
    log.expect(
        &json!({ "via": "console", "method": "Authenticate", "user": "ann", "result": "ok" }),
    );
    assert!(!log.text().contains("secret") && !log.text().contains("c2VjcmV0"));
}

#[test]
fn certificates_are_named_without_authentication() {
    let log = Log::new();
    let tls = MutualTls::new();
    let mut flags = tls.server_flags();
    flags.retain(|flag| *flag != "--client-cert-auth");
    flags.extend(["--enable-console", "--enable-console-edit"]);
    let mut server = log.server(&flags).secure_clients().start().unwrap();
    let curl = [
        "--cacert",
        &tls.ca,
        "--cert",
        &tls.client.cert,
        "--key",
        &tls.client.key,
    ];
    tls.etcdctl(&server.url()).ok(&["put", "grpc", "v"]);
    put_json(&server.url(), &curl);
    tls.api(&server).ok(
        "put",
        json!({ "key": "console", "value": "v", "mod_revision": 0 }),
    );
    for via in ["grpc", "json", "console"] {
        let record =
            log.expect(&json!({ "via": via, "key": via, "certificate": "ann", "result": "ok" }));
        assert!(record["remote"].is_string(), "{record}");
    }

    // With authentication, the gateway rejects such a client before it reads the request.
    enable_auth(&tls.etcdctl(&server.url()));
    server.stop();
    server.add_arg("--client-cert-auth");
    server.restart().unwrap();
    put_json(&server.url(), &curl);
    log.expect(
        &json!({ "via": "json", "method": "Put", "certificate": "ann", "result": "denied" }),
    );

    // A certificate that names no user is denied, although its request names a user too.
    let etcdctl = tls.etcdctl(&server.url());
    etcdctl.ok(&["--user=root:secret", "user", "delete", "ann"]);
    assert_ne!(etcdctl.run(["user", "get", "root"]).code, 0);
    log.expect(&json!({ "method": "UserGet", "user": "ann", "result": "denied" }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_write_has_an_unknown_result() {
    let log = Log::new();
    let server = log.server(&[]).syncs().start().unwrap();
    let mut clients = Clients::new(&server.url());
    let received = || metric(&server, "etcd_server_client_requests_total");
    clients.put("first", "v").await.unwrap();
    let before = received();
    server.syncs().hang(".wal");
    let write = tokio::spawn(async move { clients.put("k", "v").await });
    wait::until(wait::TIMEOUT, || (received() > before).then_some(())).unwrap();
    write.abort();
    log.expect(&json!({ "method": "Put", "key": "k", "result": "unknown", "revision": null }));
    server.syncs().clear();
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_that_nested_transactions_compare_are_recorded() {
    let log = Log::new();
    let server = log.server(&[]).start().unwrap();
    let mut kv = Clients::new(&server.url()).kv;
    // The comparison holds, because the key does not exist.
    let comparing = |key: &'static str, success| pb::TxnRequest {
        compare: vec![pb::Compare {
            key: key.into(),
            ..Default::default()
        }],
        ..txn(success)
    };
    let innermost = nested(comparing("c", vec![]));
    let probe = comparing("a", vec![nested(comparing("b", vec![innermost]))]);
    let operations = ["a", "b", "c"].map(|key| json!({ "method": "Compare", "key": key }));
    kv.txn(probe.clone()).await.unwrap();
    log.expect(&json!({ "result": "ok", "succeeded": true, "operations": operations }));
    enable_auth(&server.etcdctl(own::etcdctl()));
    kv.txn(probe).await.unwrap_err();
    log.expect(&json!({ "result": "denied", "operations": operations }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_renewal_names_its_lease() {
    let log = Log::new();
    let server = log.server(&[]).start().unwrap();
    let mut clients = Clients::new(&server.url());
    let etcdctl = server.etcdctl(own::etcdctl());
    for lease in [7, 8] {
        clients.grant(lease, 3600).await.unwrap();
    }
    etcdctl.ok(&["put", "not-for-ann", "v", "--lease=8"]);
    enable_auth(&etcdctl);
    let (mut ann, _) = log_in(&clients, "ann").await;
    let requests = tokio_stream::iter([7, 8, 7].map(|id| pb::LeaseKeepAliveRequest { id }));
    let mut responses = ann.lease.lease_keep_alive(requests).await.unwrap();
    assert_eq!(responses.get_mut().message().await.unwrap().unwrap().id, 7);
    responses.get_mut().message().await.unwrap_err();
    log.expect(&json!({
        "method": "LeaseKeepAlive", "user": "ann", "lease": "0000000000000008", "result": "denied",
    }));
}

#[test]
fn a_refusal_by_the_console_is_recorded_with_its_reason() {
    let log = Log::new();
    let limits = log.dir.path().join("limits.yaml");
    std::fs::write(&limits, "limits:\n  - prefix: full/\n    max-keys: 1\n").unwrap();
    let limits = format!("--prefix-limits-file={}", limits.display());
    let mut server = log.server(&["--enable-console", &limits]).start().unwrap();
    let api = Api::new(&server);
    let put = |key: &str| {
        api.status(
            "put",
            json!({ "key": key, "value": "secret", "mod_revision": 0 }),
        )
    };
    let expect = |key: &str, result: &str, reason: &str| {
        let record = log.expect(&json!({ "via": "console", "key": key, "result": result }));
        assert!(
            record["error"].as_str().unwrap().contains(reason),
            "{record}"
        );
    };
    put("a");
    expect("a", "denied", "read-only without --enable-console-edit");

    server.add_arg("--enable-console-edit");
    server.restart().unwrap();
    for key in ["a", "a", "full/1", "full/2"] {
        put(key);
    }
    expect("a", "failed", "the key has changed");
    expect("full/2", "failed", member_api::PREFIX_LIMIT_EXCEEDED);
    // The parser's error quotes this body.
    api.status("put", json!("secret"));
    log.expect(&json!({ "method": "Put", "result": "failed", "error": "invalid request" }));
    assert!(!log.text().contains("secret"));
}
