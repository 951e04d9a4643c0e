//! Small, deliberate differences from etcd, as listed in `docs/reference/differences.md`.

use std::time::Duration;

use api::etcdserverpb as pb;
use pb::range_request::{SortOrder, SortTarget};
use testkit::grpc::Clients;
use testkit::proxy::{Kind, Proxy};
use testkit::raw::call::{RawCall, message};
use testkit::raw::http::{self, Until};
use testkit::{Server, own, wait};

fn range() -> RawCall {
    RawCall::new("/etcdserverpb.KV/Range", message(0, b"\x0a\x01k"))
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_binary_metadata_is_ignored() {
    let server = Server::fresh(own::etcd());
    let call = range().header("trace-bin", "***");
    let summary = call.send(&server.endpoint()).await;
    assert!(summary.contains("status 0:"), "{summary}");
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_cannot_add_metric_labels_without_bound() {
    let server = Server::fresh(own::etcd());
    for number in 0..70 {
        let call = range().header("client-api-version", format!("9.{number}"));
        call.send(&server.endpoint()).await;
    }
    let request = http::request("GET", "/metrics", "", b"");
    let metrics = http::exchange(&server.endpoint(), &request, Until::End).text();
    for (label, exists) in [("9.0", true), ("9.69", false), ("other", true)] {
        let label = format!("client_api_version=\"{label}\"");
        assert_eq!(metrics.contains(&label), exists, "{label}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_sort_values_are_ordered_by_key() {
    let server = Server::fresh(own::etcd());
    let mut clients = Clients::new(&server.url());
    for number in (10..50).rev() {
        let value = ["a", "b", "c"][number % 3];
        clients.put(&format!("k{number}"), value).await.unwrap();
    }
    for order in [SortOrder::Ascend, SortOrder::Descend] {
        let request = pb::RangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            sort_target: SortTarget::Value as i32,
            sort_order: order as i32,
            ..Default::default()
        };
        let pairs = clients.kv.range(request).await.unwrap().into_inner().kvs;
        let ties = pairs.chunk_by(|a, b| a.value_slice() == b.value_slice());
        let sorted = ties.map(|tie| tie.iter().is_sorted_by_key(api::RawKv::key_slice));
        assert_eq!(sorted.collect::<Vec<_>>(), [true; 3]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cached_read_expires_after_a_write_that_bypasses_the_proxy() {
    let server = Server::fresh(own::etcd());
    let proxy = Proxy::start(&own::etcd(), Kind::Grpc, &[server.endpoint()], &[]);
    let mut clients = proxy.clients();
    let mut count = async || {
        let request = pb::RangeRequest {
            key: "k".into(),
            serializable: true,
            ..Default::default()
        };
        clients.kv.range(request).await.unwrap().into_inner().count
    };
    assert_eq!(count().await, 0);
    Clients::new(&server.url()).put("k", "v").await.unwrap();
    let expired = async {
        while count().await == 0 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(wait::TIMEOUT, expired).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_lease_ids_skip_those_in_use() {
    let server = Server::fresh(own::etcd());
    let mut leases = Clients::new(&server.url()).lease;
    let mut grant = async |id| {
        let request = pb::LeaseGrantRequest { id, ttl: 600 };
        leases.lease_grant(request).await.unwrap().into_inner().id
    };
    // IDs come from the request counter, which the second loop drives through the taken ones.
    let first = grant(0).await;
    for id in first + 40..first + 50 {
        grant(id).await;
    }
    while grant(0).await < first + 50 {}
}
