//! Requests to the console of a member: failover between the endpoints, and logging in.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cli::Failure;
use client::connector::ClientTls;
use client::{Config, ConfigError, Endpoint};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::Rejection;
use super::guard::Route;
use crate::connect;

/// How long to wait for a response if no other endpoint could give it. A member gives up after 15 s.
const LAST_TIMEOUT: Duration = Duration::from_secs(17);
/// Maximum size of a response that the proxy reads itself.
const MAX_JSON_BYTES: usize = 64 << 10;

const SESSION: Route = Route {
    name: "session",
    is_edit: false,
};
const LOGIN: Route = Route {
    name: "login",
    is_edit: false,
};

const NO_CONSOLE: &str = "serves no console; that needs a Stele member with --enable-console";
const ONLY_GRPC: &str =
    "serves only gRPC; pass the member's --listen-client-http-urls in --endpoints";

/// The cluster's endpoints, and the credentials for them.
pub(super) struct Upstream {
    config: Config,
    members: Vec<(Endpoint, Option<ClientTls>)>,
    /// How long to wait for a response before the next endpoint is tried.
    failover_timeout: Duration,
    /// The index of the endpoint to try first. Graphs and live changes belong to one member, so it
    /// changes only after a failure, or to reach a member that allows edits.
    preferred: AtomicUsize,
    /// Whether to look for a member that allows edits.
    wants_edits: bool,
    /// The cluster's token: `None` before the first login, and empty if none is needed. It is locked
    /// during a login, so that only one runs at a time.
    token: Mutex<Option<String>>,
}

/// A request that can be sent to any endpoint.
struct Outgoing<'a> {
    method: Method,
    path: &'a str,
    token: &'a str,
    body: Bytes,
    /// Whether it must not be sent again once a member may have received it.
    is_edit: bool,
}

/// The endpoints that may get a request.
#[derive(Clone, Copy)]
enum Recipient {
    /// The preferred endpoint, and after a failure the next ones.
    Any,
    /// The endpoint with this index.
    Only(usize),
}

/// Why an endpoint has not served a request.
enum Miss {
    /// The request has had no effect.
    Unserved(String),
    /// The request may have had its effect.
    Unanswered(String),
}

impl Upstream {
    pub fn new(
        config: Config,
        failover_timeout: Duration,
        wants_edits: bool,
    ) -> Result<Self, Failure> {
        let endpoints: Vec<_> = config
            .endpoints
            .iter()
            .map(|e| Endpoint::parse(e))
            .collect();
        let Some(first) = endpoints.first() else {
            return Err(connect::failure(ConfigError::NoEndpoints.into()));
        };
        let default = first.wants_tls().unwrap_or(config.tls.is_some());
        let member = |endpoint: Endpoint| {
            let files = config.tls.clone().unwrap_or_default();
            let wants_tls = endpoint.wants_tls().unwrap_or(default);
            let tls = wants_tls.then(|| files.connector()).transpose();
            Ok((endpoint, tls.map_err(connect::failure)?))
        };
        let members = endpoints.into_iter().map(member);
        let has_login = !config.user.is_empty() && !config.password.is_empty();
        Ok(Self {
            members: members.collect::<Result<_, Failure>>()?,
            failover_timeout,
            preferred: AtomicUsize::new(0),
            wants_edits,
            token: Mutex::new((!has_login).then(|| config.token.clone())),
            config,
        })
    }

    /// Fetches a file of the page.
    pub async fn file(&self, path: &str) -> Result<Response<Incoming>, Rejection> {
        let request = Outgoing {
            method: Method::GET,
            path,
            token: "",
            body: Bytes::new(),
            is_edit: false,
        };
        self.send(&request).await
    }

    /// Returns a member's description of the user, as a JSON object. Fails unless it accepts them.
    pub async fn session(&self) -> Result<Value, Rejection> {
        let (session, _) = self.choose_member().await?;
        Ok(session)
    }

