//! The extension that reports a member's client activity, syncs and certificates to the consoles of
//! its cluster. Every member runs it, so that one console is enough.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use activity::Activity;
use api::stelepb::{TopRequest, TopResponse};
use http::StatusCode;
use member::extension::{Extension, Inspector, MemberView, Peers};
use member_api::ActivityRecorder as _;
use peer_transport::routes::{self, Route, RouteRequest, RouteResponse};
use peer_transport::{BoxFuture, ClientError};
use primitives::Mutex;
use prost::Message as _;
use serde::{Deserialize, Serialize};

use crate::syncs::Syncs;

const TOP_ROUTE: Route = Route {
    max_response_bytes: 4 << 20,
    ..Route::post("/members/top")
};
const VITALS_ROUTE: Route = Route {
    max_response_bytes: 64 << 10,
    ..Route::get("/members/vitals")
};
/// Length to which the keys of a slow watcher are truncated, so that a response fits its route.
const MAX_WATCHED_KEY_BYTES: usize = 1024;
/// A sync that takes longer counts as slow. This is a bound of the histogram.
pub(crate) const SLOW_SYNC: Duration = Duration::from_millis(256);
/// The period that the sync counts of [`Vitals`] cover.
pub(crate) const SYNC_PERIOD: Duration = Duration::from_mins(5);
/// Number of readings of the histogram per period.
const SYNC_READINGS: u32 = 10;

/// The certificate files of the client port or the peer port. An empty path is unset.
#[derive(Clone, Debug, Default)]
pub struct CertificateFiles {
    /// The certificate that the port presents.
    pub certificate: String,
    /// The certificate for outgoing connections, if it is a different one.
    pub client_certificate: String,
    /// The trusted CAs.
    pub trusted_ca: String,
}

/// What a member reports for the findings, besides its sizes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Vitals {
    pub syncs: u64,
    pub slow_syncs: u64,
    pub certificates: Vec<Certificate>,
    /// Whether it reaches a second cluster with the same ID.
    pub is_split: bool,
}

/// A certificate file that is in use.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Certificate {
    /// The Unix time at which the first of its certificates expires.
    pub expires_at: i64,
    /// What it is for, such as `peer CA`.
    pub purpose: String,
    /// Empty if the member has generated the certificate.
    pub path: String,
}

/// The source of a member's reports, and the client for those of its peers.
pub struct Reporter {
    view: MemberView,
    inspector: Inspector,
    peers: Peers,
    activity: Arc<Activity>,
    client_files: CertificateFiles,
    peer_files: CertificateFiles,
    /// The readings of the last period, oldest first.
    syncs: Mutex<VecDeque<Syncs>>,
}

impl Reporter {
    /// Creates the extension.
    pub fn new(
        view: MemberView,
        inspector: Inspector,
        peers: Peers,
        client_files: CertificateFiles,
        peer_files: CertificateFiles,
    ) -> Self {
        Self {
            view,
            inspector,
            peers,
            activity: Arc::new(Activity::new(Instant::now())),
            client_files,
            peer_files,
            syncs: Mutex::new([Syncs::default()].into()),
        }
    }

    /// Returns the recorder that the client ports must feed.
    pub fn activity(&self) -> &Arc<Activity> {
        &self.activity
    }

    /// Returns this member's top lists.
    pub(crate) async fn top(&self, request: TopRequest) -> Result<TopResponse, api::Error> {
        let activity = Arc::clone(&self.activity);
        let limit = activity.limit(&request);
        let mut slow_watchers = self.inspector.slow_watchers(limit).await?;
        for watcher in &mut slow_watchers {
            watcher.key.truncate(MAX_WATCHED_KEY_BYTES);
            watcher.range_end.truncate(MAX_WATCHED_KEY_BYTES);
        }
        let report = move || TopResponse {
            slow_watchers,
            ..activity.report(Instant::now(), &request)
        };
        self.inspector.inspect(report).await
    }

