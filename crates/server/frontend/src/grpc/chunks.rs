//! Chunked encoding of large Range responses.

use std::task::{Context, Poll};

use api::RawKv;
use api::etcdserverpb as pb;
use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};

use super::frame;

/// Target size of a chunk.
const CHUNK_BYTES: usize = 64 * 1024;
/// Target size of a chunk while the in-flight limit is exceeded: one HTTP/2 frame.
const SMALL_CHUNK_BYTES: usize = 16 * 1024;
/// Field number of `kvs` in a `RangeResponse`.
const KVS_FIELD: u32 = 2;

/// A `RangeResponse` that is encoded lazily. The key-value pairs remain shared references to the
/// store's buffers until the transport polls for them, so a list in flight costs only one chunk of
/// extra memory.
#[derive(Debug)]
pub struct RangeChunks {
    /// The frame header and the fields before the pairs.
    head: Option<Bytes>,
    kvs: std::vec::IntoIter<RawKv>,
    /// The fields after the pairs.
    tail: Option<Bytes>,
    /// A large pair whose field tag and length ended the previous chunk.
    pending: Option<Bytes>,
    length: usize,
    /// Whether a chunk has been produced since the last yield.
    must_yield: bool,
}

impl RangeChunks {
    /// Prepares a response for chunked encoding. Returns it unchanged as `Err` if it is small
    /// enough to encode at once.
    pub fn try_new(response: pb::RangeResponse) -> Result<Self, pb::RangeResponse> {
        // Check a lower bound first: computing the exact length only pays off for large lists.
        if response
            .kvs
            .iter()
            .map(|kv| kv.encoded().len())
            .sum::<usize>()
            <= CHUNK_BYTES
        {
            return Err(response);
        }
        let length = response.encoded_len();
        let head = pb::RangeResponse {
            header: response.header,
            ..Default::default()
        };
        let tail = pb::RangeResponse {
            more: response.more,
            count: response.count,
            ..Default::default()
        };
        let mut buffer = BytesMut::with_capacity(frame::HEADER_BYTES + head.encoded_len());
        frame::put_header(&mut buffer, length);
        head.encode_raw(&mut buffer);
        Ok(Self {
            head: Some(buffer.freeze()),
            kvs: response.kvs.into_iter(),
            tail: Some(tail.encode_to_vec().into()),
            pending: None,
            length,
            must_yield: false,
        })
    }

    /// Returns the length of the whole message, excluding its frame header.
    pub const fn message_length(&self) -> usize {
        self.length
    }

    /// Yields to the thread's other clients after each chunk.
    pub fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if std::mem::replace(&mut self.must_yield, false) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    /// Returns the next chunk, or `None` after the last one.
    pub fn next_chunk(&mut self) -> Option<Bytes> {
        let chunk = self.encode_next()?;
        self.must_yield = true;
        Some(chunk)
    }

    fn encode_next(&mut self) -> Option<Bytes> {
        if let Some(big) = self.pending.take() {
            return Some(big);
        }
        let max_bytes = if in_flight::InFlight::responses().is_full() {
            SMALL_CHUNK_BYTES
        } else {
            CHUNK_BYTES
        };
        let mut chunk = BytesMut::new();
        if let Some(head) = self.head.take() {
            chunk.reserve(max_bytes);
            chunk.put(head);
        }
        while let Some(kv) = self.kvs.as_slice().first() {
            let length = kv.encoded().len();
            let needed = key_len(KVS_FIELD) + encoded_len_varint(length as u64) + length;
            if chunk.is_empty() {
                // Reserve once, because growing would copy. A large pair follows its length as a
                // separate chunk.
                chunk.reserve(if length < CHUNK_BYTES {
                    max_bytes.max(needed)
                } else {
                    16
                });
            } else if length < CHUNK_BYTES && chunk.len() + needed > max_bytes {
                return Some(chunk.freeze());
            }
            encode_key(KVS_FIELD, WireType::LengthDelimited, &mut chunk);
            encode_varint(length as u64, &mut chunk);
            let kv = self.kvs.next()?.into_encoded();
            if length >= CHUNK_BYTES {
                self.pending = Some(kv);
                return Some(chunk.freeze());
            }
            chunk.put(kv);
        }
        if let Some(tail) = self.tail.take() {
            chunk.put(tail);
        }
        (!chunk.is_empty()).then(|| chunk.freeze())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(sizes: &[usize]) -> pb::RangeResponse {
        let kvs = sizes
            .iter()
            .map(|size| RawKv::encode(b"key", 1, 2, 3, &vec![b'v'; *size], 0))
            .collect();
        let header = pb::ResponseHeader {
            cluster_id: 1,
            member_id: 2,
            revision: 300,
            raft_term: 4,
        };
        pb::RangeResponse {
            header: Some(header),
            kvs,
            more: true,
            count: 1_000_000,
        }
    }

    #[test]
    fn chunks_concatenate_to_the_message() {
        let lists: [&[usize]; 6] = [
            &[70_000],
            &[65_500, 10],
            &[10, 200_000, 10],
            &[1_000; 200],
            &[40_000; 5],
            &[0, 65_536, 65_535, 0],
        ];
        for sizes in lists {
            let response = list(sizes);
            let whole = frame::encode(&response);
            let mut chunks = RangeChunks::try_new(response).unwrap();
            assert_eq!(chunks.message_length() + frame::HEADER_BYTES, whole.len());
            let mut joined = BytesMut::new();
            while let Some(chunk) = chunks.next_chunk() {
                assert!(!chunk.is_empty());
                joined.put(chunk);
            }
            assert_eq!(joined, whole, "{sizes:?}");
        }
    }

    #[test]
    fn splits_small_pairs_into_even_chunks() {
        let mut chunks = RangeChunks::try_new(list(&vec![100; 10_000])).unwrap();
        let mut lengths = Vec::new();
        while let Some(chunk) = chunks.next_chunk() {
            lengths.push(chunk.len());
        }
        let last = lengths.pop();
        assert!(last.is_some());
        assert!(
            lengths
                .iter()
                .all(|length| (CHUNK_BYTES - 200..=CHUNK_BYTES).contains(length)),
            "{lengths:?}"
        );
    }

    #[test]
    fn small_responses_are_not_chunked() {
        let response = list(&[10, 20]);
        assert_eq!(
            RangeChunks::try_new(response.clone()).unwrap_err(),
            response
        );
    }
}
