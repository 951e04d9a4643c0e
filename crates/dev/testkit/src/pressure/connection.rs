//! gRPC connection that can stall, and that discards responses instead of decoding them.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use primitives::Mutex;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;
use tokio::time::{Instant, Sleep};
use tonic::{Code, Status};

use super::{Ending, Target};

/// The largest flow-control window of HTTP/2.
const MAX_WINDOW: u32 = (1 << 31) - 1;
/// The stream window with which grpc-go starts.
const DEFAULT_WINDOW: u32 = 65_535;
/// How long a client waits for a response that it reads.
const READ_TIMEOUT: Duration = Duration::from_secs(90);

/// What stops the responses of a client that does not read them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Backpressure {
    /// Each stream's window, as with a slow application.
    StreamWindow,
    /// A stream window of zero, so that not even a small response can be sent.
    ClosedWindow,
    /// The socket, as with a frozen process or a congested link. The windows are unlimited.
    Socket,
}

impl Backpressure {
    /// Alternates between the two common kinds.
    pub(super) fn alternating(number: usize) -> Self {
        [Self::StreamWindow, Self::Socket][number % 2]
    }
}

/// A gRPC request, including the message prefix.
#[derive(Clone, Debug)]
pub(super) struct Request {
    /// The service and method, such as `KV/Put`.
    pub(super) method: &'static str,
    pub(super) body: Bytes,
    /// Whether the request stream stays open after the body.
    pub(super) stays_open: bool,
}

impl Request {
    pub(super) fn new(method: &'static str, message: &impl prost::Message) -> Self {
        Self {
            method,
            body: crate::raw::call::message(0, &message.encode_to_vec()).into(),
            stays_open: false,
        }
    }
}

/// A client connection. It stays open while it or one of its calls exists.
#[derive(Debug)]
pub(super) struct Connection {
    sender: h2::client::SendRequest<Bytes>,
    target: Target,
    backpressure: Backpressure,
    paused_until: Arc<Mutex<Instant>>,
}

impl Connection {
    pub(super) async fn open(target: &Target, backpressure: Backpressure) -> Result<Self, Ending> {
        let socket = TcpStream::connect(&target.endpoint).await?;
        socket.set_nodelay(true)?;
        let (socket, writer) = socket.into_split();
        let paused_until = Arc::new(Mutex::new(Instant::now()));
        let reader = PausableReader {
            socket,
            paused_until: Arc::clone(&paused_until),
            timer: Box::pin(tokio::time::sleep(Duration::ZERO)),
        };
        let (sender, driver) = h2::client::Builder::new()
            .initial_connection_window_size(MAX_WINDOW)
            .initial_window_size(match backpressure {
                Backpressure::StreamWindow => DEFAULT_WINDOW,
                Backpressure::ClosedWindow => 0,
                Backpressure::Socket => MAX_WINDOW,
            })
            // Data still arrives for abandoned calls, which must not count as a protocol error.
            .max_concurrent_reset_streams(usize::MAX)
            .reset_stream_duration(READ_TIMEOUT)
            .handshake(tokio::io::join(reader, writer))
            .await?;
        tokio::spawn(driver);
        Ok(Self {
            sender,
            target: target.clone(),
            backpressure,
            paused_until,
        })
    }

    /// With [`Backpressure::Socket`], stops reading the socket until `end`. The other kinds take
    /// effect whenever a call is not read.
    pub(super) fn stall_until(&self, end: Instant) {
        if self.backpressure == Backpressure::Socket {
            *self.paused_until.lock() = end;
        }
    }

    /// Starts a call. Its request is sent in the background, as flow control allows.
    pub(super) async fn start(&self, request: Request) -> Result<Call, Ending> {
        let Target {
            endpoint, token, ..
        } = &self.target;
        let uri = format!("http://{endpoint}/etcdserverpb.{}", request.method);
        let mut head = http::Request::post(uri)
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        if request.body.starts_with(&[1]) {
            head = head.header("grpc-encoding", "gzip");
        }
        if let Some(token) = token {
            head = head.header("token", token);
        }
        let head = head.body(()).expect("the headers are valid");
        let mut sender = self.sender.clone().ready().await?;
        let (response, mut stream) = sender.send_request(head, false)?;
        stream.send_data(request.body, !request.stays_open)?;
        Ok(Call {
            _request: stream,
            response,
            body: None,
            bytes_read: 0,
        })
    }
}

