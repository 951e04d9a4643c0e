//! gRPC message framing: a compression flag, a length and the message.

use std::any::Any;
use std::future::poll_fn;
use std::io::Read;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker, ready};

use api::TxnError;
use api::etcdserverpb as pb;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::{Stream, StreamExt};
use http_body::Body as _;
use net::{Incoming, Interrupted};
use prost::{DecodeError, Message};
use tonic::{Code, Status};

use super::upload::{SMALL_BYTES, Upload};
use crate::offload::{self, Job};

/// Size of the prefix of each message: compression flag and length.
pub const HEADER_BYTES: usize = 5;

/// Number of copies of a request that exist while it runs: the message and the log entry.
const COPIES: usize = 2;

/// Longer compressed messages are offloaded even if their content is small, because they can consist
/// of thousands of empty gzip members.
const MAX_INLINE_GZIP_BYTES: usize = 2048;

/// The compression of a request's messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// No compression.
    Identity,
    /// Each message is gzipped separately, unless its flag marks it as uncompressed.
    Gzip,
}

/// Framed messages of an in-process call, in chunks of any size.
pub type LocalMessages = Pin<Box<dyn Stream<Item = Result<Bytes, Status>> + Send>>;

/// The source of a request's bytes.
enum Source {
    Wire(Incoming),
    Local(LocalMessages),
}

impl std::fmt::Debug for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Wire(_) => "Wire",
            Self::Local(_) => "Local",
        })
    }
}

impl Source {
    const fn wire(&self) -> Option<&Incoming> {
        match self {
            Self::Wire(body) => Some(body),
            Self::Local(_) => None,
        }
    }

    /// Polls for the next chunk, or for `None` at the end of the request.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        let body = match self {
            Self::Wire(body) => body,
            Self::Local(stream) => return stream.poll_next_unpin(cx),
        };
        loop {
            match ready!(Pin::new(&mut *body).poll_frame(cx)) {
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        return Poll::Ready(Some(Ok(data)));
                    }
                }
                Some(Err(error)) => return Poll::Ready(Some(Err(transport_error(&error)))),
                None => return Poll::Ready(None),
            }
        }
    }
}

/// A shared flag that is set while the reader of a request waits with no partial message buffered.
#[derive(Clone, Debug, Default)]
pub struct BoundaryFlag(Arc<AtomicBool>);

