//! Request routing for the proxy's ports: gRPC, and the health and metrics endpoints.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use bytes::Bytes;
use client::Endpoint;
use frontend::grpc::relay::{ListBudget, RelayServer};
use frontend::grpc::{ResponseBody, ResponseFuture};
use frontend::http::reply::{self, Reply};
use frontend::http::{self as endpoints, path};
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use member_api::method::Method;
use metrics::Metrics;
use net::{Handler, Incoming};
use pb::watch_request::RequestUnion;
use prost::Message as _;
use tonic::Status;

use super::service::Service;
use crate::upstream::{MemberStream, Upstream};

/// Timeout of the read that `/health` performs.
const READ_PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout of the watch creation that `/proxy/health` performs.
const WATCH_PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for fetching a member's metrics.
const METRICS_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_METRICS_BYTES: usize = 64 << 20;

/// The proxy's plain HTTP endpoints.
pub(crate) struct HttpEndpoints {
    pub upstream: Arc<Upstream>,
    /// A client of this proxy's advertised address; `None` if it has none.
    pub proxy: Option<Arc<Upstream>>,
    pub metrics: Arc<Metrics>,
    /// The endpoint of the member whose metrics are served.
    pub source: String,
    /// The configured TLS settings for that member, also used if its endpoint has no scheme.
    pub tls: Option<tls::ClientTls>,
    /// The TLS settings for an endpoint that requires TLS if none are configured.
    pub default_tls: Option<tls::ClientTls>,
    /// `--enable-pprof`.
    pub profiles: bool,
}

/// The handler of one proxy port.
#[derive(Clone)]
pub(crate) struct PortHandler {
    /// The gRPC server; `None` on a metrics port.
    pub calls: Option<Arc<RelayServer<Service>>>,
    pub pages: Arc<HttpEndpoints>,
    pub remote: Option<SocketAddr>,
    pub lists: Arc<ListBudget>,
}

impl Handler for PortHandler {
    type Body = ResponseBody;

    fn connected(&mut self, remote: SocketAddr) {
        self.remote = Some(remote);
        self.lists = Arc::default();
    }

    fn is_urgent(headers: &Request<()>) -> bool {
        frontend::is_urgent(headers)
    }

    fn handle(&self, request: Request<Incoming>) -> ResponseFuture {
        if let Some(calls) = &self.calls
            && frontend::is_grpc(&request)
        {
            return Arc::clone(calls).call(request, self.remote, Arc::clone(&self.lists));
        }
        let pages = Arc::clone(&self.pages);
        let with_profiles = self.calls.is_some();
        let request = request.map(drop);
        Box::pin(async move { pages.respond(&request, with_profiles).await })
    }
}

impl HttpEndpoints {
    async fn respond(&self, request: &Request<()>, with_profiles: bool) -> Reply {
        if let Some(redirect) = path::redirect(request, path::raw(request), &[]) {
            return redirect;
        }
        match request.uri().path() {
            "/metrics" => self.member_metrics().await,
            "/proxy/metrics" => endpoints::metrics(request, self.metrics.render_without_member()),
            "/health" => self.health(request, probe_read(&self.upstream).await),
            "/proxy/health" => {
                let reason = match &self.proxy {
                    None => Some("no connection to proxy".to_owned()),
                    Some(proxy) => match probe_read(proxy).await {
                        None => probe_watch(proxy).await,
                        reason => reason,
                    },
                };
                self.health(request, reason)
            }
            _ if self.profiles && with_profiles => {
                let profile = endpoints::serve_profile(request, 0).await;
                profile.unwrap_or_else(reply::not_found)
            }
            _ => reply::not_found(),
        }
    }