/// A call in progress. Dropping it cancels the call.
#[derive(Debug)]
pub(super) struct Call {
    _request: h2::SendStream<Bytes>,
    response: h2::client::ResponseFuture,
    body: Option<h2::RecvStream>,
    bytes_read: usize,
}

impl Call {
    pub(super) const fn bytes_read(&self) -> usize {
        self.bytes_read
    }

    /// Reads at least `bytes` more bytes of the response, or to its end.
    pub(super) async fn read(&mut self, bytes: usize) -> Ending {
        let result = tokio::time::timeout(READ_TIMEOUT, self.discard(bytes)).await;
        result.map_or_else(
            |_| Ending::Unexpected(format!("no response within {READ_TIMEOUT:?}")),
            |result| result.unwrap_or_else(Ending::from),
        )
    }

    /// Cancels the call, unless it has already ended.
    pub(super) async fn abandon(mut self) -> Ending {
        let result = tokio::time::timeout(Duration::ZERO, self.read(usize::MAX)).await;
        result.unwrap_or(Ending::Abandoned)
    }

    async fn discard(&mut self, mut bytes: usize) -> Result<Ending, h2::Error> {
        let body = match &mut self.body {
            Some(body) => body,
            None => {
                let response = (&mut self.response).await?;
                if let Some(ending) = ending_of(response.headers()) {
                    return Ok(ending);
                }
                self.body.insert(response.into_body())
            }
        };
        while let Some(data) = body.data().await {
            let length = data?.len();
            body.flow_control().release_capacity(length)?;
            self.bytes_read += length;
            bytes = bytes.saturating_sub(length);
            if bytes == 0 {
                return Ok(Ending::Served);
            }
        }
        let ending = body.trailers().await?.as_ref().and_then(ending_of);
        Ok(ending.unwrap_or_else(|| Ending::Unexpected("no status".to_owned())))
    }
}

/// Classifies the gRPC status in `headers`, if there is one.
fn ending_of(headers: &HeaderMap) -> Option<Ending> {
    /// The correct responses to the loads' invalid requests.
    const EXPECTED_ERRORS: [&str; 2] = ["too many operations", "authentication failed"];
    let status = Status::from_header_map(headers)?;
    let message = status.message();
    Some(match status.code() {
        Code::Ok => Ending::Served,
        Code::Unavailable | Code::ResourceExhausted => Ending::Rejected,
        Code::Unknown if message.ends_with("too many requests") => Ending::Rejected,
        _ if EXPECTED_ERRORS.iter().any(|text| message.contains(text)) => Ending::Served,
        code => Ending::Unexpected(format!("{code:?}: {message}")),
    })
}

impl From<h2::Error> for Ending {
    fn from(error: h2::Error) -> Self {
        if error.is_remote() || error.is_io() {
            Self::Rejected
        } else {
            Self::Unexpected(error.to_string())
        }
    }
}

impl From<io::Error> for Ending {
    fn from(error: io::Error) -> Self {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        match error.kind() {
            BrokenPipe | ConnectionReset | UnexpectedEof => Self::Rejected,
            _ => Self::Unexpected(error.to_string()),
        }
    }
}

/// The read half of a socket, which delivers nothing before `paused_until`.
struct PausableReader {
    socket: OwnedReadHalf,
    paused_until: Arc<Mutex<Instant>>,
    timer: Pin<Box<Sleep>>,
}

impl AsyncRead for PausableReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let end = *self.paused_until.lock();
        if Instant::now() < end {
            self.timer.as_mut().reset(end);
            ready!(self.timer.as_mut().poll(cx));
        }
        Pin::new(&mut self.socket).poll_read(cx, buffer)
    }
}
