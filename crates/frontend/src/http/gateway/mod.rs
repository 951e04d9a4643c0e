//! The JSON gateway: the client API as JSON over HTTP and WebSockets. `docs/reference/json-api.md` says how it looks from outside.
//!
//! A request becomes a call of the gRPC services in this process, and is checked, limited and counted there like any
//! other; nothing here decides anything about its contents. Crate `gateway` translates the bytes.

mod answer;
mod bodies;
mod errors;
mod metadata;
mod socket;

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ::gateway::{Route, Schema};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use net::Incoming;
use service::method::{Kind, Method as Rpc};
use service::{Caller, Frontend, Need};
use tokio::sync::Semaphore;
use tonic::{Code, Status};

use super::reply::{self, Reply};
use crate::grpc::Services;
use bodies::{JsonFrames, RequestBody};
use errors::Style;
use metadata::Metadata;

/// Answers requests below `/v3/`.
#[derive(Debug)]
pub struct Gateway<F> {
    services: Arc<Services<F>>,
    schema: Arc<Schema>,
    /// Whether the prefixes of etcd 3.3 and 3.4 are served as those did.
    legacy: bool,
    /// Calls that may be under way; more wait.
    places: Option<Arc<Semaphore>>,
}

/// The prefix all routes have.
const PREFIX: &str = "/v3/";
/// What 3.4 called it. Served by 3.5 and later as if it were the one above.
const BETA: &str = "/v3beta/";
/// What 3.3 called it beside that.
const ALPHA: &str = "/v3alpha/";

impl<F: Frontend> Gateway<F> {
    /// A gateway to these services. With `legacy`, `/v3alpha/` is served, too, and errors below it and below `/v3beta/`
    /// look as they did before etcd 3.6.
    ///
    /// `max_calls` is `--max-concurrent-streams`. The gateway of etcd is a client of its own member with one connection, so
    /// that the limit holds for all who use it together; here, too, so that an operator who sets it gets it.
    pub fn new(services: Arc<Services<F>>, legacy: bool, max_calls: u32) -> Arc<Self> {
        let limited = max_calls != u32::MAX;
        Arc::new(Self {
            services,
            schema: Arc::new(Schema::of_client_api()),
            legacy,
            places: limited.then(|| Arc::new(Semaphore::new(max_calls as usize))),
        })
    }

    /// Whether a path is served by its older name only because the gateway was asked to.
    pub(super) fn serves(&self, path: &str) -> bool {
        path.starts_with(PREFIX) || (self.legacy && path.starts_with(ALPHA))
    }

    /// The refusal of a client that has a user's name in its certificate, while authentication is on: the name would not
    /// count, which is not what such a client expects.
    pub(super) async fn refuse_named<B: Sync>(&self, request: &Request<B>) -> Option<Reply> {
        const TEXT: &str = "CommonName of client sending a request against gateway will be ignored and not used as expected";
        let name = net::secured(request)?.common_name.as_deref()?;
        let path = request.uri().path();
        if name.is_empty() || !(path.starts_with(PREFIX) || path.starts_with(BETA)) {
            return None;
        }
        let (member, nobody) = (self.services.member(), Caller::Nobody);
        member.permit(&nobody, Need::User).await.err()?;
        Some(reply::error(StatusCode::BAD_REQUEST, TEXT))
    }

    /// Answers a request whose path, decoded, is `path`; `asked` is the path as it was before `/v3beta/` was replaced.
    pub(super) async fn serve(
        self: Arc<Self>,
        request: &mut Request<Option<Incoming>>,
        path: &str,
        asked: &str,
    ) -> Reply {
        let style = if self.legacy && (asked.starts_with(BETA) || asked.starts_with(ALPHA)) {
            Style::Legacy
        } else {
            Style::Current
        };
        let route = path
            .strip_prefix(PREFIX)
            .or_else(|| path.strip_prefix(ALPHA))
            .and_then(::gateway::route);
        if socket::is_upgrade(request.headers()) {
            return socket::accept(self, request, route, style);
        }
        let Some(body) = request.body_mut().take() else {
            return style.not_found();
        };
        if route.is_some_and(is_blocking) {
            body.set_blocking();
        }
        let (method, headers) = (effective_method(request), request.headers());
        self.answer(route, &method, headers, RequestBody::Http(body), style)
            .await
    }

