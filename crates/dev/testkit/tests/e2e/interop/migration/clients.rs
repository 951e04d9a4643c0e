//! With `--act-as-release`, clients and dashboards get from Stele what they got from that release.

use std::collections::BTreeMap;

use api::RawKv;
use api::etcdserverpb::{self as pb, request_op::Request};
use serde_json::{Value, json};
use testkit::interop::Version;
use testkit::raw::http::{Until, exchange, request};
use testkit::{Server, need, own, scrape};

use super::auth::add_user;
use super::{Migration, writable};

const OPEN_READS: [&str; 4] = [
    "cluster/member/list",
    "maintenance/status",
    "maintenance/alarm",
    "kv/lease/leases",
];
const OPEN_READS_WARNING: &str = "lease list without a login";

/// Returns the status, and the body as JSON or else as a string.
fn post(server: &Server, path: &str, token: &str, body: &Value) -> (u16, Value) {
    let header = match token {
        "" => String::new(),
        token => format!("Authorization: {token}\r\n"),
    };
    let request = request("POST", path, &header, body.to_string().as_bytes());
    let response = exchange(&server.endpoint(), &request, Until::End);
    let body = serde_json::from_slice(&response.body).unwrap_or_else(|_| response.text().into());
    (response.status, body)
}

/// The prefix that the clients of a release use.
fn prefix(version: Version) -> &'static str {
    match version {
        Version::V32 => "/v3alpha",
        Version::V33 => "/v3beta",
        _ => "/v3",
    }
}

/// Sends requests that change nothing, and returns what clients evaluate of each response.
fn probe(server: &Server, version: Version) -> Vec<(String, u16, Value)> {
    let prefix = prefix(version);
    let range = json!({"key": "YQ=="});
    let requests = [
        ("/v3alpha/kv/range".to_owned(), range.clone()),
        (format!("{prefix}/kv/range"), range),
        (format!("{prefix}/kv/unknown"), json!({})),
        (format!("{prefix}/kv/put"), json!({})),
        (
            format!("{prefix}/kv/put"),
            json!({"key": "YQ==", "lease": 5}),
        ),
        (
            format!("{prefix}/lease/grant"),
            json!({"ID": 7, "TTL": 600}),
        ),
    ];
    let send = |(path, body): (String, Value)| {
        let (status, body) = post(server, &path, "", &body);
        (
            path,
            status,
            json!([body["error"], body["code"], body.as_str()]),
        )
    };
    requests.map(send).into()
}

/// Returns the type of each metric. Those of 3.2's scrape handler have no equivalent.
fn metric_types(server: &Server) -> BTreeMap<String, String> {
    let families = scrape::scrape(&server.endpoint()).into_iter();
    let families = families.filter(|(name, _)| !name.starts_with("http_"));
    families.map(|(name, family)| (name, family.kind)).collect()
}