    /// Returns the session of the preferred member. If edits are wanted and it denies them, one that
    /// allows them takes its place. If none does, also returns why endpoints could not be asked.
    async fn choose_member(&self) -> Result<(Value, Vec<String>), Rejection> {
        let current = self.session_of(Recipient::Any).await?;
        let mut errors = Vec::new();
        if !self.wants_edits || current["allows_edits"] == true {
            return Ok((current, errors));
        }
        let ask = |index| async move { (index, self.session_of(Recipient::Only(index)).await) };
        let mut responses: FuturesUnordered<_> = (0..self.members.len()).map(ask).collect();
        while let Some((index, response)) = responses.next().await {
            match response {
                Ok(session) if session["allows_edits"] == true => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok((session, Vec::new()));
                }
                Ok(_) => {}
                Err(error) => {
                    let name = self.members[index].0.server_name();
                    errors.push(format!("endpoint {name} {}", error.message));
                }
            }
        }
        Ok((current, errors))
    }

    async fn session_of(&self, to: Recipient) -> Result<Value, Rejection> {
        let mut rejected = None;
        for _ in 0..2 {
            let token = self.token(rejected).await?;
            let session = read(self.post(to, SESSION, &token, Bytes::new()).await?).await?;
            if session["is_signed_in"] == true {
                return Ok(session);
            }
            rejected = Some(token);
        }
        Err(not_signed_in())
    }

    /// Calls a route. If the token has expired, logs in and calls it again.
    pub async fn call(&self, route: Route, body: Bytes) -> Result<Response<Incoming>, Rejection> {
        if route.is_edit {
            // A failover may have led to a read-only member.
            let (_, errors) = self.choose_member().await?;
            if !errors.is_empty() {
                let errors = errors.join(";\n");
                let message = format!("no endpoint that responds allows the edit;\n{errors}");
                return Err(Rejection::new(StatusCode::FORBIDDEN, message));
            }
        }
        let mut rejected = None;
        for _ in 0..2 {
            let token = self.token(rejected).await?;
            let response = self
                .post(Recipient::Any, route, &token, body.clone())
                .await?;
            if response.status() != StatusCode::UNAUTHORIZED {
                return Ok(response);
            }
            rejected = Some(token);
        }
        Err(not_signed_in())
    }

    /// Returns the token, after a login if there is none yet or it is the `rejected` one.
    async fn token(&self, rejected: Option<String>) -> Result<String, Rejection> {
        let mut token = self.token.lock().await;
        let Config { user, password, .. } = &self.config;
        if !user.is_empty() && !password.is_empty() && (token.is_none() || *token == rejected) {
            let login = json!({ "name": user, "password": password }).to_string();
            *token = Some(
                match read(self.post(Recipient::Any, LOGIN, "", login.into()).await?).await {
                    Ok(response) => response["token"].as_str().unwrap_or_default().to_owned(),
                    Err(error) if error.message == api::Error::AuthNotEnabled.text() => {
                        String::new()
                    }
                    Err(error) => return Err(error),
                },
            );
        }
        Ok(token.clone().unwrap_or_default())
    }

    async fn post(
        &self,
        to: Recipient,
        route: Route,
        token: &str,
        body: Bytes,
    ) -> Result<Response<Incoming>, Rejection> {
        let request = Outgoing {
            method: Method::POST,
            path: &format!("/console/api/{}", route.name),
            token,
            body,
            is_edit: route.is_edit,
        };
        let Recipient::Only(index) = to else {
            return self.send(&request).await;
        };
        let response = self.ask(index, &request, self.failover_timeout).await;
        response.map_err(|(Miss::Unserved(error) | Miss::Unanswered(error))| {
            Rejection::new(StatusCode::BAD_GATEWAY, error)
        })
    }

    /// Tries one endpoint after the other, until a console responds.
    async fn send(&self, request: &Outgoing<'_>) -> Result<Response<Incoming>, Rejection> {
        let first = self.preferred.load(Ordering::Relaxed);
        let count = self.members.len();
        let mut errors = Vec::new();
        for index in (first..count).chain(0..first) {
            let is_last = request.is_edit || errors.len() + 1 == count;
            let limit = if is_last {
                LAST_TIMEOUT.max(self.failover_timeout)
            } else {
                self.failover_timeout
            };
            let (error, may_have_run) = match self.ask(index, request, limit).await {
                Ok(response) => return Ok(response),
                Err(Miss::Unserved(error)) => (error, false),
                Err(Miss::Unanswered(error)) => (error, true),
            };
            // The browser may cancel this request, so the next one must not start here again.
            let next = (index + 1) % count;
            let order = Ordering::Relaxed;
            let _ = self.preferred.compare_exchange(index, next, order, order);
            errors.push(format!(
                "endpoint {} {error}",
                self.members[index].0.server_name()
            ));
            if may_have_run && request.is_edit {
                errors.push("the key may or may not have been changed".to_owned());
                break;
            }
        }
        Err(Rejection::new(StatusCode::BAD_GATEWAY, errors.join(";\n")))
    }

    async fn ask(
        &self,
        index: usize,
        request: &Outgoing<'_>,
        limit: Duration,
    ) -> Result<Response<Incoming>, Miss> {
        let (endpoint, tls) = &self.members[index];
        // Without TLS, a member accepts only names that it knows, to protect browsers. The endpoint
        // may be another name for it, or a socket.
        for host in [&endpoint.server_name(), "localhost"] {
            let Some(outgoing) = build(request, host) else {
                continue;
            };
            let sender = timeout(self.connect_timeout(), dial(endpoint, tls.as_ref())).await;
            let mut sender = sender
                .unwrap_or_else(|_| Err("the connection timed out".to_owned()))
                .map_err(|error| Miss::Unserved(format!("is unreachable: {error}")))?;
            let response = timeout(limit, sender.send_request(outgoing)).await;
            let response = response
                .map_err(|_| Miss::Unanswered("did not respond in time".to_owned()))?
                .map_err(|error| {
                    let cause = cause(&error);
                    Miss::Unanswered(format!("gave no response ({cause}); check the TLS flags"))
                })?;
            // Every response of a console has this header.
            let is_console = response
                .headers()
                .contains_key(header::CONTENT_SECURITY_POLICY);
            match response.status() {
                StatusCode::MISDIRECTED_REQUEST => {}
                _ if is_console => return Ok(response),
                StatusCode::NOT_FOUND => return Err(Miss::Unserved(NO_CONSOLE.to_owned())),
                StatusCode::UNSUPPORTED_MEDIA_TYPE => {
                    return Err(Miss::Unserved(ONLY_GRPC.to_owned()));
                }
                status => return Err(Miss::Unanswered(format!("responded with status {status}"))),
            }
        }
        let error = "cannot be addressed: check --host-whitelist and --auth-jwt-token";
        Err(Miss::Unserved(error.to_owned()))
    }

    fn connect_timeout(&self) -> Duration {
        match self.config.dial_timeout {
            Duration::ZERO => LAST_TIMEOUT,
            limit => limit,
        }
    }
}

