//! Corrupt records, diverged members and incomplete logs, on real servers (docs/operating/corruption.md).

mod digests;
mod fingerprints;
mod hash_checks;
mod leftovers;
mod logs;
mod lost_volume;
mod old_copy;
mod records;
mod second_bootstrap;
mod split;
mod withdrawal;

use std::fmt::Debug;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use testkit::grpc::Clients;
use testkit::{Server, scrape, wait, web};

const HEALTHY: &str = "healthy-value";
const CORRUPTED: &str = "damaged-value";

/// Repeats `attempt` until it succeeds.
pub(crate) async fn eventually<T, E: Debug>(mut attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
    let start = Instant::now();
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => assert!(start.elapsed() < wait::TIMEOUT, "{error:?}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Puts until it succeeds, since leadership may move.
pub(crate) async fn put(clients: &mut Clients, key: &str, value: &str) {
    eventually(async || clients.put(key, value).await).await;
}

pub(crate) fn clients(server: &Server) -> Clients {
    Clients::new(&server.url())
}

/// The value of a key by a linearizable read, which is retried until it succeeds.
pub(super) async fn value(server: &Server, key: &str) -> Option<String> {
    let (pair, _) = eventually(async || clients(server).get(key, 0).await).await;
    pair.map(|pair| String::from_utf8_lossy(pair.value.as_ref()).into_owned())
}

pub(crate) async fn status(server: &Server) -> pb::StatusResponse {
    let request = pb::StatusRequest {};
    let response = eventually(async || clients(server).maintenance.status(request).await);
    response.await.into_inner()
}

/// Waits until the errors in a member's status satisfy `wanted`.
async fn errors_until(server: &Server, wanted: impl Fn(&[String]) -> bool) -> Vec<String> {
    eventually(async || {
        let errors = status(server).await.errors;
        if wanted(&errors) {
            Ok(errors)
        } else {
            Err(errors)
        }
    })
    .await
}

async fn error_with(server: &Server, fragment: &str) -> String {
    let has = |error: &String| error.contains(fragment);
    let errors = errors_until(server, |errors| errors.iter().any(has)).await;
    errors.into_iter().find(has).unwrap()
}

/// The sum of a metric's series.
pub(crate) fn metric(server: &Server, name: &str) -> u64 {
    metric_at(&server.endpoint(), name)
}

/// Like [`metric`], for a member that may serve only its metrics port yet.
fn starting_metric(server: &Server, name: &str) -> u64 {
    server.wait_for_log("serving metrics");
    metric_at(&server.metrics_endpoint(), name)
}

fn metric_at(endpoint: &str, name: &str) -> u64 {
    let metrics = scrape::scrape(endpoint);
    let sum = metrics
        .get(name)
        .map(|family| family.samples.values().sum::<f64>());
    sum.unwrap_or(0.0) as u64
}

/// Whether an HTTP probe succeeds.
fn passes(server: &Server, path: &str) -> bool {
    web::get(&server.endpoint(), path).status == 200
}

/// A quarantined member serves no data and is not ready, but no liveness probe restarts it.
async fn assert_quarantined(server: &Server) {
    eventually(async || {
        (metric(server, "stele_member_quarantined") == 1)
            .then_some(())
            .ok_or("not quarantined")
    })
    .await;
    let read = pb::RangeRequest {
        key: "k".into(),
        serializable: true,
        ..Default::default()
    };
    let rejected = clients(server).kv.range(read).await.unwrap_err();
    assert_eq!(rejected.code(), tonic::Code::Unavailable, "{rejected}");
    assert!(rejected.message().contains("quarantined"), "{rejected}");
    assert!(clients(server).flush_to_disk().await.is_err());
    assert!(!passes(server, "/readyz/data_corruption"));
    assert!(passes(server, "/livez"));
}