    /// Returns this member's recent syncs, its certificates, and whether it reports a split.
    pub(crate) fn vitals(&self) -> Vitals {
        let oldest = self.syncs.lock().front().cloned().unwrap_or_default();
        let syncs = Syncs::read(&self.view).since(&oldest);
        let expiries = self.view.metrics.tls_expiries().into_iter();
        let mut certificates: Vec<_> = expiries
            .filter_map(|(port, material, at)| self.certificate(&port, &material, at))
            .collect();
        certificates.sort();
        certificates.dedup();
        Vitals {
            syncs: syncs.count,
            slow_syncs: syncs.slower_than(SLOW_SYNC),
            certificates,
            is_split: self.view.metrics.own.cluster_split.get() != 0,
        }
    }

    /// Describes a series of `stele_tls_expiry_timestamp_seconds`, unless it is a revocation list.
    fn certificate(&self, port: &str, material: &str, expires_at: i64) -> Option<Certificate> {
        let (side, files) = match port {
            "peer" | "dial" => ("peer", &self.peer_files),
            _ => ("client port's", &self.client_files),
        };
        let (kind, path) = match material {
            "client-certificate" if !files.client_certificate.is_empty() => {
                ("client certificate", &files.client_certificate)
            }
            "certificate" | "client-certificate" => ("certificate", &files.certificate),
            "trusted-ca" => ("CA", &files.trusted_ca),
            _ => return None,
        };
        Some(Certificate {
            expires_at,
            purpose: format!("{side} {kind}"),
            path: path.clone(),
        })
    }

    /// Fetches a peer's top lists. Returns `None` if it runs etcd or an older release of Stele.
    pub(crate) async fn fetch_top(
        &self,
        peer_urls: &[String],
        request: TopRequest,
        timeout: Duration,
    ) -> Result<Option<TopResponse>, ClientError> {
        let parse = |_: &str, response| {
            let top = routes::found(response)?.map(|top| TopResponse::decode(top.into_body()));
            top.transpose().map_err(invalid)
        };
        let request = TOP_ROUTE.request(request.encode_to_vec());
        self.peers.request(peer_urls, request, timeout, parse).await
    }

    /// Fetches a peer's vitals. They are empty if it reports none.
    pub(crate) async fn fetch_vitals(&self, peer_urls: &[String], timeout: Duration) -> Vitals {
        let parse = |_: &str, response| match routes::found(response)? {
            Some(vitals) => serde_json::from_slice(vitals.body()).map_err(invalid),
            None => Ok(Vitals::default()),
        };
        let request = VITALS_ROUTE.request("");
        let vitals = self.peers.request(peer_urls, request, timeout, parse).await;
        vitals.unwrap_or_default()
    }

    async fn read_syncs(self: Arc<Self>) {
        while !self.view.is_stopping() {
            self.view.runtime.sleep(SYNC_PERIOD / SYNC_READINGS).await;
            let reading = Syncs::read(&self.view);
            let mut readings = self.syncs.lock();
            if readings.len() == SYNC_READINGS as usize {
                readings.pop_front();
            }
            readings.push_back(reading);
        }
    }
}

fn invalid(error: impl std::fmt::Display) -> ClientError {
    ClientError::InvalidResponse(error.to_string())
}

impl Extension for Reporter {
    fn start(self: Arc<Self>) {
        self.view.spawn(Arc::clone(&self).read_syncs());
    }

    fn routes(&self) -> &'static [Route] {
        &[TOP_ROUTE, VITALS_ROUTE]
    }

    fn serve(&self, request: RouteRequest) -> BoxFuture<'_, RouteResponse> {
        Box::pin(async move {
            if request.route == VITALS_ROUTE {
                return routes::json(serde_json::json!(self.vitals()).to_string());
            }
            let Ok(request) = TopRequest::decode(request.body) else {
                return routes::respond(StatusCode::BAD_REQUEST, "invalid request");
            };
            match self.top(request).await {
                Ok(top) => routes::protobuf(top.encode_to_vec()),
                Err(error) => routes::respond(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
            }
        })
    }
}
