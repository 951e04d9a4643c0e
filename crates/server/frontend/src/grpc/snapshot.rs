//! The Snapshot RPC: streams a copy of the database, followed by its SHA-256.
//!
//! Dedicated threads read and verify the database, so that the frontend thread, which serves other
//! clients too, only sends.

use std::future::poll_fn;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::RecvTimeoutError;
use std::thread;
use std::time::{Duration, Instant};

use api::Error;
use api::etcdserverpb as pb;
use aws_lc_rs::digest::{Context, Digest, SHA256};
use bytes::Bytes;
use in_flight::{InFlight, Reservation};
use member_api::{Frontend, Requirement, Snapshot};
use prost::encoding::{WireType, encode_key, encode_varint, string, uint64};
use tokio::sync::mpsc;
use tonic::{Code, Status};

use super::call::Call;
use super::frame;
use super::services::{ResponseSender, Services, single_message};

/// Maximum number of database bytes per message, as in etcd.
const CHUNK_BYTES: usize = 32 * 1024;
/// Alignment of a blob in its buffer. Some CPUs copy five times slower if the destination's page
/// offset is a few bytes greater than the source's.
const BLOB_ALIGNMENT: usize = 64;
/// Number of messages that the reading thread queues together. The frontend thread then wakes up and
/// writes once for all of them.
const BATCH_MESSAGES: usize = 8;
/// Maximum number of batches queued for a slow client. The reading thread blocks while the queue is
/// full.
const MAX_QUEUED_BATCHES: usize = 2;
/// Memory of one download: its queue and its threads.
const DOWNLOAD_BYTES: usize = 1 << 20;
/// The client for which all downloads reserve memory. Together they then get at most half of the
/// pool.
const ALL_DOWNLOADS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// Maximum pause in the stream while the checksums are still being verified, which can take much
/// longer than the copy after a compaction. Clients abort a stream that seems to have stalled.
const TRICKLE_INTERVAL: Duration = Duration::from_secs(3);

/// Field numbers of `SnapshotResponse`.
const REMAINING_FIELD: u32 = 2;
const BLOB_FIELD: u32 = 3;
const VERSION_FIELD: u32 = 4;

type Messages = mpsc::Sender<Result<Vec<Bytes>, Status>>;

impl<F: Frontend> Services<F> {
    /// Streams the database image and then its digest. The client saves both in one file.
    pub(super) async fn snapshot(
        self: Arc<Self>,
        mut call: Call,
        out: ResponseSender,
    ) -> Result<(), Status> {
        let pb::SnapshotRequest {} = single_message(&mut call, &out.tally).await?;
        let caller = call.caller();
        let need = Requirement::Root;
        self.member.authorize(&caller, need).await?;
        let mut memory = reserve_download().await?;
        let started = Instant::now();
        let deadline = call.deadline(out.tally.started());
        let read = || self.member.snapshot(deadline);
        let snapshot = self.member.read_as(&caller, need, read).await?;
        let length = snapshot.length;
        let size = go_compat::human_bytes(snapshot.length);
        let version = snapshot.version.clone();
        tracing::info!(
            "total-bytes" = length,
            size,
            "storage-version" = version,
            "sending database snapshot to client"
        );
        let (messages, mut encoded) = mpsc::channel(MAX_QUEUED_BATCHES);
        threads::spawn("snapshot", move || encode(&snapshot, &messages))
            .map_err(|error| spawn_error(&error))?;
        while let Some(batch) = encoded.recv().await {
            for message in batch? {
                out.send_encoded(message).await;
            }
        }
        memory.set_depends_on_client(false);
        self.record_stream(&call, &out.tally);
        self.metrics
            .disk
            .backend_snapshot_duration
            .observe(started.elapsed().as_secs_f64());
        tracing::info!(
            "total-bytes" = length,
            size,
            took = %go_compat::GoDuration(started.elapsed()),
            "storage-version" = version,
            "successfully sent database snapshot to client"
        );
        Ok(())
    }
}

/// Waits for the memory of a download. This also limits the number of threads and of pinned views.
/// While a download waits, the pool is contended, so the transports evict those that have stalled.
async fn reserve_download() -> Result<Reservation, Error> {
    let mut memory = InFlight::responses().enqueue(Some(ALL_DOWNLOADS), DOWNLOAD_BYTES);
    let granted = poll_fn(|cx| memory.poll_granted(cx)).await;
    granted.map_err(|_| Error::TooManyRequests)?;
    memory.set_depends_on_client(true);
    Ok(memory)
}

/// Converts a failure to spawn a thread into a status.
fn spawn_error(error: &std::io::Error) -> Status {
    Status::new(Code::Internal, error.to_string())
}