    fn health(&self, request: &Request<()>, reason: Option<String>) -> Reply {
        if let Some(rejection) = reply::unless_get(request) {
            return rejection;
        }
        let healthy = reason.is_none();
        let health = serde_json::Value::from(healthy.to_string());
        let reason = serde_json::Value::from(reason.unwrap_or_default());
        let body = format!("{{\"health\":{health},\"reason\":{reason}}}");
        if healthy {
            self.metrics.server.health_success.inc();
            return reply::text(body);
        }
        self.metrics.server.health_failures.inc();
        tracing::warn!(output = body, "status-code" = 503, "/health error");
        reply::error(StatusCode::SERVICE_UNAVAILABLE, &body)
    }

    /// Serves the metrics of one fixed member.
    async fn member_metrics(&self) -> Reply {
        const TEXT: HeaderValue = HeaderValue::from_static("text/plain; version=0.0.4");
        match tokio::time::timeout(METRICS_TIMEOUT, self.fetch()).await {
            Ok(Ok(text)) => reply::with_type(text, TEXT),
            failed => {
                let error =
                    failed.map_or_else(|_| "timed out".to_owned(), |r| r.err().unwrap_or_default());
                tracing::debug!(error, "a member does not show its metrics");
                reply::error(StatusCode::INTERNAL_SERVER_ERROR, "Internal server error")
            }
        }
    }

    async fn fetch(&self) -> Result<Bytes, String> {
        let member = Endpoint::parse(&self.source);
        let tls = self.tls.as_ref();
        let tls = match member.wants_tls() {
            Some(false) => None,
            Some(true) => tls.or(self.default_tls.as_ref()),
            None => tls,
        };
        let io = member.connect(tls).await?;
        let host = member.server_name();
        let response = http_get::get(io, &host, "/metrics", MAX_METRICS_BYTES).await?;
        if response.status == 0 || response.is_truncated {
            return Err("the response is not HTTP, or is too large".to_owned());
        }
        Ok(response.body.into())
    }
}

/// Probes with a read. Returns the failure reason, if any.
async fn probe_read(upstream: &Upstream) -> Option<String> {
    let request = pb::RangeRequest {
        key: Bytes::from_static(b"a"),
        ..Default::default()
    };
    let headers = HeaderMap::new();
    let request = request.encode_to_vec().into();
    let read = upstream.unary(Method::Range, &headers, Some(READ_PROBE_TIMEOUT), request);
    let read = tokio::time::timeout(READ_PROBE_TIMEOUT, read).await;
    let error = match read.unwrap_or_else(|_| Err(api::Error::DeadlineExceeded.into())) {
        Ok(_) => return None,
        Err(error) if is_auth_error(&error) => return None,
        Err(error) => error,
    };
    Some(format!("GET ERROR:{}", format_go_error(&error)))
}

/// The probe has no credentials. Members check them after the quorum read, so such a rejection shows a healthy cluster.
fn is_auth_error(error: &Status) -> bool {
    [api::Error::PermissionDenied, api::Error::UserEmpty]
        .iter()
        .any(|known| known.text() == error.message())
}

/// Formats an error as Go's client does.
fn format_go_error(error: &Status) -> String {
    let text = error.message();
    if text.starts_with("etcdserver: ") || text == api::Error::DeadlineExceeded.text() {
        text.to_owned()
    } else {
        format!("rpc error: code = {:?} desc = {text}", error.code())
    }
}

/// Probes with a watch. Returns the failure reason, if any.
async fn probe_watch(upstream: &Arc<Upstream>) -> Option<String> {
    let create = pb::WatchCreateRequest {
        key: Bytes::from_static(b"a"),
        ..Default::default()
    };
    let request = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    // A watcher that is rejected for lack of credentials counts, too.
    let created = async {
        let mut stream = MemberStream::new(upstream, Method::Watch, &HeaderMap::new()).ok()?;
        stream.send(&request);
        stream.next().await.ok().flatten()
    };
    match tokio::time::timeout(WATCH_PROBE_TIMEOUT, created).await {
        Ok(Some(_)) => None,
        _ => Some("WATCH TIMEOUT".to_owned()),
    }
}
