//! Who may use which route, and what the overview reports.

use std::process::Command;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use testkit::certs::Ca;
use testkit::{Cluster, Server, Version, interop, need, own, third_party, wait, web};

use super::{Api, FLAGS, names};
use crate::operations::enable_auth;

#[test]
fn is_off_then_read_only_by_default_and_serves_only_its_own_origin() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let mut server = Server::fresh(own::etcd());
    assert_eq!(web::get(&server.endpoint(), "/console/").status, 404);
    server.add_arg("--enable-console");
    server.restart().unwrap();
    let origin = [("Origin", "http://other.test")];
    let page = web::send(&server.endpoint(), "GET", "/console/", &origin);
    assert!(
        page.header("content-security-policy")
            .unwrap()
            .starts_with("default-src 'none'")
    );
    let preflight = web::send(
        &server.endpoint(),
        "OPTIONS",
        "/console/api/children",
        &origin,
    );
    assert_eq!((page.status, preflight.status), (200, 403));
    for response in [page, preflight] {
        assert_eq!(response.header("access-control-allow-origin"), None);
    }
    assert_eq!(
        web::get(&server.endpoint(), "/console/../Cargo.toml").status,
        404
    );

    let api = Api::new(&server);
    for (header, status) in [
        (&*format!("origin: {}", server.url()), 200),
        ("origin: http://other.test", 403),
        ("host: other.test", 421),
    ] {
        assert_eq!(
            api.with(&["-H", header]).status("children", json!({})),
            status,
            "{header}"
        );
    }
    assert_eq!(
        api.status(
            "put",
            json!({ "key": "a", "value": "b", "mod_revision": 0 })
        ),
        403
    );
    for request in [
        json!({}),
        json!({ "key": 1 }),
        json!({ "key": "a", "revision": i64::MAX }),
    ] {
        assert_eq!(api.status("value", request), 400);
    }
    for from in [i64::MIN, i64::MAX] {
        api.ok("changes", json!({ "from": from }));
    }
}

#[test]
fn users_see_and_change_only_what_their_roles_allow() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let server = Server::builder(own::etcd()).args(&FLAGS).start().unwrap();
    let etcdctl = server.etcdctl(own::etcdctl());
    let mut leases = Vec::new();
    for keys in [&["/app/key"][..], &["/app/shared", "/private/key"], &[]] {
        let grant = etcdctl.ok(&["lease", "grant", "600"]);
        let lease = grant.split(' ').nth(1).unwrap();
        for key in keys {
            etcdctl.ok(&["put", key, "old", "--lease", lease]);
        }
        leases.push(json!({ "id": lease }));
    }
    etcdctl.ok(&["put", "/registry/secrets/a", "hunter2"]);
    enable_auth(&etcdctl);
    let anonymous = Api::new(&server);
    let ann = anonymous.signed_in("ann");
    let root = anonymous.signed_in("root");
    let routes = "overview children search value history changes put delete lease leases watchers top access";
    for route in routes.split(' ') {
        assert_eq!(anonymous.status(route, json!({})), 401, "{route}");
    }
    let private = json!({ "key": "/private/key", "value": "", "mod_revision": 4 });
    for route in ["value", "history", "put", "delete", "top", "access"] {
        assert_eq!(ann.status(route, private.clone()), 403, "{route}");
    }
    let tree = ann.ok("children", json!({}));
    assert_eq!(names(&tree["children"], "name"), ["/app/"]);
    assert_eq!(tree["total"]["keys"], 2);
    assert_eq!(
        names(
            &ann.ok("search", json!({ "text": "key" }))["children"],
            "name"
        ),
        ["/app/key"]
    );
    assert_eq!(
        names(&ann.ok("changes", json!({ "from": 1 }))["changes"], "key"),
        ["/app/shared", "/app/key"]
    );
    assert!(ann.ok("overview", json!({}))["backup"].is_null());
    assert_eq!(
        root.ok("overview", json!({}))["backup"]["is_enabled"],
        false
    );
    assert_eq!(ann.ok("leases", json!({}))["count"], 1);
    assert_eq!(root.ok("leases", json!({}))["count"], 3);
    let key_counts = |api: &Api| -> serde_json::Value {
        let count = |lease| api.ok("lease", lease)["lease"]["key_count"].clone();
        leases.iter().cloned().map(count).collect()
    };
    assert_eq!(key_counts(&ann), json!([1, null, null]));
    assert_eq!(key_counts(&root), json!([1, 2, 0]));
    assert!(
        !root.ok("access", json!({})).to_string().contains("$2"),
        "no password hash"
    );

    let watch = ["--user=root:secret", "watch", "/private/key"];
    let mut watcher = etcdctl.command(watch).spawn().unwrap();
    let is_listed = wait::until(wait::TIMEOUT, || {
        (root.ok("watchers", json!({}))["count"] == 1).then_some(())
    });
    let seen_by_ann = ann.call("watchers", json!({})).1;
    watcher.kill().and_then(|()| watcher.wait()).unwrap();
    assert_eq!(
        (is_listed, seen_by_ann),
        (Some(()), json!({ "count": 0, "watchers": [] }))
    );

    // Revealing a Secret needs the permission to read it.
    let reveal = json!({ "key": "/registry/secrets/a", "reveal": true });
    assert_eq!(ann.status("value", reveal.clone()), 403);
    assert!(root.ok("value", reveal)["pair"]["value"].is_string());

    let edit = |revision| json!({ "key": "/app/key", "value": "new", "mod_revision": revision });
    assert_eq!(
        [0, 2, 2].map(|revision| ann.status("put", edit(revision))),
        [409, 200, 409]
    );
    assert_eq!(ann.status("delete", edit(2)), 409);

    // The version that was current at a compaction stays readable, and older ones do not.
    etcdctl.ok(&["--user=root:secret", "compact", "6"]);
    assert_eq!(
        ann.ok("value", json!({ "key": "/app/shared", "revision": 3 }))["pair"]["mod_revision"],
        3
    );
    assert_eq!(
        ann.status("value", json!({ "key": "/app/key", "revision": 2 })),
        400
    );

    etcdctl.ok(&["--user=root:secret", "user", "revoke-role", "ann", "app"]);
    assert!(
        !ann.call("children", json!({}))
            .1
            .to_string()
            .contains("\"name\"")
    );
}

