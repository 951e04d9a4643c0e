//! Chunked encoding of large KV responses. Deferred pairs are read only when the transport polls for
//! them, so a response in flight costs about one chunk.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use api::RawKv;
use bytes::{BufMut, Bytes, BytesMut};
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use in_flight::{Charge, InFlight};
use member_api::{Kv, Partial};
use prost::encoding::{WireType, encode_key, encode_varint};
use tonic::{Code, Status};

use super::frame;
use super::layout::{HasPairs, Layout, Piece, field_len};

/// Target size of a chunk. A smaller response is encoded at once.
pub(super) const CHUNK_BYTES: usize = 64 * 1024;
/// Target size of a chunk while the memory for responses is exhausted: one HTTP/2 frame.
const SMALL_CHUNK_BYTES: usize = 16 * 1024;

/// A filter can make a chunk cost many batches, so the encoder yields after this many. It must not
/// yield sooner: the transport would start other responses, and it cannot see unfinished chunks.
const BATCHES_PER_YIELD: usize = 8;

/// Encodes one framed message, a chunk at a time.
#[derive(Debug)]
pub(super) struct Encoder {
    pieces: VecDeque<Piece>,
    length: usize,
    /// The length of the framed message after the chunks so far.
    left: usize,
    last_key: Vec<u8>,
    /// The pairs in `pieces`.
    charge: Charge,
}

impl Encoder {
    /// Fails if the message is too large to send.
    pub fn new(partial: Partial<impl HasPairs>) -> Result<Self, Status> {
        let Layout {
            mut pieces, length, ..
        } = Layout::new(partial);
        frame::check_sendable(length)?;
        let mut header = BytesMut::with_capacity(frame::HEADER_BYTES);
        frame::put_header(&mut header, length);
        pieces.push_front(Piece::Encoded(header.freeze()));
        let mut encoder = Self {
            pieces: VecDeque::new(),
            length,
            left: frame::HEADER_BYTES + length,
            last_key: Vec::new(),
            charge: InFlight::responses().charge(0),
        };
        for piece in &pieces {
            if let Piece::Pairs(_, kvs) = piece {
                encoder.hold(kvs.as_slice());
            }
        }
        Ok(Self { pieces, ..encoder })
    }

    /// Returns the length of the message, excluding its frame header.
    pub const fn message_length(&self) -> usize {
        self.length
    }

    /// Returns the key of the last pair of a range, once the range is encoded.
    pub fn last_key(&self) -> &[u8] {
        &self.last_key
    }

    fn hold(&mut self, kvs: &[RawKv]) {
        let bytes: usize = kvs.iter().map(field_len).sum();
        self.charge.set(self.charge.bytes() + bytes);
        if let Some(last) = kvs.last() {
            last.key_slice().clone_into(&mut self.last_key);
        }
    }

    /// Returns the next chunk, or `None` after the last one. The message is incomplete after an
    /// error, and the call must end with it.
    pub async fn next_chunk(&mut self, member: &impl Kv) -> Result<Option<Bytes>, Status> {
        let is_short = self.charge.pool().is_full();
        let max_bytes = if is_short {
            SMALL_CHUNK_BYTES
        } else {
            CHUNK_BYTES
        };
        let (mut chunk, mut batches) = (BytesMut::new(), 0);
        while let Some(piece) = self.pieces.pop_front() {
            let is_full = match piece {
                // A large pair is a chunk of its own, and is not copied.
                Piece::Encoded(bytes) if bytes.len() >= CHUNK_BYTES && chunk.is_empty() => {
                    self.charge
                        .set(self.charge.bytes().saturating_sub(bytes.len()));
                    self.left -= bytes.len();
                    return Ok(Some(bytes));
                }
                Piece::Encoded(bytes) => {
                    self.reserve(&mut chunk, max_bytes);
                    chunk.put_slice(&bytes);
                    chunk.len() >= max_bytes
                }
                Piece::Pairs(field, kvs) => self.put_pairs(field, kvs, &mut chunk, max_bytes),
                Piece::Deferred(field, range, left) => {
                    let kvs = member.read_deferred(&range).await?;
                    if kvs.len() < left {
                        self.pieces
                            .push_front(Piece::Deferred(field, range, left - kvs.len()));
                    }
                    batches += 1;
                    if batches % BATCHES_PER_YIELD == 0 {
                        tokio::task::yield_now().await;
                    }
                    self.hold(&kvs);
                    self.put_pairs(field, kvs.into_iter(), &mut chunk, max_bytes)
                }
            };
            if is_full {
                break;
            }
        }
        self.left -= chunk.len();
        Ok((!chunk.is_empty()).then(|| chunk.freeze()))
    }

