//! The JSON gateway: the client API as JSON over HTTP and WebSockets. `docs/reference/json-api.md`
//! specifies its behaviour.
//!
//! Each request becomes an in-process call to the gRPC services, which apply their usual checks,
//! limits and metrics. This module does not interpret the messages, and the crate `json-gateway`
//! transcodes them.

mod bodies;
mod dialect;
mod errors;
mod frames;
mod messages;
mod metadata;
mod response;
mod socket;

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ::json_gateway::{Route, Schema};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use member_api::method::{Kind, Method as Rpc};
use member_api::{AuditedCall, Caller, Connection, Frontend, Requirement};
use net::Incoming;
use tokio::sync::Semaphore;
use tonic::{Code, Status};

use super::reply::{self, Reply};
use crate::grpc::{Services, Upload};
use bodies::{JsonFrames, RequestBody};
pub use dialect::Dialect;
use errors::ErrorStyle;
use metadata::Metadata;

/// The handler for requests under `/v3/`.
#[derive(Debug)]
pub struct Gateway<F> {
    services: Arc<Services<F>>,
    schema: Arc<Schema>,
    dialect: Dialect,
    /// Limits the number of concurrent calls. Further calls wait.
    call_limit: Option<Arc<Semaphore>>,
}

/// The prefix of all routes.
const PREFIX: &str = "/v3/";
/// The legacy prefix of etcd 3.4. Later releases serve it as an alias of [`PREFIX`].
const BETA_PREFIX: &str = "/v3beta/";
/// The additional legacy prefix of etcd 3.3.
const ALPHA_PREFIX: &str = "/v3alpha/";

impl<F: Frontend> Gateway<F> {
    /// Creates a gateway to `services`.
    ///
    /// `max_calls` is `--max-concurrent-streams`. etcd's gateway uses a single connection to its
    /// own member, so the limit applies to all gateway clients together. It does here too, so that
    /// the flag has the same effect.
    pub fn new(services: Arc<Services<F>>, dialect: Dialect, max_calls: u32) -> Arc<Self> {
        let limited = !matches!(max_calls, 0 | u32::MAX);
        Arc::new(Self {
            services,
            schema: Arc::new(Schema::for_client_api()),
            dialect,
            call_limit: limited.then(|| Arc::new(Semaphore::new(max_calls as usize))),
        })
    }

    /// Returns whether `path` is under `/v3/` or, if the dialect has it, under `/v3alpha/`.
    pub(super) fn serves(&self, path: &str) -> bool {
        path.starts_with(PREFIX)
            || (self.dialect.has_alpha_prefix() && path.starts_with(ALPHA_PREFIX))
    }

    /// Rejects a client whose certificate has a common name while authentication is enabled. The
    /// gateway would ignore the name, which such a client does not expect.
    pub(super) async fn reject_common_name<B: Sync>(&self, request: &Request<B>) -> Option<Reply> {
        const MESSAGE: &str = "CommonName of client sending a request against gateway will be ignored and not used as expected";
        let secured = net::secured(request).filter(|_| self.dialect.rejects_common_names())?;
        let name = secured.common_name.as_deref()?;
        let path = request.uri().path();
        if name.is_empty() || !(path.starts_with(PREFIX) || path.starts_with(BETA_PREFIX)) {
            return None;
        }
        let member = self.services.member();
        let anonymous = Caller::Anonymous;
        let identified = member.authorize(&anonymous, Requirement::User).await;
        if identified.is_ok() {
            return None;
        }
        let route = path.splitn(3, '/').nth(2).and_then(::json_gateway::route);
        if let Some(method) = route.and_then(|route| Rpc::of(route.method))
            && let Some(entry) = self.services.audit(|| AuditedCall {
                method,
                via: "json",
                caller: anonymous,
                connection: crate::connection(request),
            })
        {
            entry.finish(Some(&Status::unauthenticated(MESSAGE)));
        }
        Some(reply::error(StatusCode::BAD_REQUEST, MESSAGE))
    }

    /// Handles a request. `path` is its decoded path, and `original_path` is that path before
    /// `/v3beta/` was rewritten.
    pub(super) async fn serve(
        self: Arc<Self>,
        request: &mut Request<Option<Incoming>>,
        path: &str,
        original_path: &str,
    ) -> Reply {
        let style = self.dialect.error_style(original_path);
        let route = path
            .strip_prefix(PREFIX)
            .or_else(|| path.strip_prefix(ALPHA_PREFIX))
            .and_then(::json_gateway::route);
        if socket::is_upgrade(request.headers()) {
            return socket::accept(self, request, route, style);
        }
        let Some(body) = request.body_mut().take() else {
            return style.not_found();
        };
        let member = self.services.member();
        // A write must not outlive its client while it waits for a leader.
        if !member.reaches_leader() || route.is_some_and(is_blocking) {
            body.set_blocking();
        }
        let method = effective_method(request);
        let headers = request.headers();
        let length = headers.get(header::CONTENT_LENGTH);
        let length = length.and_then(|length| length.to_str().ok()?.parse().ok());
        let remote = crate::connection(request);
        self.respond(
            route,
            &method,
            headers,
            remote,
            RequestBody::Http(body, length),
            style,
        )
        .await
    }

