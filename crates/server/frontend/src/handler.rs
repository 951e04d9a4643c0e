//! Request routing for the client and metrics ports: gRPC or the HTTP endpoints.

use std::net::SocketAddr;
use std::sync::Arc;

use http::{Request, Version, header};
use member_api::{Connection, Frontend, presence};
use net::{Handler, Incoming, Prepared};

use crate::grpc::{ResponseBody, ResponseFuture, Services};
use crate::http::{Endpoints, Filter, Gateway, Mount, drain, reply};

/// The handler of a client listener: gRPC over HTTP/2, and the endpoints over HTTP/1. Either may be
/// absent (`--listen-client-http-urls`).
#[derive(Debug)]
pub struct ClientHandler<F> {
    services: Option<Arc<Services<F>>>,
    endpoints: Option<Arc<Endpoints<F>>>,
    /// The JSON gateway, which is served with the endpoints.
    gateway: Option<Arc<Gateway<F>>>,
    /// The console, which is served with the endpoints.
    mount: Option<Arc<dyn Mount>>,
    filter: Arc<Filter>,
    remote: Option<SocketAddr>,
}

impl<F: Frontend> ClientHandler<F> {
    /// Creates a handler for gRPC, the endpoints or both.
    pub fn new(
        services: Option<Arc<Services<F>>>,
        endpoints: Option<Arc<Endpoints<F>>>,
        filter: Filter,
    ) -> Self {
        Self {
            services,
            endpoints,
            gateway: None,
            mount: None,
            filter: Arc::new(filter),
            remote: None,
        }
    }

    /// Serves the JSON gateway in addition to the endpoints.
    pub fn with_gateway(self, gateway: Option<Arc<Gateway<F>>>) -> Self {
        Self { gateway, ..self }
    }

    /// Serves the paths of `mount` in addition to the endpoints.
    pub fn with_mount(self, mount: Option<Arc<dyn Mount>>) -> Self {
        Self { mount, ..self }
    }

    fn handle_http(
        &self,
        endpoints: &Arc<Endpoints<F>>,
        request: Request<Incoming>,
    ) -> ResponseFuture {
        if let Some(mount) = &self.mount
            && mount.serves(request.uri().path())
        {
            return self.handle_mounted(mount, request);
        }
        let endpoints = Arc::clone(endpoints);
        let filter = Arc::clone(&self.filter);
        let gateway = self.gateway.clone();
        Box::pin(async move { endpoints.handle_client(request, &filter, gateway).await })
    }

    fn handle_mounted(&self, mount: &Arc<dyn Mount>, request: Request<Incoming>) -> ResponseFuture {
        let Some(rejection) = self.filter.reject(&request) else {
            return Arc::clone(mount).handle(request);
        };
        Box::pin(async move {
            drain(&mut request.into_body()).await;
            rejection
        })
    }
}

impl<F> Clone for ClientHandler<F> {
    fn clone(&self) -> Self {
        Self {
            services: self.services.clone(),
            endpoints: self.endpoints.clone(),
            gateway: self.gateway.clone(),
            mount: self.mount.clone(),
            filter: Arc::clone(&self.filter),
            remote: self.remote,
        }
    }
}

impl<F: Frontend> Handler for ClientHandler<F> {
    type Body = ResponseBody;

    fn connected(&mut self, remote: SocketAddr) {
        self.remote = Some(remote);
    }

    fn handle(&self, mut request: Request<Incoming>) -> ResponseFuture {
        match (&self.services, &self.endpoints) {
            (Some(services), None) => Arc::clone(services).call(request, self.remote),
            (Some(services), _) if is_grpc(&request) => {
                Arc::clone(services).call(request, self.remote)
            }
            (_, Some(endpoints)) => {
                if let Some(remote) = self.remote {
                    request.extensions_mut().insert(remote);
                }
                let may_have_left = request.body().may_have_left();
                let response = self.handle_http(endpoints, request);
                match may_have_left {
                    Some(flag) => Box::pin(presence::scope(flag, response)),
                    None => response,
                }
            }
            (None, None) => Box::pin(std::future::ready(reply::not_found())),
        }
    }

    fn is_urgent(headers: &Request<()>) -> bool {
        is_urgent(headers)
    }

    fn prepare(
        &self,
        headers: Request<()>,
    ) -> Result<Arc<dyn Prepared<ResponseBody>>, Box<Request<()>>> {
        match &self.services {
            Some(services) if self.endpoints.is_none() || is_grpc(&headers) => {
                Arc::clone(services).prepare(headers, self.remote)
            }
            _ => Err(Box::new(headers)),
        }
    }
}

/// Returns where a request to the gateway or to a [`Mount`] comes from.
pub fn connection<B>(request: &Request<B>) -> Connection {
    Connection {
        address: request.extensions().get().copied(),
        certificate: net::secured(request).and_then(|secured| secured.verified_name.clone()),
    }
}

/// Returns whether a request is a gRPC call. Over TLS the endpoints also use HTTP/2, so the content
/// type decides.
pub fn is_grpc<B>(request: &Request<B>) -> bool {
    const NAME: &[u8] = b"application/grpc";
    if request.version() != Version::HTTP_2 || net::secured(request).is_none() {
        return request.version() == Version::HTTP_2;
    }
    let name = request.headers().get(header::CONTENT_TYPE);
    name.is_some_and(|name| name.as_bytes().windows(NAME.len()).any(|part| part == NAME))
}

/// Returns whether a request is a lease renewal or a health check, in gRPC or plain HTTP.
pub fn is_urgent(headers: &Request<()>) -> bool {
    const ENDINGS: [&str; 6] = [
        "/LeaseKeepAlive",
        "/lease/keepalive",
        "Health/Check",
        "/health",
        "/livez",
        "/readyz",
    ];
    let path = headers.uri().path();
    ENDINGS.iter().any(|ending| path.ends_with(ending))
}

/// The handler of a metrics listener: metrics and health, without CORS or host checks.
#[derive(Debug)]
pub struct MetricsHandler<F>(Arc<Endpoints<F>>);

impl<F: Frontend> MetricsHandler<F> {
    /// Creates a handler for the metrics and health endpoints.
    pub const fn new(endpoints: Arc<Endpoints<F>>) -> Self {
        Self(endpoints)
    }
}

impl<F> Clone for MetricsHandler<F> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<F: Frontend> Handler for MetricsHandler<F> {
    type Body = ResponseBody;

    fn handle(&self, request: Request<Incoming>) -> ResponseFuture {
        let endpoints = Arc::clone(&self.0);
        Box::pin(async move { endpoints.handle_metrics_port(&request).await })
    }
}