/// Sends all messages to `out`, stopping early if the receiver is dropped.
fn encode(snapshot: &Snapshot, out: &Messages) {
    let is_wanted = AtomicBool::new(true);
    let digest = thread::scope(|scope| {
        let (running, finished) = std::sync::mpsc::channel::<()>();
        let check = || {
            let _running = running;
            let is_wanted = || is_wanted.load(Ordering::Relaxed);
            snapshot.image.check(&is_wanted)
        };
        let checking = thread::Builder::new()
            .name("snapshot-check".into())
            .spawn_scoped(scope, check)
            .map_err(|error| spawn_error(&error))?;
        let is_checking =
            || finished.recv_timeout(TRICKLE_INTERVAL) == Err(RecvTimeoutError::Timeout);
        let copied = copy(snapshot, out, &is_checking);
        is_wanted.store(copied.is_ok(), Ordering::Relaxed);
        let digest = copied?;
        // Withhold the digest if a record is corrupt, so that the client does not accept the
        // backup.
        let checked = checking.join();
        checked.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        Ok(digest)
    });
    let last = digest.and_then(|digest| {
        let digest = digest.as_ref();
        tracing::info!(
            "total-bytes" = snapshot.length,
            "checksum-size" = digest.len(),
            "sending database sha256 checksum to client"
        );
        message(0, digest.len(), &snapshot.version, |blob| {
            blob.copy_from_slice(digest);
            Ok(())
        })
    });
    // Sending fails only if the client has disconnected.
    let _ = out.blocking_send(last.map(|message| vec![message]));
}

/// Sends the image and returns its SHA-256. Each chunk is hashed while it is still in the CPU
/// cache. The last chunk is sent a byte at a time for as long as `is_checking` returns true.
fn copy(
    snapshot: &Snapshot,
    out: &Messages,
    is_checking: &dyn Fn() -> bool,
) -> Result<Digest, Status> {
    let disconnected = |_| Status::new(Code::Cancelled, "the client disconnected");
    // Without the CPU's SHA extensions, this is twice as fast as the `sha2` crate, and sets the pace.
    let mut digest = Context::new(&SHA256);
    let mut batch = Vec::new();
    let mut offset = 0;
    while offset < snapshot.length {
        let left = snapshot.length - offset;
        let length = match left.min(CHUNK_BYTES as u64) {
            length if length == left && is_checking() => 1,
            length => length,
        };
        let fill = |blob: &mut [u8]| {
            read(snapshot, offset, blob)?;
            digest.update(blob);
            Ok(())
        };
        let remaining = left - length;
        batch.push(message(
            remaining,
            length as usize,
            &snapshot.version,
            fill,
        )?);
        // Nothing may stay behind while the last chunk waits for the verification.
        if batch.len() == BATCH_MESSAGES || remaining <= CHUNK_BYTES as u64 {
            let full = std::mem::take(&mut batch);
            out.blocking_send(Ok(full)).map_err(disconnected)?;
        }
        offset += length;
    }
    Ok(digest.finish())
}

/// Fills `blob` with the image's bytes at `offset`.
fn read(snapshot: &Snapshot, mut offset: u64, mut blob: &mut [u8]) -> Result<(), Status> {
    while !blob.is_empty() {
        match snapshot.image.read_at(offset, blob) {
            // The image is truncated, so the client must not accept it as a backup.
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

/// Builds a framed `SnapshotResponse`. `fill` writes the blob directly into the send buffer,
/// because a copy would cost as much as the read.
fn message(
    remaining: u64,
    length: usize,
    version: &str,
    fill: impl FnOnce(&mut [u8]) -> Result<(), Status>,
) -> Result<Bytes, Status> {
    let version = version.to_owned();
    let mut head = Vec::with_capacity(24);
    if remaining > 0 {
        uint64::encode(REMAINING_FIELD, &remaining, &mut head);
    }
    encode_key(BLOB_FIELD, WireType::LengthDelimited, &mut head);
    encode_varint(length as u64, &mut head);
    let tail = if version.is_empty() {
        0
    } else {
        string::encoded_len(VERSION_FIELD, &version)
    };
    let mut front = Vec::with_capacity(32);
    frame::put_header(&mut front, head.len() + length + tail);
    front.extend_from_slice(&head);
    let mut buffer = vec![0; front.len() + length + tail + BLOB_ALIGNMENT];
    let blob = front.len() + buffer[front.len()..].as_ptr().align_offset(BLOB_ALIGNMENT);
    let start = blob - front.len();
    buffer[start..blob].copy_from_slice(&front);
    fill(&mut buffer[blob..blob + length])?;
    buffer.truncate(blob + length);
    if tail > 0 {
        string::encode(VERSION_FIELD, &version, &mut buffer);
    }
    Ok(Bytes::from(buffer).slice(start..))
}