#[test]
fn the_value_of_a_secret_is_sent_only_when_revealed() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let server = Server::builder(own::etcd()).args(&FLAGS).start().unwrap();
    let api = Api::new(&server);
    let late_kind = json!({ "data": "hunter2".repeat(100), "kind": "Secret" });
    let compact = late_kind.to_string();
    let indented = format!("{late_kind:#}");
    for (key, value, is_secret) in [
        ("/registry/secrets/a", "hunter2", true),
        (
            "/other/protobuf",
            "k8s\0\n\x0c\n\x02v1\x12\x06Secret\x12\x07hunter2",
            true,
        ),
        ("/other/json", &compact, true),
        ("/other/indented", &indented, true),
        (
            "/registry/secretstores/a",
            r#"{"kind":"SecretStore"}"#,
            false,
        ),
        (
            "/registry/pods/a",
            "k8s\0\n\x09\n\x02v1\x12\x03Pod\x12\x0dmounts Secret",
            false,
        ),
    ] {
        let encoded = BASE64_STANDARD.encode(value);
        let put = |value, revision| {
            api.ok(
                "put",
                json!({ "key": key, "value": value, "mod_revision": revision }),
            )
        };
        let check = |revision: &Value| {
            let request = json!({ "key": key, "revision": revision });
            let pair = api.ok("value", request)["pair"].take();
            assert_eq!(pair["is_secret"], is_secret, "{key}");
            assert_eq!(pair["bytes"], value.len(), "{key}");
            assert_eq!(
                pair["value"].as_str(),
                (!is_secret).then_some(&*encoded),
                "{key}"
            );
            let request = json!({ "key": key, "revision": revision, "reveal": true });
            assert_eq!(api.ok("value", request)["pair"]["value"], encoded, "{key}");
            pair
        };
        put(value, json!(0));
        let written = check(&Value::Null)["mod_revision"].take();
        // No other route sends values.
        for (route, request) in [
            ("children", json!({ "prefix": key })),
            ("search", json!({ "text": key })),
            ("history", json!({ "key": key })),
            ("changes", json!({ "from": 1 })),
        ] {
            let body = api.ok(route, request).to_string();
            assert!(
                !body.contains(&encoded) && !body.contains("hunter2"),
                "{route}: {body}"
            );
        }
        // An old version stays hidden after the key has stopped being a Secret.
        put("replaced", written.clone());
        check(&written);
    }
}