impl BoundaryFlag {
    /// Returns whether the reader is at a message boundary.
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Clears the flag until the next read has to wait.
    pub fn clear(&self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

type DecompressionJob = Job<Result<Option<Bytes>, Status>>;

/// The progress of decompressing a message, whose size is unknown beforehand.
#[derive(Debug, Default)]
struct Decompression {
    /// Whether the content has turned out not to be small.
    is_large: bool,
    job: Option<Box<DecompressionJob>>,
}

/// The offloaded decoding of a message, whose type only the caller knows.
type Decoding = Job<Result<(Box<dyn Any + Send>, usize), Status>>;

/// An incremental reader of a request's messages.
///
/// It buffers at most one message beyond what the transport has delivered. Declared lengths are
/// limited to `max`, and a large message first waits for memory.
#[derive(Debug)]
pub struct Messages {
    source: Source,
    /// Bytes received but not yet consumed.
    buffer: Bytes,
    encoding: Encoding,
    max: usize,
    /// The memory of the current message. It is released when the next one is read.
    pub(super) upload: Upload,
    /// Whether the current message has been returned.
    is_taken: bool,
    /// Whether the call may hold its message indefinitely.
    pub(super) is_long_lived: bool,
    boundary: Option<BoundaryFlag>,
    decompression: Decompression,
    decoding: Option<Box<Decoding>>,
}

impl Messages {
    /// Creates a reader for messages of at most `max` bytes.
    pub fn new(body: Incoming, encoding: Encoding, max: usize) -> Self {
        Self::from_source(Source::Wire(body), encoding, max)
    }

    /// Creates a reader for in-process messages of at most `max` bytes.
    pub fn local(messages: LocalMessages, max: usize) -> Self {
        Self::from_source(Source::Local(messages), Encoding::Identity, max)
    }

    fn from_source(source: Source, encoding: Encoding, max: usize) -> Self {
        Self {
            source,
            buffer: Bytes::new(),
            encoding,
            max,
            upload: Upload::default(),
            is_taken: false,
            is_long_lived: false,
            boundary: None,
            decompression: Decompression::default(),
            decoding: None,
        }
    }

    /// Returns a flag that from now on tracks whether the reader is at a message boundary.
    pub fn boundary_flag(&mut self) -> BoundaryFlag {
        self.boundary.get_or_insert_default().clone()
    }

    /// Polls until a read would find bytes, an error or the end of the request. The bytes stay
    /// buffered for that read. Any source other than HTTP/2 counts as ready.
    pub fn poll_input(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        // Only an HTTP/2 body repeats its error or its end for the read that follows.
        if let Source::Wire(Incoming::Http2(body)) = &mut self.source
            && self.buffer.is_empty()
            && let Some(Ok(frame)) = ready!(Pin::new(body).poll_frame(cx))
        {
            self.buffer = frame.into_data().unwrap_or_default();
        }
        Poll::Ready(())
    }

    /// Returns the first chunk of an HTTP/2 request if it has arrived, without consuming it.
    /// [`Self::poll_input`] or a read must follow, to register the task's waker.
    pub fn peek(&mut self) -> &[u8] {
        let _ = self.poll_input(&mut Context::from_waker(Waker::noop()));
        &self.buffer
    }

    /// Consumes the first `count` bytes that [`Self::peek`] returned.
    pub fn skip(&mut self, count: usize) {
        self.buffer.advance(count);
    }

    /// Returns whether the request is known to be complete and fully consumed.
    pub fn is_finished(&self) -> bool {
        self.buffer.is_empty() && matches!(&self.source, Source::Wire(body) if body.is_end_stream())
    }

    /// Returns the next message and its wire length, or `None` after the last one. Cancel-safe.
    pub async fn next<M: Message + Default + 'static>(
        &mut self,
    ) -> Result<Option<(M, usize)>, Status> {
        loop {
            if let Some(job) = &mut self.decoding {
                let decoded = job.await;
                self.decoding = None;
                let (message, length) = decoded??;
                let message = message
                    .downcast()
                    .expect("a stream has one type of request");
                return Ok(Some((*message, length)));
            }
            let Some((bytes, length)) = self.next_encoded().await? else {
                return Ok(None);
            };
            let size = bytes.len();
            if size <= SMALL_BYTES {
                return Ok(Some((decode_copying(bytes)?, length)));
            }
            let decode = move || {
                let message: Box<dyn Any + Send> = Box::new(decode_copying::<M>(bytes)?);
                Ok((message, length))
            };
            self.decoding = Some(Box::new(offload::run(self.upload.client(), size, decode)));
        }
    }

    /// Returns the next message, decompressed but not decoded, and its wire length, or `None` after
    /// the last one. Cancel-safe.
    pub async fn next_encoded(&mut self) -> Result<Option<(Bytes, usize)>, Status> {
        poll_fn(|cx| {
            let message = self.poll_encoded(cx);
            if let Some(body) = self.source.wire().and_then(Incoming::as_http2) {
                body.set_unprocessed(message.is_pending());
            }
            message
        })
        .await
    }

    /// Waits for room for `overhead` more bytes, which the current message needs once it is decoded.
    pub async fn reserve_decoded(&mut self, length: usize, overhead: usize) -> Result<(), Status> {
        let needed = COPIES * length + overhead;
        poll_fn(|cx| self.upload.poll_room(cx, needed, length)).await?;
        Ok(())
    }

    fn poll_encoded(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<(Bytes, usize)>, Status>> {
        if std::mem::take(&mut self.is_taken) {
            self.upload.release();
        }
        let Some(length) = ready!(self.poll_complete(cx))? else {
            return Poll::Ready(Ok(None));
        };
        let plain = match self.buffer[0] {
            1 => Some(ready!(self.poll_decompress(cx, length))?),
            _ => None,
        };
        self.buffer.advance(HEADER_BYTES);
        let wire = self.buffer.split_to(length);
        let plain = plain.unwrap_or(wire);
        self.is_taken = true;
        self.upload.complete(COPIES * plain.len());
        if self.is_long_lived {
            self.upload.keep_indefinitely()?;
        }
        Poll::Ready(Ok(Some((plain, length))))
    }

    /// Polls until the buffer starts with a complete message, and returns its length.
    fn poll_complete(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<usize>, Status>> {
        loop {
            if let Some(BoundaryFlag(boundary)) = &self.boundary {
                boundary.store(false, Ordering::Relaxed);
            }
            if let Some(length) = self.declared_length()? {
                // The decompressed size is unknown, and a holder must not have to wait for more.
                let is_compressed = self.buffer[0] == 1 && length > SMALL_BYTES;
                let needed = if is_compressed { self.max } else { length };
                let is_new = ready!(self.poll_room(cx, needed))?;
                match (HEADER_BYTES + length).saturating_sub(self.buffer.len()) {
                    0 => return Poll::Ready(Ok(Some(length))),
                    missing if is_new => self.expect(missing),
                    _ => {}
                }
            }
            if let Some(BoundaryFlag(boundary)) = &self.boundary {
                boundary.store(self.buffer.is_empty(), Ordering::Relaxed);
            }
            let Poll::Ready(next) = self.source.poll_next(cx) else {
                return self
                    .upload
                    .poll_stall(cx, self.buffer.len(), self.source.wire())
                    .map(Err);
            };
            let reason = match next {
                Some(data) => {
                    self.append(data?);
                    continue;
                }
                None if self.buffer.is_empty() => return Poll::Ready(Ok(None)),
                None if self.buffer.len() < HEADER_BYTES => "EOF",
                None => "unexpected EOF",
            };
            return Poll::Ready(Err(Status::new(Code::Unknown, reason)));
        }
    }

    /// Polls for the memory of the next message; see [`Upload::poll_room`].
    fn poll_room(&mut self, cx: &Context<'_>, needed: usize) -> Poll<Result<bool, Status>> {
        let uncounted = match self.source {
            // HTTP/2 still counts the buffered bytes as unread.
            Source::Wire(Incoming::Http2(_)) => 0,
            _ => self.buffer.len(),
        };
        self.upload.poll_room(cx, needed, uncounted)
    }

    /// Allocates the `missing` bytes of the current message, and lets the client send them.
    fn expect(&mut self, missing: usize) {
        let mut whole = BytesMut::with_capacity(self.buffer.len() + missing);
        whole.extend_from_slice(&self.buffer);
        self.buffer = whole.freeze();
        if let Some(body) = self.source.wire() {
            body.expect(missing);
        }
    }

    /// Returns the declared length of the next message, once its header has arrived.
    fn declared_length(&self) -> Result<Option<usize>, Status> {
        let Some(header) = self.buffer.first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        if header[0] > 1 {
            let text = format!("grpc: received unexpected payload format {}", header[0]);
            return Err(Status::new(Code::Internal, text));
        }
        let length = u32::from_be_bytes([header[1], header[2], header[3], header[4]]) as usize;
        if length > self.max {
            let text = format!(
                "grpc: received message larger than max ({length} vs. {})",
                self.max
            );
            return Err(Status::new(Code::ResourceExhausted, text));
        }
        Ok(Some(length))
    }

    /// Buffers `data`. Only messages that span several chunks are copied.
    fn append(&mut self, data: Bytes) {
        if self.buffer.is_empty() {
            self.buffer = data;
            return;
        }
        let mut joined = std::mem::take(&mut self.buffer)
            .try_into_mut()
            .unwrap_or_else(|shared| BytesMut::from(&shared[..]));
        joined.extend_from_slice(&data);
        self.buffer = joined.freeze();
    }

    /// Decompresses the buffered message of `length` bytes. Its size is unknown beforehand, so one
    /// that turns out not to be small waits for room for the maximum.
    fn poll_decompress(
        &mut self,
        cx: &mut Context<'_>,
        length: usize,
    ) -> Poll<Result<Bytes, Status>> {
        if self.encoding == Encoding::Identity {
            let text = "grpc: compressed flag set with identity or empty encoding";
            return Poll::Ready(Err(Status::new(Code::Internal, text)));
        }
        // A long message has its room already.
        if length <= SMALL_BYTES && !self.decompression.is_large {
            if let Some(plain) = ready!(self.poll_decompress_within(cx, length, SMALL_BYTES))? {
                return Poll::Ready(Ok(plain));
            }
            self.decompression.is_large = true;
        }
        ready!(self.poll_room(cx, self.max))?;
        let plain = ready!(self.poll_decompress_within(cx, length, self.max))?;
        self.decompression.is_large = false;
        Poll::Ready(plain.ok_or_else(|| {
            let text = format!(
                "grpc: received message after decompression larger than max {}",
                self.max
            );
            Status::new(Code::ResourceExhausted, text)
        }))
    }

    /// Runs [`decompress`] on the buffered message, and offloads that unless both sizes are small.
    fn poll_decompress_within(
        &mut self,
        cx: &mut Context<'_>,
        length: usize,
        limit: usize,
    ) -> Poll<Result<Option<Bytes>, Status>> {
        let wire = self.buffer.slice(HEADER_BYTES..HEADER_BYTES + length);
        if length <= MAX_INLINE_GZIP_BYTES && limit <= SMALL_BYTES {
            return Poll::Ready(decompress(&wire, limit));
        }
        let client = self.upload.client();
        let start = || {
            Box::new(offload::run(client, length, move || {
                decompress(&wire, limit)
            }))
        };
        let job = self.decompression.job.get_or_insert_with(start);
        let result = ready!(Pin::new(job).poll(cx));
        self.decompression.job = None;
        Poll::Ready(result?)
    }
}

/// Decompresses a message. Returns `None` if the result is longer than `limit` bytes.
fn decompress(wire: &[u8], limit: usize) -> Result<Option<Bytes>, Status> {
    let mut plain = Vec::new();
    let mut decoder = flate2::read::MultiGzDecoder::new(wire).take(limit as u64 + 1);
    if let Err(error) = decoder.read_to_end(&mut plain) {
        let text = format!("grpc: failed to decompress the received message: {error}");
        return Err(Status::new(Code::Internal, text));
    }
    Ok((plain.len() <= limit).then(|| plain.into()))
}

/// Decodes a message that shares its large fields with `bytes`.
pub fn decode<M: Message + Default + 'static>(bytes: &Bytes) -> Result<M, Status> {
    M::decode(bytes.clone()).or_else(|error| decode_deep_txn(bytes.clone(), &error))
}

/// Decodes a request on a stream. Those are short, so copying their fields is cheaper than sharing the
/// buffer.
fn decode_copying<M: Message + Default + 'static>(bytes: Bytes) -> Result<M, Status> {
    M::decode(&bytes[..]).or_else(|error| decode_deep_txn(bytes, &error))
}

/// Retries a failed decode with a higher nesting limit if the message is a transaction. Otherwise
/// converts `error` into a status.
fn decode_deep_txn<M: Default + 'static>(bytes: Bytes, error: &DecodeError) -> Result<M, Status> {
    let mut message = M::default();
    let any: &mut dyn Any = &mut message;
    if let Some(txn) = any.downcast_mut::<pb::TxnRequest>() {
        match api::decode_txn(bytes) {
            Ok(decoded) => {
                *txn = decoded;
                return Ok(message);
            }
            // Every nesting level counts as an operation.
            Err(TxnError::TooDeep) => return Err(api::Error::TooManyOps.into()),
            Err(TxnError::Malformed(_)) => {}
        }
    }
    Err(Status::new(
        Code::Internal,
        format!("grpc: error unmarshalling request: {error}"),
    ))
}

