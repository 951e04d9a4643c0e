//! A copy of the database for a client: chunks, then the SHA-256 of them all.
//!
//! Threads of its own read and check it, so that the frontend, which has other clients, only sends.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

use api::Error;
use api::etcdserverpb as pb;
use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint, string, uint64};
use service::{Frontend, Need, Snapshot};
use sha2::{Digest, Sha256};
use tokio::sync::mpsc;
use tonic::{Code, Status};

use super::call::Call;
use super::frame;
use super::services::{Sender, Services, only_message};

/// Most bytes of the database in one message, as etcd cuts it.
const CHUNK: usize = 32 * 1024;
/// Where blobs begin. Some processors take five times as long to copy a page to a place that lies a few bytes further
/// into its own.
const ALIGNMENT: usize = 64;
/// Messages that wait for a slow client; the thread stops until there is room.
const QUEUE: usize = 16;

/// Fields of `SnapshotResponse`.
const REMAINING: u32 = 2;
const BLOB: u32 = 3;
const VERSION: u32 = 4;

type Messages = mpsc::Sender<Result<Bytes, Status>>;

impl<F: Frontend> Services<F> {
    /// What a client saves is the image with its digest behind it.
    pub(super) async fn snapshot(
        self: Arc<Self>,
        mut call: Call,
        out: Sender,
    ) -> Result<(), Status> {
        let pb::SnapshotRequest {} = only_message(&mut call, &out.tally).await?;
        self.member.permit(&call.caller(), Need::Root).await?;
        let started = Instant::now();
        let deadline = call.deadline(out.tally.started());
        let snapshot = self.member.snapshot(deadline).await?;
        let (length, size) = (snapshot.length, backend::human_bytes(snapshot.length));
        let version = snapshot.version.clone();
        tracing::info!(
            "total-bytes" = length,
            size,
            "storage-version" = version,
            "sending database snapshot to client"
        );
        let (messages, mut encoded) = mpsc::channel(QUEUE);
        thread("snapshot")
            .spawn(move || encode(&snapshot, &messages))
            .map_err(|error| not_started(&error))?;
        while let Some(message) = encoded.recv().await {
            out.send_encoded(message?).await;
        }
        self.metrics
            .disk
            .backend_snapshot_duration
            .observe(started.elapsed().as_secs_f64());
        tracing::info!(
            "total-bytes" = length,
            size,
            took = %gotext::GoDuration(started.elapsed()),
            "storage-version" = version,
            "successfully sent database snapshot to client"
        );
        Ok(())
    }
}

fn thread(name: &str) -> thread::Builder {
    thread::Builder::new().name(name.into())
}

/// A machine may have no thread left.
fn not_started(error: &std::io::Error) -> Status {
    Status::new(Code::Internal, error.to_string())
}

/// Gives all messages to `out`, or as many as somebody takes.
fn encode(snapshot: &Snapshot, out: &Messages) {
    let is_wanted = AtomicBool::new(true);
    let digest = thread::scope(|scope| {
        let check = || {
            let is_wanted = || is_wanted.load(Ordering::Relaxed);
            snapshot.image.check(&is_wanted)
        };
        let checking = thread("snapshot-check")
            .spawn_scoped(scope, check)
            .map_err(|error| not_started(&error))?;
        let copied = copy(snapshot, out);
        is_wanted.store(copied.is_ok(), Ordering::Relaxed);
        let digest = copied?;
        // The client must not take damaged records for a backup.
        let checked = checking.join();
        checked.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        Ok(digest)
    });
    let last = digest.and_then(|digest| {
        tracing::info!(
            "total-bytes" = snapshot.length,
            "checksum-size" = digest.len(),
            "sending database sha256 checksum to client"
        );
        message(0, digest.len(), &snapshot.version, |blob| {
            blob.copy_from_slice(&digest);
            Ok(())
        })
    });
    // A client that has gone needs none.
    let _ = out.blocking_send(last);
}

/// Gives the image to the client; its SHA-256. Each chunk is hashed while the processor still has it at hand.
fn copy(snapshot: &Snapshot, out: &Messages) -> Result<[u8; 32], Status> {
    let gone = |_| Status::new(Code::Cancelled, "the client has gone");
    let mut digest = Sha256::new();
    for offset in (0..snapshot.length).step_by(CHUNK) {
        let left = snapshot.length - offset;
        let length = left.min(CHUNK as u64);
        let fill = |blob: &mut [u8]| {
            read(snapshot, offset, blob)?;
            digest.update(blob);
            Ok(())
        };
        let message = message(left - length, length as usize, &snapshot.version, fill)?;
        out.blocking_send(Ok(message)).map_err(gone)?;
    }
    Ok(digest.finalize().into())
}

/// Fills `blob` with the bytes from `offset` on.
fn read(snapshot: &Snapshot, mut offset: u64, mut blob: &mut [u8]) -> Result<(), Status> {
    while !blob.is_empty() {
        match snapshot.image.read_at(offset, blob) {
            // The image was cut short, so the client must not take it for a backup.
            Ok(0) => {
                let text = "the snapshot does not have the announced length";
                return Err(Status::new(Code::Internal, text));
            }
            Ok(read) => {
                offset += read as u64;
                blob = &mut blob[read..];
            }
            Err(error) => {
                tracing::warn!(%error, "failed to read the database for a snapshot");
                let text = error.to_string();
                let code = api::Code::Unknown;
                return Err(Error::Other { code, text }.into());
            }
        }
    }
    Ok(())
}

/// A `SnapshotResponse` with its header. `fill` writes its blob where it is sent from: a copy would cost as much as reading it.
fn message(
    remaining: u64,
    length: usize,
    version: &str,
    fill: impl FnOnce(&mut [u8]) -> Result<(), Status>,
) -> Result<Bytes, Status> {
    let version = version.to_owned();
    let mut head = Vec::with_capacity(24);
    if remaining > 0 {
        uint64::encode(REMAINING, &remaining, &mut head);
    }
    encode_key(BLOB, WireType::LengthDelimited, &mut head);
    encode_varint(length as u64, &mut head);
    let tail = if version.is_empty() {
        0
    } else {
        string::encoded_len(VERSION, &version)
    };
    let mut front = Vec::with_capacity(32);
    frame::put_header(&mut front, head.len() + length + tail);
    front.extend_from_slice(&head);
    let mut buffer = vec![0; front.len() + length + tail + ALIGNMENT];
    let blob = front.len() + buffer[front.len()..].as_ptr().align_offset(ALIGNMENT);
    let start = blob - front.len();
    buffer[start..blob].copy_from_slice(&front);
    fill(&mut buffer[blob..blob + length])?;
    buffer.truncate(blob + length);
    if tail > 0 {
        string::encode(VERSION, &version, &mut buffer);
    }
    Ok(Bytes::from(buffer).slice(start..))
}
