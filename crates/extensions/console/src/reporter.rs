//! The extension that reports a member's state and client activity to the consoles of its cluster.
//! Every member runs it, so that one console is enough.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use activity::Activity;
use api::stelepb::{TopRequest, TopResponse};
use findings::{Metrics, Report};
use http::StatusCode;
use member::extension::{Extension, Inspector, MemberView, Peers};
use member_api::{ActivityRecorder as _, Frontend};
use peer_transport::routes::{self, Route, RouteRequest, RouteResponse};
use peer_transport::{BoxFuture, ClientError};
use prost::Message as _;
use serde::{Deserialize, Serialize};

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

/// The response of [`VITALS_ROUTE`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Vitals {
    /// Absent until the member serves clients.
    pub report: Option<Report>,
    /// The member's clock. Absent if the member's release has another format.
    pub time: Option<SystemTime>,
}

type ReadReport = Box<dyn Fn() -> Option<Report> + Send + Sync>;

/// The source of a member's reports, and the client for those of its peers.
pub struct Reporter {
    view: MemberView,
    inspector: Inspector,
    peers: Peers,
    activity: Arc<Activity>,
    client_files: CertificateFiles,
    peer_files: CertificateFiles,
    /// Set once the member serves clients.
    read_report: OnceLock<ReadReport>,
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
            read_report: OnceLock::new(),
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

    /// Starts to report the status and the metrics of `member`, which `etcdctl status` reads too.
    pub fn report_on(&self, member: &Arc<impl Frontend>) {
        let member = Arc::downgrade(member);
        let metrics = Arc::clone(&self.view.metrics);
        let read = move || {
            let member = member.upgrade()?;
            let mut report = Report::default();
            report.add_status(&member.status());
            report.add_metrics(&Metrics::parse(&metrics.render(&*member)));
            Some(report)
        };
        self.read_report.get_or_init(|| Box::new(read));
    }

    /// Returns this member's report with the paths of its certificates, once it serves clients.
    pub(crate) fn report(&self) -> Option<Report> {
        let mut report = self.read_report.get()?()?;
        for certificate in &mut report.certificates {
            let (files, flag) = match certificate.flag.strip_prefix("--peer") {
                Some(flag) => (&self.peer_files, flag),
                None => (&self.client_files, &*certificate.flag),
            };
            let path = match flag.trim_start_matches('-') {
                "trusted-ca-file" => &files.trusted_ca,
                "client-cert-file" if !files.client_certificate.is_empty() => {
                    &files.client_certificate
                }
                _ => &files.certificate,
            };
            certificate.path = Some(path.clone());
        }
        Some(report)
    }

    /// Fetches a peer's top lists. Returns `None` if it lacks the route, as etcd does.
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

    /// Fetches a peer's vitals. Returns `None` if it runs etcd.
    pub(crate) async fn fetch_vitals(
        &self,
        peer_urls: &[String],
        timeout: Duration,
    ) -> Result<Option<Vitals>, ClientError> {
        let parse = |_: &str, response| {
            let vitals =
                routes::found(response)?.map(|vitals| serde_json::from_slice(vitals.body()));
            vitals.transpose().map_err(invalid)
        };
        let request = VITALS_ROUTE.request("");
        self.peers.request(peer_urls, request, timeout, parse).await
    }
}

fn invalid(error: impl std::fmt::Display) -> ClientError {
    ClientError::InvalidResponse(error.to_string())
}

impl Extension for Reporter {
    fn start(self: Arc<Self>) {
        self.view.spawn(crate::recent::track(self.view.clone()));
    }

    fn routes(&self) -> &'static [Route] {
        &[TOP_ROUTE, VITALS_ROUTE]
    }

    fn serve(&self, request: RouteRequest) -> BoxFuture<'_, RouteResponse> {
        Box::pin(async move {
            if request.route == VITALS_ROUTE {
                let vitals = Vitals {
                    report: self.report(),
                    time: Some(SystemTime::now()),
                };
                return routes::json(serde_json::json!(vitals).to_string());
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