/// Builds a request from scratch, so that no header of the browser reaches a member. Returns `None`
/// if the host or the token is not valid in a header.
fn build(request: &Outgoing<'_>, host: &str) -> Option<Request<Full<Bytes>>> {
    let mut builder = Request::builder()
        .method(&request.method)
        .uri(request.path)
        .header(
            header::HOST,
            host.parse::<http::uri::Authority>().ok()?.as_str(),
        )
        .header(header::CONNECTION, "close")
        .header(header::CONTENT_TYPE, "application/json");
    if !request.token.is_empty() {
        builder = builder.header(header::AUTHORIZATION, request.token);
    }
    builder.body(request.body.clone().into()).ok()
}

async fn dial(
    endpoint: &Endpoint,
    tls: Option<&ClientTls>,
) -> Result<SendRequest<Full<Bytes>>, String> {
    // As in `check`, `HTTPS_PROXY` applies to an HTTP request only with TLS.
    match tls {
        Some(_) => handshake(endpoint.connect_by_proxy(tls).await?).await,
        None => handshake(endpoint.connect(None).await?).await,
    }
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> Result<SendRequest<Full<Bytes>>, String> {
    let handshake = http1::handshake(TokioIo::new(stream)).await;
    let (sender, connection) = handshake.map_err(|error| cause(&error))?;
    // The task ends when the response has been read or dropped, and the response gets its errors.
    tokio::spawn(connection);
    Ok(sender)
}

/// Returns the innermost cause of an error, such as a TLS alert.
fn cause(error: &(dyn std::error::Error + 'static)) -> String {
    error.source().map_or_else(|| error.to_string(), cause)
}

/// Reads a response that is meant for the proxy. A status other than 200 is an error.
async fn read(response: Response<Incoming>) -> Result<Value, Rejection> {
    let (head, body) = response.into_parts();
    let body = timeout(LAST_TIMEOUT, Limited::new(body, MAX_JSON_BYTES).collect()).await;
    let body = body
        .ok()
        .and_then(Result::ok)
        .unwrap_or_default()
        .to_bytes();
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    if head.status == StatusCode::OK && body.is_object() {
        return Ok(body);
    }
    let message = body["error"].as_str();
    let message = message.unwrap_or("the member's response is invalid");
    Err(Rejection::new(StatusCode::BAD_GATEWAY, message))
}

/// The status is not 401, which tells the page that its own token is wrong.
fn not_signed_in() -> Rejection {
    let message = "the cluster requires authentication: give etcdctl a valid --user or --cert";
    Rejection::new(StatusCode::BAD_GATEWAY, message)
}
