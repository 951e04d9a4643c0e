//! Routing of HTTP requests to endpoints.

use std::io::Write as _;
use std::sync::Arc;

use http::{HeaderValue, Method, Request, StatusCode, header};
use member_api::Frontend;
use net::Incoming;

use super::drain::drain;
use super::gateway::{self, Gateway};
use super::reply::{self, Reply};
use super::table::Endpoint;
use super::{Endpoints, Filter, json, path};

impl<F: Frontend> Endpoints<F> {
    /// Handles a request on a client port, including the CORS and host checks.
    pub(crate) async fn handle_client(
        &self,
        request: Request<Incoming>,
        filter: &Filter,
        gateway: Option<Arc<Gateway<F>>>,
    ) -> Reply {
        let mut request = request.map(Some);
        let reply = self.filtered(&mut request, filter, gateway).await;
        if let Some(body) = request.body_mut() {
            drain(body).await;
        }
        reply::dated(reply, &request)
    }

    /// Applies the filter and dispatches the request. A handler that does not read the body leaves
    /// it in the request, to be drained.
    async fn filtered(
        &self,
        request: &mut Request<Option<Incoming>>,
        filter: &Filter,
        gateway: Option<Arc<Gateway<F>>>,
    ) -> Reply {
        if let Some(rejection) = filter.reject(request) {
            return rejection;
        }
        if let Some(gateway) = &gateway
            && let Some(rejection) = gateway.reject_common_name(request).await
        {
            return rejection;
        }
        let origin = request.headers().get(header::ORIGIN).cloned();
        let mut reply = if request.method() == Method::OPTIONS {
            reply::empty()
        } else {
            self.dispatch(request, gateway).await
        };
        if reply.status() != StatusCode::SWITCHING_PROTOCOLS {
            filter.add_cors_headers(origin, reply.headers_mut());
        }
        reply
    }

    /// Routes a request to the gateway or an endpoint, or redirects it to its canonical path.
    async fn dispatch(
        &self,
        request: &mut Request<Option<Incoming>>,
        gateway: Option<Arc<Gateway<F>>>,
    ) -> Reply {
        let original_path = path::raw(request);
        let rewritten = gateway::rewrite_beta_prefix(original_path);
        let path = rewritten.as_deref().unwrap_or(original_path);
        let Some(decoded) = path::decode(path) else {
            return reply::malformed("400 Bad Request");
        };
        let trees: &[&str] = if gateway.is_some() { &["/v3/"] } else { &[] };
        if let Some(redirect) = path::redirect(request, path, trees) {
            return redirect;
        }
        match gateway {
            Some(gateway) if gateway.serves(path) => {
                let original_path = original_path.to_owned();
                let path = decoded.into_owned();
                gateway.serve(request, &path, &original_path).await
            }
            _ => self.route(request).await,
        }
    }

    async fn route<B: Sync>(&self, request: &Request<B>) -> Reply {
        if let Some(reply) = self.health_or_metrics(request).await {
            return reply;
        }
        let path = request.uri().path();
        match Endpoint::of(path) {
            Some(Endpoint::Version) => self.version(request),
            Some(endpoint) => {
                let reply = self.debug(endpoint, request).await;
                reply.unwrap_or_else(reply::not_found)
            }
            None if path.starts_with("/v2/") => {
                // The client sees only a 404, which some clients report as a missing key.
                self.v2_hint.call_once(|| {
                    tracing::warn!(
                        advice = "configure the client for the v3 API (Patroni: replace `etcd:` \
                                  with `etcd3:`); further v2 requests are not logged",
                        "received a request for the v2 API, which is not served"
                    );
                });
                reply::not_found()
            }
            None => reply::not_found(),
        }
    }

    /// Handles a request on a metrics port.
    pub(crate) async fn handle_metrics_port<B: Sync>(&self, request: &Request<B>) -> Reply {
        let reply = match path::redirect(request, path::raw(request), &[]) {
            None => self.health_or_metrics(request).await,
            redirect => redirect,
        };
        reply::dated(reply.unwrap_or_else(reply::not_found), request)
    }

    /// Serves the endpoints that client and metrics ports share.
    async fn health_or_metrics<B: Sync>(&self, request: &Request<B>) -> Option<Reply> {
        Some(match Endpoint::of(request.uri().path())? {
            Endpoint::Metrics => self.metrics(request),
            Endpoint::Health => match reply::unless_get(request) {
                Some(rejection) => rejection,
                None => self.health(request.uri().query()).await,
            },
            Endpoint::Probe(kind, check) => match reply::unless_get(request) {
                Some(rejection) => rejection,
                None => self.run_checks(kind, check, request.uri()).await,
            },
            _ => return None,
        })
    }

    fn version<B>(&self, request: &Request<B>) -> Reply {
        if let Some(rejection) = reply::unless_get(request) {
            return rejection;
        }
        let versions = self.member.versions();
        let or = |text: String, absent: &str| {
            if text.is_empty() {
                absent.to_owned()
            } else {
                text
            }
        };
        let fields = [
            ("etcdserver", versions.server),
            ("etcdcluster", or(versions.cluster, "not_decided")),
            ("storage", or(versions.storage, "unknown")),
        ];
        let mut body = String::from("{");
        for (name, value) in fields {
            json::field(&mut body, name);
            json::string(&mut body, &value);
        }
        body.push('}');
        reply::json(body)
    }

    fn metrics<B>(&self, request: &Request<B>) -> Reply {
        metrics(request, self.metrics.render(&*self.member))
    }
}

/// Builds the `/metrics` response, gzipped if the client accepts that.
pub fn metrics<B>(request: &Request<B>, text: String) -> Reply {
    const PROMETHEUS_CONTENT_TYPE: &str =
        "text/plain; version=0.0.4; charset=utf-8; escaping=underscores";
    let text = text.into_bytes();
    let accepts = request
        .headers()
        .get(header::ACCEPT_ENCODING)
        .and_then(|value| value.to_str().ok());
    let wants_gzip = accepts.is_some_and(|list| {
        list.split(',')
            .any(|entry| entry.split(';').next().unwrap_or_default().trim() == "gzip")
    });
    let compressed = wants_gzip.then(|| gzip(&text)).flatten();
    let encoded = compressed.is_some();
    let mut reply = reply::with_type(
        compressed.unwrap_or(text),
        HeaderValue::from_static(PROMETHEUS_CONTENT_TYPE),
    );
    if encoded {
        reply
            .headers_mut()
            .insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    reply
}

fn gzip(text: &[u8]) -> Option<Vec<u8>> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text).ok()?;
    encoder.finish().ok()
}