    /// Handles a request for `route`, or responds with 404 if there is none.
    async fn respond(
        self: Arc<Self>,
        route: Option<&'static Route>,
        method: &Method,
        headers: &HeaderMap,
        remote: Connection,
        mut body: RequestBody,
        style: ErrorStyle,
    ) -> Reply {
        let call = match (route, Metadata::from_headers(headers)) {
            (None, _) => Err(style.not_found()),
            _ if method != Method::POST => Err(style.wrong_method()),
            (Some(_), Err(status)) => Err(style.error_response(&status)),
            (Some(route), Ok(metadata)) => Ok((route, metadata)),
        };
        match call {
            Err(rejection) => {
                body.drain().await;
                rejection
            }
            Ok((route, metadata)) => match self.call(route, metadata, body, remote, style).await {
                Ok(reply) => reply,
                Err(status) => style.error_response(&status),
            },
        }
    }

    async fn call(
        self: Arc<Self>,
        route: &'static Route,
        metadata: Metadata,
        body: RequestBody,
        remote: Connection,
        style: ErrorStyle,
    ) -> Result<Reply, Status> {
        let Metadata { headers, timeout } = metadata;
        let deadline = Deadline::new(timeout);
        let broken = || Status::new(Code::Internal, "the route has no method or message type");
        let method = Rpc::of(route.method).ok_or_else(broken)?;
        let message = |name| self.schema.message(name).ok_or_else(broken);
        let request = message(route.request)?;
        let response = message(route.response)?;
        let max = self.services.max_receive_bytes();
        let is_socket = matches!(body, RequestBody::Socket(_));
        let frames = JsonFrames::new(body, Arc::clone(&self.schema), request, max, remote.address);
        let (requests, mut upload): (crate::grpc::LocalMessages, _) = if method.info().kind
            == Kind::BidiStream
        {
            (Box::pin(frames), Upload::default())
        } else {
            let (first, upload) = tokio::select! {
                biased;
                request = deadline.run(frames.single()) => request?,
                // A WebSocket may be open long before it has a request, and must not delay a stop.
                () = self.services.stopping(), if is_socket => return Err(api::Error::Stopped.into()),
            };
            (Box::pin(futures_util::stream::iter([Ok(first)])), upload)
        };
        let permit = match &self.call_limit {
            None => None,
            Some(call_limit) => {
                if call_limit.available_permits() == 0 {
                    // Watches can hold all permits for hours.
                    upload.keep_indefinitely()?;
                }
                let acquire = Arc::clone(call_limit).acquire_owned();
                let permit = deadline.run(async { Ok(acquire.await) }).await?;
                Some(permit.map_err(|_| api::Error::Stopped)?)
            }
        };
        let services = Arc::clone(&self.services);
        let reply = services
            .call_local(
                method,
                headers,
                deadline.remaining()?,
                requests,
                upload,
                remote,
            )
            .await;
        let reply =
            response::JsonResponse::new(reply, Arc::clone(&self.schema), response, style, permit);
        match method.info().kind {
            Kind::Unary => reply.unary().await,
            Kind::ServerStream | Kind::BidiStream => Ok(reply.stream().await),
        }
    }
}

/// Returns whether a route's calls wait for other clients, and so must be canceled when their own
/// client disconnects.
fn is_blocking(route: &Route) -> bool {
    matches!(
        Rpc::of(route.method),
        Some(Rpc::Lock | Rpc::Campaign | Rpc::Observe | Rpc::Watch)
    )
}

/// The client's timeout and the time at which it started.
#[derive(Clone, Copy, Debug)]
struct Deadline {
    since: Instant,
    limit: Option<Duration>,
}

impl Deadline {
    fn new(limit: Option<Duration>) -> Self {
        Self {
            since: Instant::now(),
            limit,
        }
    }

    /// Returns the remaining time, or an error if the deadline has passed.
    fn remaining(self) -> Result<Option<Duration>, Status> {
        let Some(limit) = self.limit else {
            return Ok(None);
        };
        match limit.checked_sub(self.since.elapsed()) {
            Some(left) if !left.is_zero() => Ok(Some(left)),
            _ => Err(api::Error::DeadlineExceeded.into()),
        }
    }

    /// Runs `work` until the deadline.
    async fn run<T>(self, work: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        match self.remaining()? {
            None => work.await,
            Some(left) => tokio::time::timeout(left, work)
                .await
                .unwrap_or_else(|_| Err(api::Error::DeadlineExceeded.into())),
        }
    }
}

/// Returns the request method, honouring `X-HTTP-Method-Override` for clients that can only send
/// POST.
fn effective_method<B>(request: &Request<B>) -> Method {
    const FORM: &[u8] = b"application/x-www-form-urlencoded";
    let is_form = request
        .headers()
        .get(header::CONTENT_TYPE)
        .is_some_and(|value| value.as_bytes() == FORM);
    let other = request.headers().get("x-http-method-override");
    let named = other
        .filter(|_| is_form && request.method() == Method::POST)
        .map(HeaderValue::as_bytes)
        .and_then(|name| Method::from_bytes(&name.to_ascii_uppercase()).ok());
    named.unwrap_or_else(|| request.method().clone())
}

/// Rewrites a `/v3beta/` path to `/v3/`. Returns `None` for other paths.
pub(super) fn rewrite_beta_prefix(path: &str) -> Option<String> {
    path.strip_prefix(BETA_PREFIX)
        .map(|rest| format!("{PREFIX}{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_route_has_a_method() {
        for route in ::json_gateway::ROUTES {
            assert!(Rpc::of(route.method).is_some(), "{}", route.method);
        }
    }
}
