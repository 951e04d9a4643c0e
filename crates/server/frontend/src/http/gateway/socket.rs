//! WebSocket transport. Each client message is JSON input for the route, and each line of the
//! response is sent as one message.

use std::io;
use std::sync::Arc;

use ::json_gateway::Route;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_channel::mpsc;
use futures_util::{SinkExt as _, StreamExt as _};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, header};
use http_body::Body as _;
use http_body_util::BodyExt;
use http2::Content as _;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use member_api::method::{Kind, Method as Rpc};
use member_api::{Connection, Frontend};
use net::Incoming;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tungstenite::handshake::derive_accept_key;
use tungstenite::protocol::frame::coding::{Control, Data, OpCode};

use super::super::reply::{self, Reply};
use super::Gateway;
use super::bodies::RequestBody;
use super::errors::ErrorStyle;
use super::frames::{self, Reader, Received};
use crate::grpc::ResponseBody;

/// The only headers that are forwarded. A browser may attach others without the page's intent.
const FORWARDED_HEADERS: [HeaderName; 2] = [header::ORIGIN, header::REFERER];
/// The cookie that holds a token.
const TOKEN_COOKIE: &str = "token";
/// Size of a socket's read buffer. It fits a typical request, and larger reads bypass it.
const READ_BUFFER_BYTES: usize = 512;

/// Returns whether a request asks for a WebSocket upgrade.
pub(super) fn is_upgrade(headers: &HeaderMap) -> bool {
    has_token(headers, &header::CONNECTION, "upgrade")
        && has_token(headers, &header::UPGRADE, "websocket")
}

/// Responds to the handshake and spawns a task that serves the socket.
pub(super) fn accept<F: Frontend>(
    gateway: Arc<Gateway<F>>,
    request: &mut Request<Option<Incoming>>,
    route: Option<&'static Route>,
    style: ErrorStyle,
) -> Reply {
    let key = match accept_key(request) {
        Ok(key) => key,
        Err(rejection) => return *rejection,
    };
    let headers = forwarded(request.headers());
    let mut reply = Reply::default();
    *reply.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let fields = reply.headers_mut();
    fields.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    fields.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    fields.insert(header::SEC_WEBSOCKET_ACCEPT, key);
    if protocol(request.headers()).starts_with(BEARER) {
        let value = HeaderValue::from_static(BEARER);
        fields.insert(header::SEC_WEBSOCKET_PROTOCOL, value);
    }
    let remote = crate::connection(request);
    let upgrade = hyper::upgrade::on(request);
    tokio::spawn(threads::task(serve(
        gateway, upgrade, headers, remote, route, style,
    )));
    reply
}

/// Validates the handshake and computes `Sec-WebSocket-Accept`.
fn accept_key<B>(request: &Request<B>) -> Result<HeaderValue, Box<Reply>> {
    if request.method() != Method::GET {
        return Err(handshake_error(StatusCode::METHOD_NOT_ALLOWED));
    }
    let headers = request.headers();
    let key = headers.get(header::SEC_WEBSOCKET_KEY);
    let key = key.map_or_default(HeaderValue::as_bytes);
    let is_key = STANDARD.decode(key).is_ok_and(|key| key.len() == 16);
    if !is_key || !has_token(headers, &header::SEC_WEBSOCKET_VERSION, "13") {
        return Err(handshake_error(StatusCode::BAD_REQUEST));
    }
    HeaderValue::try_from(derive_accept_key(key))
        .map_err(|_| handshake_error(StatusCode::BAD_REQUEST))
}

#[expect(
    clippy::unnecessary_box_returns,
    reason = "it is the error of a small result"
)]
fn handshake_error(status: StatusCode) -> Box<Reply> {
    let mut reply = reply::error(status, status.canonical_reason().unwrap_or_default());
    let version = HeaderValue::from_static("13");
    reply
        .headers_mut()
        .insert(header::SEC_WEBSOCKET_VERSION, version);
    Box::new(reply)
}

/// Returns whether a comma-separated header contains `token`, ignoring case.
fn has_token(headers: &HeaderMap, name: &HeaderName, token: &str) -> bool {
    let mut words = headers
        .get_all(name)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|list| list.split(','));
    words.any(|word| word.trim().eq_ignore_ascii_case(token))
}

const BEARER: &str = "Bearer";

fn protocol(headers: &HeaderMap) -> &str {
    let value = headers.get(header::SEC_WEBSOCKET_PROTOCOL);
    value
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}

