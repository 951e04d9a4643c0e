//! Snapshot receiver. `POST /raft/snapshot` carries a `MsgSnap` followed by the leader's database.

use std::time::{Duration, Instant};

use api::raftpb::{Message, MessageType};
use bytes::{Bytes, BytesMut};
use go_compat::Hex;
use http::{Method, Request, StatusCode};
use http_body::Body as HttpBody;
use tokio::sync::mpsc;

use super::listen::Handler as _;
use super::raft::next_data;
use super::{PeerServer, Reply, reply};
use crate::codec::{CodecError, MAX_SNAPSHOT_MESSAGE_BYTES, decode_message};
use crate::shared::type_name;
use crate::{BoxError, SnapshotFile, headers};

/// Number of bytes in each write to disk. Writes that are aligned to it cost the least CPU time.
const WRITE_CHUNK_BYTES: usize = 512 << 10;
/// Maximum number of chunks queued between the connection and the writer thread.
const MAX_QUEUED_CHUNKS: usize = 4;

impl PeerServer {
    pub(super) async fn snapshot<B>(&self, request: Request<B>) -> Reply
    where
        B: HttpBody<Data = Bytes> + Send + Unpin,
        B::Error: std::fmt::Display,
    {
        if let Some(rejection) = self.reject_invalid(&request, &Method::POST) {
            self.members.shared().observer.snapshot_rejected();
            return rejection;
        }
        let sender = headers::sender(request.headers());
        self.register_sender(sender, request.headers());
        let reply = self.receive(request.into_body()).await;
        self.with_cluster_id(reply)
    }

    async fn receive<B>(&self, mut body: B) -> Reply
    where
        B: HttpBody<Data = Bytes> + Send + Unpin,
        B::Error: std::fmt::Display,
    {
        let shared = self.members.shared();
        let local = shared.config.id_hex();
        let start = Instant::now();
        let (message, rest) = match read_head(&mut body, self.read_timeout()).await {
            Ok(head) => head,
            Err(error) => {
                tracing::warn!("local-member-id" = %local, "remote-snapshot-sender-id" = "0", error, "failed to decode Raft message");
                shared.observer.receive_failed(0);
                shared.observer.snapshot_rejected();
                let text = format!("failed to decode raft message ({error})");
                return reply::error(StatusCode::BAD_REQUEST, &text);
            }
        };
        let from = Hex(message.from);
        if message.r#type != MessageType::MsgSnap as i32 {
            tracing::warn!(
                "local-member-id" = %local,
                "remote-snapshot-sender-id" = %from,
                "message-type" = type_name(&message),
                "unexpected Raft message type"
            );
            shared.observer.snapshot_rejected();
            return reply::error(StatusCode::BAD_REQUEST, "wrong raft message type");
        }
        if let Err(error) = self.members.vet(message.from, message.r#type).await {
            shared.observer.snapshot_rejected();
            return reply::error(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string());
        }
        shared.observer.snapshot_receiving(message.from);
        let sender = message.from;
        let result = self.save_and_step(message, rest, body, start).await;
        shared
            .observer
            .snapshot_received(sender, result.is_ok(), start.elapsed());
        match result {
            Ok(()) => reply::no_content(),
            Err(text) => reply::error(StatusCode::INTERNAL_SERVER_ERROR, &text),
        }
    }

    async fn save_and_step<B>(
        &self,
        message: Message,
        rest: Bytes,
        body: B,
        start: Instant,
    ) -> Result<(), String>
    where
        B: HttpBody<Data = Bytes> + Send + Unpin,
        B::Error: std::fmt::Display,
    {
        let shared = self.members.shared();
        let local = shared.config.id_hex();
        let from = Hex(message.from);
        let index = message
            .snapshot
            .as_ref()
            .map_or(0, |snapshot| snapshot.metadata.index);
        let size = prost::Message::encoded_len(&message);
        tracing::info!(
            "local-member-id" = %local,
            "remote-snapshot-sender-id" = %from,
            "incoming-snapshot-index" = index,
            "incoming-snapshot-message-size-bytes" = size,
            "incoming-snapshot-message-size" = go_compat::human_bytes(size as u64),
            "receiving database snapshot"
        );
        let context = message.context.clone();
        let saved = self
            .save(index, context, rest, body)
            .await
            .map_err(|error| {
                tracing::warn!(
                    "local-member-id" = %local,
                    "remote-snapshot-sender-id" = %from,
                    "incoming-snapshot-index" = index,
                    error = %error,
                    "failed to save incoming database snapshot"
                );
                format!("failed to save KV snapshot ({error})")
            })?;
        shared.observer.received(message.from, saved as usize);
        tracing::info!(
            "local-member-id" = %local,
            "remote-snapshot-sender-id" = %from,
            "incoming-snapshot-index" = index,
            "incoming-snapshot-size-bytes" = saved,
            "incoming-snapshot-size" = go_compat::human_bytes(saved),
            "download-took" = %go_compat::GoDuration(start.elapsed()),
            "received and saved database snapshot"
        );
        shared.process(message).map_err(|error| {
            tracing::warn!(
                "local-member-id" = %local,
                "remote-snapshot-sender-id" = %from,
                error = %error,
                "failed to process Raft message"
            );
            format!("failed to process raft message ({error})")
        })
    }

    /// Writes the database to disk and returns its length.
    async fn save<B>(
        &self,
        index: u64,
        context: Bytes,
        rest: Bytes,
        body: B,
    ) -> Result<u64, BoxError>
    where
        B: HttpBody<Data = Bytes> + Send + Unpin,
        B::Error: std::fmt::Display,
    {
        let _permit = self
            .receiving
            .try_acquire()
            .map_err(|_| "too many snapshots are being received")?;
        let shared = self.members.shared_arc();
        let mut file = blocking(move || shared.receive_snapshot(index)).await?;
        file.set_context(context);
        let (chunks, queued) = mpsc::channel(MAX_QUEUED_CHUNKS);
        let writing = crate::runtime::on_thread(move || write(file, queued))?;
        let received = forward(rest, body, self.read_timeout(), chunks).await;
        // A failed write is the cause if the queue has closed.
        let file = writing.await??;
        received?;
        blocking(move || file.finish()).await
    }
}