async fn routes_errors_and_metrics(version: Version) {
    let migration = need!(Migration::from(version));
    let mut cluster = testkit::Cluster::start(&[&migration.old], &[]);
    super::wait_for_cluster_version(&cluster, migration.minor);
    let server = &mut cluster.servers[0];
    writable(server).await;
    let grant = format!("{}/lease/grant", prefix(version));
    assert_eq!(
        post(server, &grant, "", &json!({"ID": 7, "TTL": 600})).0,
        200
    );
    let responses = probe(server, version);
    let mut metrics = metric_types(server);

    migration.to_stele(server);
    writable(server).await;
    assert_eq!(probe(server, version), responses);
    let own = metric_types(server);
    metrics.retain(|name, kind| own.get(name) != Some(kind));
    assert_eq!(metrics, BTreeMap::new(), "missing as {}", migration.minor);
    if version <= Version::V34 {
        let all = scrape::scrape(&server.endpoint());
        let value = |name: &str| all[name].samples.values().sum::<f64>() as u64;
        assert!(value("etcd_mvcc_put_total") > 0);
        assert_eq!(
            value("etcd_debugging_mvcc_put_total"),
            value("etcd_mvcc_put_total")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn json_routes_errors_and_metric_names_are_those_of_the_release() {
    use Version::{V32, V33, V34, V35, V36};
    for version in [V32, V33, V34, V35, V36] {
        routes_errors_and_metrics(version).await;
    }
}

/// Returns the leases in the responses to `keys_only` reads: alone, at a past revision, sorted, and in
/// both kinds of transactions.
async fn keys_only_leases(server: &Server) -> Vec<Vec<i64>> {
    let mut clients = writable(server).await;
    clients.grant(7, 600).await.unwrap();
    let put = |key: &'static str, lease| pb::PutRequest {
        key: key.into(),
        value: "value".into(),
        lease,
        ..Default::default()
    };
    let mut revision = 0;
    for (key, lease) in [("k/a", 7), ("k/b", 7), ("k/b", 0)] {
        let response = clients.kv.put(put(key, lease)).await.unwrap().into_inner();
        revision = response.header.unwrap().revision;
    }
    let mut reads = [(); 5].map(|()| keys_only("k/", "k0"));
    reads[0] = keys_only("k/a", "");
    reads[1].revision = revision - 1;
    reads[2].limit = 1;
    reads[3].sort_order = 2;
    reads[3].sort_target = 3;
    let mut ranges = Vec::new();
    for read in reads.clone() {
        ranges.push(clients.kv.range(read).await.unwrap().into_inner());
    }
    for write in [None, Some(Request::RequestPut(put("k/c", 7)))] {
        let operations = write
            .into_iter()
            .chain(reads.clone().map(Request::RequestRange));
        let success = operations.map(|it| pb::RequestOp { request: Some(it) });
        let txn = pb::TxnRequest {
            success: success.collect(),
            ..Default::default()
        };
        for operation in clients.kv.txn(txn).await.unwrap().into_inner().responses {
            if let Some(pb::response_op::Response::ResponseRange(range)) = operation.response {
                ranges.push(range);
            }
        }
    }
    let mut pairs = ranges.iter().flat_map(|range| &range.kvs);
    assert!(pairs.all(|kv| kv.value_slice().is_empty()));
    let leases = |range: &pb::RangeResponse| range.kvs.iter().map(RawKv::lease).collect();
    ranges.iter().map(leases).collect()
}

fn keys_only(key: &'static str, range_end: &'static str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        keys_only: true,
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_only_has_the_leases_up_to_3_6() {
    for (version, lease) in [(Version::V34, 7), (Version::V36, 7), (Version::V37, 0)] {
        let real = Server::fresh(need!(testkit::interop::etcd(version)));
        let flag = format!("--act-as-release={}", version.minor());
        let stele = Server::builder(own::etcd()).arg(flag).start().unwrap();
        let leases = keys_only_leases(&stele).await;
        assert_eq!(leases, keys_only_leases(&real).await, "{version:?}");

        // These releases have no RangeStream, but it must agree with Range.
        let mut kv = writable(&stele).await.kv;
        let mut chunks = kv.range_stream(keys_only("k/", "k0")).await.unwrap();
        let chunk = chunks.get_mut().message().await.unwrap().unwrap();
        let pairs = chunk.range_response.unwrap().kvs;
        let leases: Vec<_> = pairs.iter().map(RawKv::lease).collect();
        assert_eq!(leases, [lease, 0, lease], "{version:?}");
    }
}

/// Starts Stele with authentication, and a lease whose key only root may read.
async fn with_authentication(release: &str) -> Server {
    let builder = Server::builder(own::etcd()).arg(format!("--act-as-release={release}"));
    let server = builder.arg("--bcrypt-cost=4").start().unwrap();
    let mut clients = writable(&server).await;
    add_user(&mut clients, "root", "secret", "root").await;
    for (path, body) in [
        ("/v3/lease/grant", json!({"ID": 7, "TTL": 600})),
        ("/v3/kv/put", json!({"key": "YQ==", "lease": 7})),
        ("/v3/auth/enable", json!({})),
    ] {
        assert_eq!(post(&server, path, "", &body).0, 200, "{path}");
    }
    server
}

#[tokio::test(flavor = "multi_thread")]
async fn only_four_reads_need_no_login_and_only_before_3_5() {
    let alarm = |action| json!({"action": action, "memberID": 1, "alarm": "NOSPACE"});
    let checked = [
        ("kv/range", json!({"key": "YQ=="})),
        ("kv/put", json!({"key": "YQ=="})),
        ("kv/compaction", json!({"revision": 1})),
        ("lease/grant", json!({"TTL": 5})),
        ("lease/revoke", json!({"ID": 7})),
        ("lease/keepalive", json!({"ID": 7})),
        ("lease/timetolive", json!({"ID": 7})),
        ("maintenance/alarm", alarm("ACTIVATE")),
        ("maintenance/alarm", alarm("DEACTIVATE")),
        ("maintenance/defragment", json!({})),
        ("maintenance/hash", json!({})),
        ("cluster/member/remove", json!({"ID": 1})),
    ];
    for (release, is_open) in [("3.2", true), ("3.4", true), ("3.5", false), ("", false)] {
        let server = with_authentication(release).await;
        let status =
            |path, token, body: &Value| post(&server, &format!("/v3/{path}"), token, body).0;
        for path in OPEN_READS {
            // A client whose token has expired keeps sending it.
            let statuses = ["", "expired.1"].map(|token| status(path, token, &json!({})));
            let expected = if is_open { [200, 200] } else { [400, 401] };
            assert_eq!(statuses, expected, "{path} as {release}");
        }
        for (path, body) in &checked {
            assert_eq!(status(path, "", body), 400, "{path} as {release}");
        }
        server.wait_for_log("ready to serve client requests");
        assert_eq!(server.log().contains(OPEN_READS_WARNING), is_open);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_cluster_version_alone_changes_nothing() {
    let cluster = need!(Migration::from(Version::V33)).start_mixed(&[]);
    let stele = &cluster.servers[0];
    assert_eq!(post(stele, "/v3alpha/kv/range", "", &json!({})).0, 404);
    let (status, body) = post(stele, "/v3/kv/range", "", &json!({}));
    assert_eq!((status, &body["error"]), (400, &Value::Null));
    assert!(!metric_types(stele).contains_key("etcd_debugging_mvcc_range_total"));
    stele.wait_for_log("ready to serve client requests");
    assert!(!stele.log().contains(OPEN_READS_WARNING));
}