    /// Allocates a chunk once, because growing would copy it.
    fn reserve(&self, chunk: &mut BytesMut, bytes: usize) {
        if chunk.is_empty() {
            chunk.reserve(bytes.min(self.left));
        }
    }

    /// Appends pairs to `chunk`, and puts back those that do not fit. Returns whether it is full.
    fn put_pairs(
        &mut self,
        field: u32,
        mut kvs: std::vec::IntoIter<RawKv>,
        chunk: &mut BytesMut,
        max_bytes: usize,
    ) -> bool {
        let (before, mut large) = (chunk.len(), None);
        while large.is_none()
            && let Some(kv) = kvs.as_slice().first()
        {
            let (length, needed) = (kv.encoded().len(), field_len(kv));
            if length < CHUNK_BYTES {
                if !chunk.is_empty() && chunk.len() + needed > max_bytes {
                    break;
                }
                self.reserve(chunk, max_bytes.max(needed));
            }
            encode_key(field, WireType::LengthDelimited, chunk);
            encode_varint(length as u64, chunk);
            match kvs.next().map(RawKv::into_encoded) {
                Some(kv) if length < CHUNK_BYTES => chunk.put_slice(&kv),
                kv => large = kv,
            }
        }
        self.charge
            .set(self.charge.bytes().saturating_sub(chunk.len() - before));
        let is_full = large.is_some() || kvs.len() > 0;
        if kvs.len() > 0 {
            self.pieces.push_front(Piece::Pairs(field, kvs));
        }
        if let Some(large) = large {
            self.pieces.push_front(Piece::Encoded(large));
        }
        is_full
    }
}

/// The chunks of a unary call's response.
pub struct Chunks {
    stream: BoxStream<'static, Result<Bytes, Status>>,
    /// Whether a chunk has been produced since the last yield.
    must_yield: bool,
    resets_if_unavailable: bool,
}

impl std::fmt::Debug for Chunks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Chunks").finish_non_exhaustive()
    }
}

impl Chunks {
    pub(super) fn new(encoder: Encoder, member: Arc<impl Kv + Send + 'static>) -> Self {
        let next = |(mut encoder, member): (Encoder, Arc<_>)| async move {
            let chunk = encoder.next_chunk(&*member).await?;
            Ok::<_, Status>(chunk.map(|chunk| (chunk, (encoder, member))))
        };
        Self::from_stream(futures_util::stream::try_unfold((encoder, member), next).boxed())
    }

    pub(super) fn from_stream(stream: BoxStream<'static, Result<Bytes, Status>>) -> Self {
        Self {
            stream,
            must_yield: false,
            resets_if_unavailable: false,
        }
    }

    /// Ends the call with `REFUSED_STREAM` if it fails with `Unavailable`. grpc-go maps that reset to
    /// `Unavailable`, but reports any status inside a message as `Internal`. It may repeat a refused
    /// call, so the call must not have written anything.
    pub(super) const fn resetting_if_unavailable(mut self, resets: bool) -> Self {
        self.resets_if_unavailable = resets;
        self
    }

    pub(super) fn resets_on(&self, code: Code) -> bool {
        self.resets_if_unavailable && code == Code::Unavailable
    }

    /// Polls for the next chunk, or for the call's final status. Yields to the thread's other
    /// clients after each chunk.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, Status>> {
        if std::mem::take(&mut self.must_yield) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let chunk = ready!(self.stream.poll_next_unpin(cx));
        self.must_yield = true;
        Poll::Ready(chunk.unwrap_or_else(|| Err(Status::ok(""))))
    }
}
