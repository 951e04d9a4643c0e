//! Chunked encoding of large KV responses. Deferred pairs are read only when the transport polls for
//! them, so a response in flight costs about one chunk.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use api::RawKv;
use api::chunks::{CHUNK_BYTES, Chunker, Owner, field_len};
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use in_flight::{Charge, InFlight};
use member_api::{Kv, Partial};
use tonic::{Code, Status};

use super::frame;
use super::layout::{HasPairs, Layout, Piece, pairs_len};

/// A filter can make a chunk cost many batches, so the encoder yields after this many. It must not
/// yield sooner: the transport would start other responses, and it cannot see unfinished chunks.
const BATCHES_PER_YIELD: usize = 8;

/// Encodes one framed message, a chunk at a time.
#[derive(Debug)]
pub(super) struct Encoder {
    pieces: VecDeque<Piece>,
    length: usize,
    output: Chunker,
    last_key: Vec<u8>,
    /// The pairs in `pieces` and in `output`.
    charge: Charge,
}

impl Encoder {
    /// Fails if the message is too large to send.
    pub fn new(partial: Partial<impl HasPairs>) -> Result<Self, Status> {
        let Layout { mut pieces, length } = Layout::new(partial);
        frame::check_sendable(length)?;
        pieces.push_front(Piece::Encoded(frame::header(length).to_vec().into()));
        let mut encoder = Self {
            pieces: VecDeque::new(),
            length,
            output: Chunker::new(frame::HEADER_BYTES + length),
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

    /// Returns whether more is loaded than ordinary pairs leave behind, as after the first bytes of a
    /// large value.
    fn has_backlog(&self) -> bool {
        let loaded = self.charge.bytes();
        loaded > 2 * CHUNK_BYTES || (loaded > CHUNK_BYTES / 4 && self.charge.pool().is_full())
    }

    fn hold(&mut self, kvs: &[RawKv]) {
        self.charge.set(self.charge.bytes() + pairs_len(kvs));
        if let Some(last) = kvs.last() {
            last.key_slice().clone_into(&mut self.last_key);
        }
    }

    /// Returns the next chunk, or `None` after the last one. The message is incomplete after an
    /// error, and the call must end with it.
    pub async fn next_chunk(&mut self, member: &impl Kv) -> Result<Option<Bytes>, Status> {
        self.output.set_memory_short(self.charge.pool().is_full());
        let mut batches = 0;
        while self.output.has_room(1)
            && let Some(piece) = self.pieces.pop_front()
        {
            match piece {
                Piece::Encoded(bytes) => self.output.put(&bytes),
                Piece::Pairs(field, mut kvs) => {
                    self.put_pairs(field, &mut kvs);
                    if kvs.len() > 0 {
                        self.pieces.push_front(Piece::Pairs(field, kvs));
                        break;
                    }
                }
                Piece::Deferred(field, range, left) => {
                    let kvs = member.read_deferred(&range).await?;
                    self.hold(&kvs);
                    if kvs.len() < left {
                        self.pieces
                            .push_front(Piece::Deferred(field, range, left - kvs.len()));
                    }
                    self.pieces.push_front(Piece::Pairs(field, kvs.into_iter()));
                    batches += 1;
                    if batches % BATCHES_PER_YIELD == 0 {
                        tokio::task::yield_now().await;
                    }
                }
            }
        }
        let chunk = self.output.take();
        self.charge
            .set(self.charge.bytes().saturating_sub(chunk.len()));
        Ok((!chunk.is_empty()).then_some(chunk))
    }

    /// Appends the pairs that fit into the next chunk.
    fn put_pairs(&mut self, field: u32, kvs: &mut std::vec::IntoIter<RawKv>) {
        while let Some(kv) = kvs.as_slice().first()
            && self.output.has_room(field_len(kv.encoded().len()))
        {
            self.output.put_field(field, kv.encoded(), Owner::Response);
            kvs.next();
        }
    }
}

/// The chunks of a unary call's response.
pub struct Chunks {
    /// Each chunk, and whether the encoder has a backlog after it.
    stream: BoxStream<'static, Result<(Bytes, bool), Status>>,
    has_backlog: bool,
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
            Ok::<_, Status>(chunk.map(|chunk| ((chunk, encoder.has_backlog()), (encoder, member))))
        };
        Self::from_stream(futures_util::stream::try_unfold((encoder, member), next).boxed())
    }

    pub(super) fn from_stream(stream: BoxStream<'static, Result<(Bytes, bool), Status>>) -> Self {
        Self {
            stream,
            has_backlog: false,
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

    /// See [`http2::Content::has_backlog`].
    pub(super) const fn has_backlog(&self) -> bool {
        self.has_backlog
    }

    /// Polls for the next chunk, or for the call's final status. Yields to the thread's other
    /// clients after each chunk that leaves no backlog.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, Status>> {
        if std::mem::take(&mut self.must_yield) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let chunk = ready!(self.stream.poll_next_unpin(cx));
        let (chunk, has_backlog) = chunk.unwrap_or_else(|| Err(Status::ok("")))?;
        self.has_backlog = has_backlog;
        self.must_yield = !has_backlog;
        Poll::Ready(Ok(chunk))
    }
}