/// Returns the status for a stream that the client reset or whose connection broke.
fn transport_error(error: &Interrupted) -> Status {
    tracing::debug!(%error, "a request ended early");
    Status::new(Code::Cancelled, "context canceled")
}

/// Maximum size of a sent message. Clients store the length in an `i32`.
const MAX_SEND_BYTES: usize = i32::MAX as usize;

/// Rejects a message that is too large to send, with grpc-go's error message.
pub fn check_sendable(length: usize) -> Result<(), Status> {
    if length <= MAX_SEND_BYTES {
        return Ok(());
    }
    let text =
        format!("grpc: trying to send message larger than max ({length} vs. {MAX_SEND_BYTES})");
    Err(Status::new(Code::ResourceExhausted, text))
}

/// Returns the first message in `data` if it is complete and uncompressed.
pub fn first_complete_message(data: &[u8]) -> Option<&[u8]> {
    let (header, rest) = data.split_first_chunk::<HEADER_BYTES>()?;
    let [0, length @ ..] = *header else {
        return None;
    };
    rest.get(..u32::from_be_bytes(length) as usize)
}

/// Encodes a message with its frame header.
pub fn encode(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    // Varints are written byte by byte, and `BytesMut` would cost a function call for each.
    let mut buffer = Vec::with_capacity(HEADER_BYTES + length);
    put_header(&mut buffer, length);
    // The buffer has exactly the required capacity.
    message.encode_raw(&mut buffer);
    buffer.into()
}

/// Returns the header of an uncompressed message.
pub fn header(length: usize) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[1..].copy_from_slice(&(length as u32).to_be_bytes());
    header
}

/// Writes the header of an uncompressed message.
pub fn put_header(buffer: &mut impl BufMut, length: usize) {
    buffer.put_slice(&header(length));
}

/// Writes the header of an uncompressed message into the room at its start.
pub fn fill_header(framed: &mut [u8]) {
    let (room, message) = framed.split_at_mut(HEADER_BYTES);
    room.copy_from_slice(&header(message.len()));
}