    /// Answers what is asked of a route, if there is one.
    async fn answer(
        self: Arc<Self>,
        route: Option<&'static Route>,
        method: &Method,
        headers: &HeaderMap,
        mut body: RequestBody,
        style: Style,
    ) -> Reply {
        let call = match (route, Metadata::of(headers)) {
            (None, _) => Err(style.not_found()),
            _ if method != Method::POST => Err(style.wrong_method()),
            (Some(_), Err(status)) => Err(style.refusal(&status)),
            (Some(route), Ok(metadata)) => Ok((route, metadata)),
        };
        match call {
            Err(refusal) => {
                body.drain().await;
                refusal
            }
            Ok((route, metadata)) => match self.call(route, metadata, body, style).await {
                Ok(reply) => reply,
                Err(status) => style.refusal(&status),
            },
        }
    }

    async fn call(
        self: Arc<Self>,
        route: &'static Route,
        metadata: Metadata,
        body: RequestBody,
        style: Style,
    ) -> Result<Reply, Status> {
        let Metadata { headers, timeout } = metadata;
        let time = Time::new(timeout);
        let broken = || Status::new(Code::Internal, "a route without method or messages");
        let method = Rpc::of(route.method).ok_or_else(broken)?;
        let message = |name| self.schema.message(name).ok_or_else(broken);
        let (request, response) = (message(route.request)?, message(route.response)?);
        let max = self.services.max_receive_bytes();
        let frames = JsonFrames::new(body, Arc::clone(&self.schema), request, max);
        let requests = if method.info().kind == Kind::BidiStream {
            Box::pin(frames) as crate::grpc::Local
        } else {
            let first = time.limit(frames.only()).await?;
            Box::pin(futures_util::stream::iter([Ok(first)]))
        };
        let place = match &self.places {
            None => None,
            Some(places) => {
                let free = Arc::clone(places).acquire_owned();
                let place = time.limit(async { Ok(free.await) }).await?;
                Some(place.map_err(|_| api::Error::Stopped)?)
            }
        };
        let services = Arc::clone(&self.services);
        let answer = services
            .call_local(method, headers, time.left()?, requests)
            .await;
        let answer = answer::Answer::new(answer, Arc::clone(&self.schema), response, style, place);
        match method.info().kind {
            Kind::Unary => answer.unary().await,
            Kind::ServerStream | Kind::BidiStream => Ok(answer.stream().await),
        }
    }
}

/// Whether calls of a route wait for other clients, and so must end when their own client goes away.
fn is_blocking(route: &Route) -> bool {
    matches!(
        Rpc::of(route.method),
        Some(Rpc::Lock | Rpc::Campaign | Rpc::Observe | Rpc::Watch)
    )
}

/// How long a client waits.
#[derive(Clone, Copy, Debug)]
struct Time {
    since: Instant,
    limit: Option<Duration>,
}

impl Time {
    fn new(limit: Option<Duration>) -> Self {
        Self {
            since: Instant::now(),
            limit,
        }
    }

    /// What is left of it; an error when that is nothing.
    fn left(self) -> Result<Option<Duration>, Status> {
        let Some(limit) = self.limit else {
            return Ok(None);
        };
        match limit.checked_sub(self.since.elapsed()) {
            Some(left) if !left.is_zero() => Ok(Some(left)),
            _ => Err(api::Error::DeadlineExceeded.into()),
        }
    }

    /// Gives up on `work` when the time is over.
    async fn limit<T>(self, work: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        match self.left()? {
            None => work.await,
            Some(left) => tokio::time::timeout(left, work)
                .await
                .unwrap_or_else(|_| Err(api::Error::DeadlineExceeded.into())),
        }
    }
}

/// What a client means that can only send POST.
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

/// The path with the name `/v3beta/` replaced by today's.
pub(super) fn current(path: &str) -> Option<String> {
    path.strip_prefix(BETA)
        .map(|rest| format!("{PREFIX}{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_route_has_a_method() {
        for route in ::gateway::ROUTES {
            assert!(Rpc::of(route.method).is_some(), "{}", route.method);
        }
    }
}