/// Builds the headers of the call that the socket carries. Browsers cannot set `Authorization`, so
/// the token is taken from the protocol list `Bearer, TOKEN` or from a cookie.
fn forwarded(headers: &HeaderMap) -> HeaderMap {
    let mut forwarded = HeaderMap::new();
    for name in FORWARDED_HEADERS {
        // A clone would keep the connection's whole read buffer alive.
        let copy = |value: &HeaderValue| HeaderValue::from_bytes(value.as_bytes()).ok();
        if let Some(value) = headers.get(&name).and_then(copy) {
            forwarded.insert(name, value);
        }
    }
    let protocols = protocol(headers);
    if !protocols.is_empty() {
        let token = protocols
            .split_once("Bearer,")
            .map(|(_, token)| token.trim_matches(' '));
        let value = token.map_or(String::new(), |token| format!("{BEARER} {token}"));
        if let Ok(value) = HeaderValue::try_from(value) {
            forwarded.insert(header::AUTHORIZATION, value);
        }
    }
    if let Some(token) = cookie(headers)
        && let Ok(value) = HeaderValue::try_from(format!("{BEARER} {token}"))
    {
        forwarded.insert(header::AUTHORIZATION, value);
    }
    forwarded
}

fn cookie(headers: &HeaderMap) -> Option<&str> {
    let mut pairs = headers
        .get_all(header::COOKIE)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|list| list.split(';'))
        .filter_map(|pair| pair.trim().split_once('='));
    let (_, value) = pairs.find(|(name, _)| *name == TOKEN_COOKIE)?;
    Some(value.trim_matches('"'))
}

async fn serve<F: Frontend>(
    gateway: Arc<Gateway<F>>,
    upgrade: OnUpgrade,
    headers: HeaderMap,
    remote: Connection,
    route: Option<&'static Route>,
    style: ErrorStyle,
) {
    let upgraded = match upgrade.await {
        Ok(upgraded) => upgraded,
        Err(error) => return tracing::debug!(%error, "a client left before it had its WebSocket"),
    };
    let (input, mut output) = tokio::io::split(TokioIo::new(upgraded));
    let input = Reader::new(BufReader::with_capacity(READ_BUFFER_BYTES, input));
    // Each holds one item. Tokio's channels would cost an idle socket 2 KiB each.
    let (requests, body) = mpsc::channel(0);
    let (controls, replies) = mpsc::channel(0);
    let body = RequestBody::Socket(body);
    // Boxed, so that its memory is freed once the response has started.
    let reply = Box::pin(gateway.respond(route, &Method::POST, &headers, remote, body, style));
    let method = route.and_then(|route| Rpc::of(route.method));
    let is_unary = method.is_some_and(|method| method.info().kind == Kind::Unary);
    let result = tokio::select! {
        Err(error) = read(input, requests, controls) => Err(error),
        result = write(&mut output, reply, is_unary, replies) => result,
    };
    let result = match result {
        // Over TLS, a client takes a close without this for a truncation.
        Ok(()) => output.shutdown().await,
        failure => failure,
    };
    if let Err(error) = result {
        // Clients may disconnect at any time, so this is not a warning.
        tracing::debug!(%error, "a WebSocket ended");
    }
}

/// Forwards the client's messages to `requests`, and the replies to its control frames to
/// `replies`, until it closes the socket.
async fn read(
    mut input: Reader<impl AsyncRead + Unpin>,
    mut requests: mpsc::Sender<Bytes>,
    mut replies: mpsc::Sender<(Control, Bytes)>,
) -> io::Result<()> {
    loop {
        // The call may finish before all input is consumed, so a closed channel is not an error.
        match input.next().await? {
            Received::Chunk(chunk) => drop(requests.feed(chunk).await),
            // The newline terminates a trailing number.
            Received::EndOfMessage => drop(requests.feed(Bytes::from_static(b"\n")).await),
            Received::Control(Control::Ping, data) => {
                drop(replies.feed((Control::Pong, data)).await);
            }
            Received::Control(Control::Close, data) => {
                drop(replies.feed((Control::Close, data)).await);
                return Ok(());
            }
            Received::Control(..) => {}
        }
    }
}