/// Passes `data` and the remainder of the body on in chunks.
async fn forward<B>(
    mut data: Bytes,
    mut body: B,
    timeout: Duration,
    chunks: mpsc::Sender<Vec<u8>>,
) -> Result<(), BoxError>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    loop {
        let mut chunk = Vec::with_capacity(WRITE_CHUNK_BYTES);
        while chunk.len() < WRITE_CHUNK_BYTES {
            if data.is_empty() {
                // The connection reuses its buffer only if no part of it is still held.
                drop(data);
                data = match next_data(&mut body, timeout).await? {
                    Some(data) => data,
                    None => return Ok(chunks.send(chunk).await?),
                };
            }
            let length = data.len().min(WRITE_CHUNK_BYTES - chunk.len());
            chunk.extend_from_slice(&data.split_to(length));
        }
        chunks.send(chunk).await?;
    }
}

/// Writes chunks until their queue closes. Blocks.
fn write(
    mut file: Box<dyn SnapshotFile>,
    mut chunks: mpsc::Receiver<Vec<u8>>,
) -> Result<Box<dyn SnapshotFile>, BoxError> {
    while let Some(chunk) = chunks.blocking_recv() {
        file.write(&chunk)?;
    }
    Ok(file)
}

/// Runs `work` on another thread.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BoxError> + Send + 'static,
) -> Result<T, BoxError> {
    crate::runtime::on_thread(work)?.await?
}

/// Reads the message that precedes the database. Also returns the database bytes received so far.
async fn read_head<B>(body: &mut B, timeout: Duration) -> Result<(Message, Bytes), String>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    let mut bytes = BytesMut::new();
    loop {
        if let Some(length) = bytes.first_chunk::<8>() {
            let length = u64::from_be_bytes(*length);
            if length > MAX_SNAPSHOT_MESSAGE_BYTES {
                return Err(CodecError::TooLong.to_string());
            }
            let end = 8 + length as usize;
            if bytes.len() >= end {
                let head = bytes.split_to(end);
                let message = decode_message(&head[8..]).map_err(|error| error.to_string())?;
                return Ok((message, bytes.freeze()));
            }
        }
        match next_data(body, timeout).await? {
            Some(data) => bytes.extend_from_slice(&data),
            None if bytes.is_empty() => return Err("EOF".to_owned()),
            None => return Err("unexpected EOF".to_owned()),
        }
    }
}
