//! `etcdctl console`: a local proxy that opens a member's web console with etcdctl's credentials.
//!
//! `guard` decides which requests may pass, and `upstream` sends them to the cluster.

mod guard;
mod upstream;

use std::convert::Infallible;
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cli::{Command, Failure, Flag, exit};
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Either, Full, Limited};
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use self::guard::{Guard, Target};
use self::upstream::Upstream;
use crate::signals::StopSignal;
use crate::{Ctl, long_running};

const PORT: Flag<u32> = Flag::uint32("port", 0, "port on 127.0.0.1; 0 chooses a free one");
const EDIT: Flag<bool> = Flag::switch(
    "edit",
    "allow changes of keys; one endpoint also needs --enable-console-edit",
);

/// Maximum number of connections from browsers. Further ones wait to be accepted.
const MAX_CONNECTIONS: usize = 64;
/// Maximum size of a request's body, as on the member.
const MAX_BODY_BYTES: usize = 3 << 20;
/// How long a browser may take to send a request's headers, and its body.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// The pause after a failed `accept`, which is usually out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The headers that the proxy passes on from a member's response.
const FORWARDED_HEADERS: [header::HeaderName; 2] =
    [header::CONTENT_TYPE, header::CONTENT_SECURITY_POLICY];
/// The headers of every response.
const RESPONSE_HEADERS: [(&str, &str); 6] = [
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// A response of the proxy itself, or one that streams from a member.
type Reply = Response<Either<Full<Bytes>, Incoming>>;

/// Why a request failed.
#[derive(Debug)]
struct Rejection {
    status: StatusCode,
    message: String,
}

impl Rejection {
    fn new(status: StatusCode, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { status, message }
    }
}

pub(super) fn command() -> Command {
    Command::new(
        "console [options]",
        "Opens the web console of a member on a local port, with etcdctl's credentials",
    )
    .long(
        "Serves the web console of a member on 127.0.0.1, and prints its URL. Requests use the \
         endpoints, TLS files and user of etcdctl, so the browser needs no certificate and no \
         password. The URL contains a token: whoever has it acts as that user until the command \
         ends. At least one endpoint must run with --enable-console.",
    )
    .flag(&PORT)
    .flag(&EDIT)
    .exactly(0)
    .run(long_running(console))
}

async fn console(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let port = u16::try_from(ctl.flag(&PORT))
        .map_err(|_| Failure::arguments("--port must be at most 65535"))?;
    let config = ctl.config().await?;
    let allows_edits = ctl.flag(&EDIT);
    let upstream = Upstream::new(config, ctl.timeout(), allows_edits)?;
    let session = upstream.session().await;
    let session = session.map_err(|error| Failure::new(exit::BAD_CONNECTION, error.message))?;
    if allows_edits && session["allows_edits"] != true {
        writeln!(
            ctl.call.err,
            "The console is read-only for now: editing needs a voter with --enable-console-edit, and a user who may write."
        )?;
    }
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
    let listener = listener.map_err(|error| {
        let error = go_compat::os_error(&error);
        Failure::error(format!("cannot listen on 127.0.0.1:{port}: {error}"))
    })?;
    let guard = Guard::new(allows_edits);
    let mut stop = StopSignal::new()?;
    // A browser sends a fragment neither to the server nor in a Referer header.
    let address = listener.local_addr()?;
    let token = guard.token();
    ctl.print_line(format_args!("http://{address}/console/#token={token}"))?;
    ctl.call.out.flush()?;
    writeln!(
        ctl.call.err,
        "Open this URL in a browser. Press Ctrl-C to stop."
    )?;
    tokio::select! {
        never = accept(listener, Arc::new(Proxy { guard, upstream })) => match never {},
        _ = stop.received() => Ok(()),
    }
}

async fn accept(listener: TcpListener, proxy: Arc<Proxy>) -> Infallible {
    let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let permit = Arc::clone(&connections).acquire_owned().await;
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        let proxy = Arc::clone(&proxy);
        tokio::spawn(async move {
            proxy.serve(stream).await;
            drop(permit);
        });
    }
}

struct Proxy {
    guard: Guard,
    upstream: Upstream,
}

impl Proxy {
    async fn serve(&self, stream: TcpStream) {
        let service = hyper::service::service_fn(|request| async {
            let mut reply = self.respond(request).await.unwrap_or_else(|rejection| {
                json_reply(rejection.status, &json!({ "error": rejection.message }))
            });
            for (name, value) in RESPONSE_HEADERS {
                let value = HeaderValue::from_static(value);
                reply.headers_mut().insert(name, value);
            }
            Ok::<_, Infallible>(reply)
        });
        // Neither failure concerns more than this connection.
        let _ = stream.set_nodelay(true);
        let _ = hyper::server::conn::http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(RECEIVE_TIMEOUT)
            .serve_connection(TokioIo::new(stream), service)
            .await;
    }

    async fn respond(&self, request: Request<Incoming>) -> Result<Reply, Rejection> {
        let response = match self.guard.admit(&request)? {
            Target::Root => return Ok(redirect()),
            Target::File(path) => self.upstream.file(&path).await?,
            Target::Session => {
                receive(request).await?;
                let mut session = self.upstream.session().await?;
                let allows_edits = self.guard.allows_edits() && session["allows_edits"] == true;
                session["allows_edits"] = allows_edits.into();
                session["is_proxied"] = true.into();
                return Ok(json_reply(StatusCode::OK, &session));
            }
            Target::Route(route) => self.upstream.call(route, receive(request).await?).await?,
        };
        let (head, body) = response.into_parts();
        let mut reply = Response::new(Either::Right(body));
        *reply.status_mut() = head.status;
        for name in FORWARDED_HEADERS {
            if let Some(value) = head.headers.get(&name) {
                reply.headers_mut().insert(name, value.clone());
            }
        }
        Ok(reply)
    }
}

/// Reads a request's body, which may have to be sent more than once.
async fn receive(request: Request<Incoming>) -> Result<Bytes, Rejection> {
    let body = Limited::new(request.into_body(), MAX_BODY_BYTES).collect();
    let Ok(Ok(body)) = tokio::time::timeout(RECEIVE_TIMEOUT, body).await else {
        let message = format!("the request is incomplete or larger than {MAX_BODY_BYTES} bytes");
        return Err(Rejection::new(StatusCode::PAYLOAD_TOO_LARGE, message));
    };
    Ok(body.to_bytes())
}

fn json_reply(status: StatusCode, body: &Value) -> Reply {
    let mut reply = Response::new(Either::Left(body.to_string().into()));
    *reply.status_mut() = status;
    let kind = HeaderValue::from_static("application/json");
    reply.headers_mut().insert(header::CONTENT_TYPE, kind);
    reply
}

fn redirect() -> Reply {
    let mut reply = Response::new(Either::Left(Full::default()));
    *reply.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    let location = HeaderValue::from_static("/console/");
    reply.headers_mut().insert(header::LOCATION, location);
    reply
}
