//! JSON watchers and observers that get one large response, over HTTP/1.1 and WebSockets. Two of them
//! read the response, which must be a single chunk or frame. The others stall, and then leave.

use api::etcdserverpb as pb;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tonic::Status;

use super::json::{frame_header, open_web_socket, read_until};
use super::loads::STALL_TIME;
use super::setup::{self, DELETED_KEYS, VALUE_BYTES};
use super::{Ending, Target};
use crate::grpc::watch_prefix;

const PREFIX: &str = "json/";
/// Watches [`PREFIX`].
const WATCH_PREFIX: Stream = Stream {
    path: "/v3/watch",
    request: r#"{"create_request":{"key":"anNvbi8=","range_end":"anNvbjA=","prev_kv":true}}"#,
    end_of_first: "true}}",
};
/// Watches the key `event`, which the modest client does not write.
const WATCH_KEY: Stream = Stream {
    request: r#"{"create_request":{"key":"ZXZlbnQ=","prev_kv":true}}"#,
    ..WATCH_PREFIX
};
/// Observes the election `vote`, whose leader has the value `v`.
const OBSERVE: Stream = Stream {
    path: "/v3/election/observe",
    request: r#"{"name":"dm90ZQ=="}"#,
    end_of_first: r#""dg=="}}}"#,
};
const LARGE_VALUE_BYTES: usize = 1_400_000;

/// The call that opens a stream.
struct Stream {
    path: &'static str,
    request: &'static str,
    /// The text with which its first response ends.
    end_of_first: &'static str,
}

pub(super) async fn prefix_delete(target: &Target) -> Result<Vec<Ending>, Ending> {
    setup::fill(&target.clients(), PREFIX, DELETED_KEYS)
        .await
        .map_err(|status| failed(&status))?;
    let watchers = Watcher::open_many(target, &WATCH_PREFIX, 12).await?;
    let pb::WatchCreateRequest { key, range_end, .. } = watch_prefix(PREFIX, 0);
    let delete = pb::DeleteRangeRequest {
        key,
        range_end,
        prev_kv: false,
    };
    target
        .clients()
        .kv
        .delete_range(delete)
        .await
        .map_err(|status| failed(&status))?;
    Ok(read_beside_stalled(watchers, DELETED_KEYS * VALUE_BYTES).await)
}

pub(super) async fn large_event(target: &Target) -> Result<Vec<Ending>, Ending> {
    let mut kv = target.clients().kv;
    let put = setup::put("event", LARGE_VALUE_BYTES);
    kv.put(put.clone())
        .await
        .map_err(|status| failed(&status))?;
    let watchers = Watcher::open_many(target, &WATCH_KEY, 200).await?;
    kv.put(put).await.map_err(|status| failed(&status))?;
    Ok(read_beside_stalled(watchers, 2 * LARGE_VALUE_BYTES).await)
}

pub(super) async fn large_leader(target: &Target) -> Result<Vec<Ending>, Ending> {
    let mut clients = target.clients();
    // An election's leader is the oldest key under its name.
    clients
        .put("vote/1", "v")
        .await
        .map_err(|status| failed(&status))?;
    let observers = Watcher::open_many(target, &OBSERVE, 200).await?;
    let put = setup::put("vote/1", LARGE_VALUE_BYTES);
    clients
        .kv
        .put(put)
        .await
        .map_err(|status| failed(&status))?;
    Ok(read_beside_stalled(observers, LARGE_VALUE_BYTES).await)
}

fn failed(status: &Status) -> Ending {
    Ending::Unexpected(format!("the write failed: {status}"))
}

async fn read_beside_stalled(mut watchers: Vec<Watcher>, value_bytes: usize) -> Vec<Ending> {
    let readers = watchers.drain(..2).map(|it| it.read_response(value_bytes));
    let readers: JoinSet<_> = readers.collect();
    let (results, ()) = tokio::join!(readers.join_all(), tokio::time::sleep(STALL_TIME));
    let endings = results.into_iter().map(|(Ok(ending) | Err(ending))| ending);
    endings
        .chain(watchers.iter().map(|_| Ending::Abandoned))
        .collect()
}

struct Watcher {
    socket: BufReader<TcpStream>,
    is_web_socket: bool,
}

impl Watcher {
    /// Creates `count` watchers, of which every second one uses a WebSocket.
    async fn open_many(
        target: &Target,
        stream: &Stream,
        count: usize,
    ) -> Result<Vec<Self>, Ending> {
        let mut watchers = Vec::new();
        for number in 0..count {
            watchers.push(Self::open(target, stream, number % 2 == 1).await?);
        }
        Ok(watchers)
    }

    async fn open(target: &Target, stream: &Stream, is_web_socket: bool) -> Result<Self, Ending> {
        let Stream {
            path,
            request,
            end_of_first,
        } = stream;
        let (mut socket, head, end) = if is_web_socket {
            let socket = open_web_socket(target, path).await?;
            (socket, frame_header(request.len()), "")
        } else {
            let head = format!(
                "POST {path} HTTP/1.1\r\nHost: localhost\r\n{}Content-Length: {}\r\n\r\n",
                target.authorization(),
                request.len()
            );
            let socket = TcpStream::connect(&target.endpoint).await?;
            (socket, head.into_bytes(), "\n\r\n")
        };
        socket
            .write_all(&[&head, request.as_bytes()].concat())
            .await?;
        read_until(&mut socket, format!("{end_of_first}{end}").as_bytes()).await?;
        Ok(Self {
            socket: BufReader::new(socket),
            is_web_socket,
        })
    }

    /// Reads one chunk or frame, which must be a whole response with `value_bytes` of values.
    async fn read_response(mut self, value_bytes: usize) -> Result<Ending, Ending> {
        let length = self.read_length().await?;
        if length < value_bytes / 3 * 4 {
            return Err(Ending::Unexpected("a response in several parts".to_owned()));
        }
        let mut text = vec![0; length];
        self.socket.read_exact(&mut text).await?;
        if !text.starts_with(b"{\"result\":") || !text.trim_ascii_end().ends_with(b"}}") {
            return Err(Ending::Unexpected("a malformed response".to_owned()));
        }
        Ok(Ending::Served)
    }

    /// Returns the length of the next chunk, or of the next frame if it is a whole long message, or else 0.
    async fn read_length(&mut self) -> Result<usize, Ending> {
        /// A final text frame with a length of 64 bits (RFC 6455, section 5.2).
        const LONG_MESSAGE: u16 = 0x817f;
        if !self.is_web_socket {
            let mut line = String::new();
            self.socket.read_line(&mut line).await?;
            Ok(usize::from_str_radix(line.trim_end(), 16).unwrap_or(0))
        } else if self.socket.read_u16().await? == LONG_MESSAGE {
            Ok(self.socket.read_u64().await? as usize)
        } else {
            Ok(0)
        }
    }
}