/// Sends each line of a stream as one frame, then closes the socket. The response to a unary call is
/// one message, which is fragmented if it is produced in pieces.
async fn write(
    output: &mut (impl AsyncWrite + Unpin),
    reply: impl Future<Output = Reply>,
    is_unary: bool,
    mut replies: mpsc::Receiver<(Control, Bytes)>,
) -> io::Result<()> {
    let Some(reply) = replying(output, &mut replies, reply).await? else {
        return Ok(());
    };
    let mut body = reply.into_body();
    let mut kind = Data::Text;
    loop {
        let Some(next) = replying(output, &mut replies, next_data(&mut body)).await? else {
            return Ok(());
        };
        let Some(data) = next? else { break };
        if body.rest_of_message() > 0 {
            // Boxed, to keep idle sockets small.
            Box::pin(write_long_line(output, data, &mut body)).await?;
            continue;
        }
        let is_final = !is_unary || body.is_end_stream();
        let text = data.strip_suffix(b"\n").unwrap_or(&data);
        frames::write(output, OpCode::Data(kind), is_final, text).await?;
        kind = if is_final { Data::Text } else { Data::Continue };
    }
    if kind == Data::Continue {
        frames::write(output, OpCode::Data(kind), true, &[]).await?;
    }
    frames::write(output, OpCode::Control(Control::Close), true, &[]).await
}

/// Sends a line that begins with `first` and continues in `body` as one frame, without its newline.
/// Replies to control frames wait meanwhile, because they cannot interrupt a frame.
async fn write_long_line(
    output: &mut (impl AsyncWrite + Unpin),
    first: Bytes,
    body: &mut ResponseBody,
) -> io::Result<()> {
    let length = first.len() + body.rest_of_message() - 1;
    frames::begin(output, OpCode::Data(Data::Text), true, &first, length).await?;
    drop(first);
    while body.rest_of_message() > 0 {
        let data = next_data(body).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        let text = data.strip_suffix(b"\n").unwrap_or(&data);
        output.write_all(text).await?;
    }
    output.flush().await
}

async fn next_data(body: &mut ResponseBody) -> io::Result<Option<Bytes>> {
    let frame = body.frame().await.transpose().map_err(io::Error::other)?;
    Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
}

/// Sends the replies to control frames until `work` completes. Returns `None` after the reply to a
/// Close frame.
async fn replying<T>(
    output: &mut (impl AsyncWrite + Unpin),
    replies: &mut mpsc::Receiver<(Control, Bytes)>,
    work: impl Future<Output = T>,
) -> io::Result<Option<T>> {
    let mut work = std::pin::pin!(work);
    loop {
        let (kind, data) = tokio::select! {
            biased;
            Some(reply) = replies.next() => reply,
            result = &mut work => return Ok(Some(result)),
        };
        frames::write(output, OpCode::Control(kind), true, &data).await?;
        if kind == Control::Close {
            return Ok(None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(fields: &[(HeaderName, &'static str)]) -> HeaderMap {
        let pair = |(name, value): &(HeaderName, &'static str)| {
            (name.clone(), HeaderValue::from_static(value))
        };
        fields.iter().map(pair).collect()
    }

    #[test]
    fn upgrades_are_recognised_in_lists() {
        let upgrade = headers(&[
            (header::CONNECTION, "keep-alive, Upgrade"),
            (header::UPGRADE, "WebSocket"),
        ]);
        assert!(is_upgrade(&upgrade));
        assert!(!is_upgrade(&headers(&[(header::UPGRADE, "websocket")])));
        assert!(!is_upgrade(&headers(&[
            (header::CONNECTION, "upgrade"),
            (header::UPGRADE, "h2c")
        ])));
    }

    #[test]
    fn tokens_come_as_protocol_or_cookie() {
        let token = |fields: &[(HeaderName, &'static str)]| {
            let forwarded = forwarded(&headers(fields));
            let value = forwarded.get(header::AUTHORIZATION);
            value.map(|value| value.to_str().unwrap().to_owned())
        };
        let protocol = header::SEC_WEBSOCKET_PROTOCOL;
        assert_eq!(token(&[]), None);
        assert_eq!(
            token(&[(protocol.clone(), "Bearer, abc ")]).unwrap(),
            "Bearer abc"
        );
        assert_eq!(token(&[(protocol.clone(), "chat")]).unwrap(), "");
        assert_eq!(
            token(&[(header::COOKIE, "a=b; token=xyz")]).unwrap(),
            "Bearer xyz"
        );
        let both = [(protocol, "Bearer, abc"), (header::COOKIE, "token=\"xyz\"")];
        assert_eq!(token(&both).unwrap(), "Bearer xyz");
        // `Authorization` is not forwarded, because the page cannot have set it.
        assert_eq!(token(&[(header::AUTHORIZATION, "Bearer abc")]), None);
    }
}
