//! Space reports, with which members coordinate automatic defragmentation.

use std::time::Duration;

use go_compat::Hex;
use http::StatusCode;
use peer_transport::ClientError;
use peer_transport::routes::{self, Route, RouteResponse};
use prost::Message as _;

use crate::AutoDefrag;

/// The peer route with a member's [`SpaceReport`].
pub const SPACE_ROUTE: Route = Route::get("/members/space");
/// The route on a client port from which the sizes of an etcd member are read.
pub const METRICS_ROUTE: Route = Route {
    needs_cluster_id: false,
    ..Route::get("/metrics")
};

/// A member's database size and its part in automatic defragmentation: the response of
/// `/members/space`, which etcd does not have.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct SpaceReport {
    /// The ID of the reporting member.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Size of the database in bytes, including free pages.
    #[prost(uint64, tag = "2")]
    pub size: u64,
    /// Size of the database in bytes, without free pages.
    #[prost(uint64, tag = "3")]
    pub in_use: u64,
    /// The quota in bytes; negative means unlimited.
    #[prost(int64, tag = "4")]
    pub quota: i64,
    /// Index of the last applied entry.
    #[prost(uint64, tag = "5")]
    pub applied: u64,
    /// Revision of the last compaction that has finished.
    #[prost(int64, tag = "6")]
    pub compacted: i64,
    /// Whether the member knows that its data is corrupt.
    #[prost(bool, tag = "7")]
    pub is_corrupt: bool,
    /// `--auto-defrag-interval` in milliseconds; 0 without `--auto-defrag`.
    #[prost(uint64, tag = "8")]
    pub interval_millis: u64,
    /// Whether the member waits for its turn to defragment.
    #[prost(bool, tag = "9")]
    pub is_due: bool,
    /// Whether the member has claimed the turn, or defragments at a client's request.
    #[prost(bool, tag = "10")]
    pub has_turn: bool,
    /// Whether the member has defragmented by itself, and would gain nothing by doing so again.
    #[prost(bool, tag = "11")]
    pub is_rewritten: bool,
}

impl AutoDefrag {
    /// Fetches the report of another member. Returns `None` if that does not have the route,
    /// because it runs etcd or an early build of Stele 0.1.0.
    pub async fn fetch_report(
        &self,
        peer: &membership::Member,
        timeout: Duration,
    ) -> Result<Option<SpaceReport>, ClientError> {
        let parse = |url: &str, response| {
            let Some(response) = routes::found(response)? else {
                return Ok(None);
            };
            let report = SpaceReport::decode(response.into_body())
                .map_err(|error| ClientError::InvalidResponse(error.to_string()))?;
            if report.id != peer.id {
                let text = format!("{url} is member {}", Hex(report.id));
                return Err(ClientError::InvalidResponse(text));
            }
            Ok(Some(report))
        };
        let request = SPACE_ROUTE.request("");
        self.peers
            .request(&peer.peer_urls, request, timeout, parse)
            .await
    }

    /// Reads the sizes of member `id` from `/metrics` on one of its client URLs. etcd reports them
    /// on no peer route. Connections use the peer TLS configuration.
    pub async fn scrape_report(
        &self,
        id: u64,
        client_urls: &[String],
        timeout: Duration,
    ) -> Result<SpaceReport, ClientError> {
        let parse = |url: &str, response: RouteResponse| {
            if response.status() != StatusCode::OK {
                return Err(routes::unexpected(&response));
            }
            from_metrics(id, &String::from_utf8_lossy(response.body())).ok_or_else(|| {
                let text = format!("{url}/metrics lacks the sizes of member {}", Hex(id));
                ClientError::InvalidResponse(text)
            })
        };
        let request = METRICS_ROUTE.request("");
        self.peers
            .request(client_urls, request, timeout, parse)
            .await
    }
}

/// Extracts the sizes and the applied index from the Prometheus metrics of member `id`. Returns
/// `None` if one is missing, or if the metrics belong to another member.
fn from_metrics(id: u64, metrics: &str) -> Option<SpaceReport> {
    let value = |series: &str| {
        let mut lines = metrics.lines();
        let text = lines.find_map(|line| line.strip_prefix(series)?.strip_prefix(' '))?;
        text.parse::<f64>().ok().filter(|value| value.is_finite())
    };
    value(&format!("etcd_server_id{{server_id=\"{id:x}\"}}"))?;
    // These gauges are 0 until the member has opened its database.
    let nonzero = |series| value(series).filter(|value| *value != 0.0);
    Some(SpaceReport {
        id,
        size: nonzero("etcd_mvcc_db_total_size_in_bytes")? as u64,
        in_use: value("etcd_mvcc_db_total_size_in_use_in_bytes")? as u64,
        quota: nonzero("etcd_server_quota_backend_bytes")? as i64,
        applied: value("etcd_server_proposals_applied_total")? as u64,
        ..SpaceReport::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const METRICS: &str = "\
# HELP etcd_mvcc_db_total_size_in_bytes Total size.
etcd_mvcc_db_total_size_in_bytes 1.6777216e+07
etcd_mvcc_db_total_size_in_use_in_bytes 20480
etcd_server_id{server_id=\"8e9e05c52164694d\"} 1
etcd_server_proposals_applied_total 42
etcd_server_quota_backend_bytes 2.147483648e+09
";

    #[test]
    fn reads_only_complete_metrics_of_the_expected_member() {
        let id = 0x8e9e05c52164694d;
        let report = from_metrics(id, METRICS).unwrap();
        let sizes = (report.size, report.in_use, report.quota, report.applied);
        assert_eq!(sizes, (16 << 20, 20480, 2 << 30, 42));
        assert_eq!(from_metrics(id + 1, METRICS), None);
        assert_eq!(from_metrics(id, &METRICS.replace("quota", "other")), None);
        for size in ["0", "NaN", "many"] {
            assert_eq!(
                from_metrics(id, &METRICS.replace("1.6777216e+07", size)),
                None
            );
        }
    }
}