#[test]
fn client_certificates_and_jwt_identify_users() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let issuer = Ca::new("authority");
    let ca = issuer.write(dir.path(), "ca.crt");
    let [server_pair, ann, stranger] =
        ["server", "ann", "stranger"].map(|name| issuer.issue(dir.path(), name, name));
    let server = Server::builder(own::etcd())
        .secure_clients()
        .args(&FLAGS)
        .args(&server_pair.server_flags("").each_ref().map(String::as_str))
        .args(&["--client-cert-auth", "--trusted-ca-file", &ca])
        .arg(format!("--auth-token=jwt,priv-key={ca},sign-method=HS256"))
        .start()
        .unwrap();
    let mut etcdctl =
        testkit::Etcdctl::new(own::etcdctl(), format!("https://{}", server.endpoint()));
    for (name, path) in [("CACERT", &ca), ("CERT", &ann.cert), ("KEY", &ann.key)] {
        etcdctl.env.push((format!("ETCDCTL_{name}"), path.clone()));
    }
    etcdctl.ok(&["put", "/app/key", "value"]);
    etcdctl.ok(&["put", "/private/key", "value"]);
    enable_auth(&etcdctl);
    let api = Api {
        url: format!("https://{}", server.endpoint()),
        curl_args: Vec::new(),
    };
    let [ann, stranger] = [ann, stranger]
        .map(|pair| api.with(&["--cacert", &ca, "--cert", &pair.cert, "--key", &pair.key]));
    assert_eq!(ann.ok("session", json!({}))["user"], "ann");
    assert_eq!(
        names(&ann.ok("children", json!({}))["children"], "name"),
        ["/app/"]
    );
    assert_eq!(
        ann.with(&["-H", "origin: https://other.test"])
            .status("children", json!({})),
        403
    );
    assert_eq!(stranger.status("children", json!({})), 403);
    let root = stranger.signed_in("root");
    assert_eq!(root.ok("session", json!({}))["user"], "root");
    assert_eq!(root.ok("children", json!({}))["total"]["keys"], 2);
}

#[test]
fn the_build_shows_in_the_log_the_metrics_the_console_and_the_migration_check() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let mut server = Server::fresh(own::etcd());
    server.add_arg("--enable-console");
    server.restart().unwrap();
    let printed = Command::new(own::etcd()).arg("--version").output().unwrap();
    let printed = String::from_utf8(printed.stdout).unwrap();
    let line = |label: &str| {
        printed
            .lines()
            .find_map(|line| line.strip_prefix(label))
            .unwrap()
    };
    let version = line("Stele Version: ");
    let commit = line("Stele Commit: ");

    let fields = format!(r#""stele-version":"{version}","stele-commit":"{commit}""#);
    assert!(server.log().contains(&fields), "{}", server.log());
    let overview = Api::new(&server).ok("overview", json!({}));
    assert_eq!(overview["stele_version"], version);
    assert_eq!(overview["stele_commit"], commit);
    // The check reads the member's build from `stele_build_info`.
    let report = server
        .etcdctl(own::etcdctl())
        .ok(&["check", "migration", "-w", "json"]);
    let report: Value = serde_json::from_str(&report).unwrap();
    let build = json!({ "version": version, "commit": commit });
    assert_eq!(
        (&report["stele"], &report["members"][0]["stele"]),
        (&build, &build)
    );
}

#[test]
fn overview_includes_etcd_members() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let theirs = need!(interop::etcd(Version::V37));
    let mut cluster = Cluster::start(&[own::etcd(), theirs.clone(), theirs], &[]);
    cluster.servers[0].stop();
    cluster.servers[0].add_arg("--enable-console");
    cluster.servers[0].restart().unwrap();
    let api = Api::new(&cluster.servers[0]);
    let is_complete = || {
        let overview = api.ok("overview", json!({}));
        let members = overview["members"].as_array().unwrap().iter();
        let known = members
            .filter(|m| m["is_stele"] == false && m["version"].is_string() && m["lag"].is_u64());
        (known.count() == 2).then_some(())
    };
    wait::until(wait::TIMEOUT, is_complete).expect("both etcd members are described");
}
