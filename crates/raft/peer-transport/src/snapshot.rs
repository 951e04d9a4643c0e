//! Snapshot sender: transfers the database to a follower that needs compacted entries.

use std::fmt;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::raftpb::Message;
use bytes::{Bytes, BytesMut};
use go_compat::Hex;
use http::{HeaderValue, Method, Request, Response, header};
use tokio::sync::mpsc;

use crate::client::{self, RequestBody, SendError, error_text};
use crate::codec;
use crate::link::Link;
use crate::pipeline::check_response;

/// Size of each read from the database.
const CHUNK_BYTES: usize = 256 << 10;
/// Maximum number of chunks queued between the reader thread and the connection.
const MAX_QUEUED_CHUNKS: usize = 4;
/// Timeout for reading the response body.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// A snapshot to send to a follower.
pub struct SnapshotToSend {
    /// A `MsgSnap` with the position of `database` and the conf state at that position.
    pub message: Message,
    /// The database file, whose consistent index is the snapshot index. Read on a blocking thread. Each
    /// read is sent at once. After an error, also in place of the end, the receiver discards the file.
    pub database: Box<dyn Read + Send>,
    /// The length of `database` in bytes. The transfer fails if the actual length differs.
    pub length: u64,
}

impl fmt::Debug for SnapshotToSend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotToSend")
            .field("message", &self.message)
            .field("length", &self.length)
            .finish_non_exhaustive()
    }
}

/// Sends a snapshot and reports the outcome.
pub(crate) async fn send(link: Arc<Link>, snapshot: SnapshotToSend) {
    let SnapshotToSend {
        message,
        database,
        length,
    } = snapshot;
    let index = message
        .snapshot
        .as_ref()
        .map_or(0, |snapshot| snapshot.metadata.index);
    // The logged size includes the message.
    let bytes = length + prost::Message::encoded_len(&message) as u64;
    let to = Hex(link.id);
    let size = go_compat::human_bytes(bytes);
    let observer = &link.shared.observer;
    let from = link.shared.config.id_hex();
    tracing::info!(%from, %to, bytes, size, "sending merged snapshot");
    tracing::info!("snapshot-index" = index, "remote-peer-id" = %to, bytes, size, "sending database snapshot");
    observer.snapshot_sending(link.id);
    let start = Instant::now();
    let sent = tokio::select! {
        sent = post(&link, &message, database, length) => sent,
        () = link.stop.cancelled() => Err(SendError::Source("context canceled".to_owned())),
    };
    observer.snapshot_sent(link.id, sent.is_ok(), start.elapsed());
    match sent {
        Ok(sent) => {
            link.activity.activate(Instant::now());
            observer.sent(link.id, sent);
            link.shared.report_snapshot(link.id, true);
            tracing::info!("snapshot-index" = index, "remote-peer-id" = %to, bytes, size, "sent database snapshot");
            let took = go_compat::GoDuration(start.elapsed());
            tracing::info!(%from, %to, bytes, size, %took, "sent merged snapshot");
        }
        Err(error) => {
            tracing::warn!(
                "snapshot-index" = index, "remote-peer-id" = %to, bytes, size, %error,
                "failed to send database snapshot"
            );
            link.activity
                .deactivate("post", "sendMsgSnap", &error.to_string());
            link.report_lost(&message);
            if error == SendError::Removed {
                link.shared.removed();
            }
        }
    }
}

/// Makes one transfer attempt and returns the number of bytes sent.
async fn post(
    link: &Link,
    message: &Message,
    database: Box<dyn Read + Send>,
    length: u64,
) -> Result<usize, SendError> {
    let url = link.picker.pick().ok_or(SendError::NoUrl)?;
    let mut head = BytesMut::new();
    codec::encode_message(message, &mut head);
    let total = head.len() + length as usize;
    let (chunks, body) = mpsc::channel(MAX_QUEUED_CHUNKS);
    let mut request = Request::new(RequestBody::chunked(body));
    *request.method_mut() = Method::POST;
    request.headers_mut().clone_from(&link.shared.headers);
    let kind = HeaderValue::from_static("application/octet-stream");
    request.headers_mut().insert(header::CONTENT_TYPE, kind);
    client::set_target(&mut request, &url, "/raft/snapshot").map_err(SendError::Io)?;

    let http = &link.shared.http;
    let config = &link.shared.config;
    let opened = client::open(
        http.dialer.as_ref(),
        &url,
        http.dial_timeout,
        None,
        Some(config.min_snapshot_write_timeout.max(config.write_timeout)),
    )
    .await;
    let (mut sender, driver) = opened.map_err(|error| {
        link.picker.unreachable(&url);
        SendError::Io(error)
    })?;
    // A set aborts its task when it is dropped, so a canceled transfer releases the database too.
    let mut driving = tokio::task::JoinSet::new();
    driving.spawn(threads::task(driver));
    let head = head.freeze();
    let reading =
        crate::runtime::on_thread(move || stream_database(head, database, length, &chunks))
            .map_err(|error| SendError::Source(error.to_string()))?;
    let result = async {
        let response = sender
            .send_request(request)
            .await
            .map_err(|error| SendError::Io(client::ClientError::Io(error_text(&error))))?;
        let (parts, response_body) = response.into_parts();
        let response_body = client::collect(response_body, MAX_RESPONSE_BYTES);
        let response_body = tokio::time::timeout(RESPONSE_TIMEOUT, response_body)
            .await
            .unwrap_or(Ok(Bytes::new()))
            .map_err(SendError::Io)?;
        check_response(link, &Response::from_parts(parts, response_body))
    };
    let result = result.await;
    // This also stops the reader thread, by closing its channel.
    driving.abort_all();
    // A local read error is the root cause of the failed request, so report that instead.
    if result.is_err()
        && let Ok(Err(error)) = reading.await
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        return Err(SendError::Source(error.to_string()));
    }
    result
        .map(|()| total)
        .inspect_err(|_| link.picker.unreachable(&url))
}

/// Copies the database into the request body. A final empty chunk marks the body as complete.
fn stream_database(
    head: Bytes,
    mut database: Box<dyn Read + Send>,
    length: u64,
    chunks: &mpsc::Sender<io::Result<Bytes>>,
) -> io::Result<()> {
    let send = |chunk| {
        chunks
            .blocking_send(Ok(chunk))
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    };
    send(head)?;
    let mut remaining = length;
    while remaining > 0 {
        let mut chunk =
            BytesMut::zeroed(CHUNK_BYTES.min(usize::try_from(remaining).unwrap_or(CHUNK_BYTES)));
        match database.read(&mut chunk)? {
            0 => return Err(io::Error::other("the database is shorter than announced")),
            read => chunk.truncate(read),
        }
        remaining -= chunk.len() as u64;
        send(chunk.freeze())?;
    }
    if database.read(&mut [0])? != 0 {
        return Err(io::Error::other("the database is longer than announced"));
    }
    send(Bytes::new())
}
