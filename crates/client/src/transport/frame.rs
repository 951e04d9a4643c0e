//! gRPC message framing: a compression flag, a 4-byte length and the message.

use api::Code;
use bytes::{BufMut as _, Bytes, BytesMut};
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};

use crate::Status;

const PREFIX_BYTES: usize = 5;
/// Size in bytes at which a part of a message ends, once its last field is complete.
const PART_BYTES: usize = 256 << 10;
/// Factor by which the buffer of a message may exceed the bytes that have arrived. The announced
/// length is untrusted, but a buffer that doubles would copy a large message again and again.
const MAX_RESERVE_FACTOR: usize = 128;

/// Encodes a message with its length prefix.
pub(crate) fn encode(message: &impl Message, limit: usize) -> Result<Bytes, Status> {
    let length = message.encoded_len();
    if length > limit || u32::try_from(length).is_err() {
        return Err(Status::new(
            Code::ResourceExhausted,
            format!("trying to send message larger than max ({length} vs. {limit})"),
        ));
    }
    let mut buffer = BytesMut::with_capacity(PREFIX_BYTES + length);
    buffer.put_u8(0);
    buffer.put_u32(length as u32);
    message
        .encode(&mut buffer)
        .map_err(|error| Status::new(Code::Internal, error.to_string()))?;
    Ok(buffer.freeze())
}

/// Splits a body into messages. A message that arrives in one chunk is not copied.
pub(crate) struct Deframer {
    /// The start of a message that spans several chunks.
    joined: BytesMut,
    /// The rest of the last chunk, which follows `joined`.
    chunk: Bytes,
    limit: usize,
    /// Whether a large message is returned in parts, each of which consists of whole fields.
    pub(crate) in_parts: bool,
    /// The bytes of such a message that have not been returned yet.
    unreturned: usize,
}

impl Deframer {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            joined: BytesMut::new(),
            chunk: Bytes::new(),
            limit,
            in_parts: false,
            unreturned: 0,
        }
    }

    pub(crate) fn push(&mut self, data: Bytes) {
        self.joined.extend_from_slice(&self.chunk);
        self.chunk = data;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.arrived() == 0 && self.unreturned == 0
    }

    fn arrived(&self) -> usize {
        self.joined.len() + self.chunk.len()
    }

    /// Returns the first `length` bytes, which must have arrived, as one slice.
    fn join(&mut self, length: usize) -> &[u8] {
        if self.joined.is_empty() {
            return &self.chunk[..length];
        }
        let missing = length.saturating_sub(self.joined.len());
        self.joined.extend_from_slice(&self.chunk.split_to(missing));
        &self.joined[..length]
    }

    /// Removes the first `length` bytes, which must have arrived.
    fn take(&mut self, length: usize) -> Bytes {
        self.join(length);
        match self.joined.len() {
            0 => self.chunk.split_to(length),
            // The buffer goes with its message, so that an idle stream holds none.
            all if all == length => std::mem::take(&mut self.joined).freeze(),
            _ => self.joined.split_to(length).freeze(),
        }
    }

    /// Returns the next message if it is complete.
    pub(crate) fn next(&mut self) -> Result<Option<Bytes>, Status> {
        if self.unreturned > 0 {
            return Ok(self.next_part());
        }
        let prefix = self.join(self.arrived().min(PREFIX_BYTES));
        let Some(&[flag, a, b, c, d]) = prefix.first_chunk() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        if flag != 0 {
            let text = match flag {
                1 => "grpc: compressed flag set with identity or empty encoding".to_owned(),
                _ => format!("grpc: received unexpected payload format {flag}"),
            };
            return Err(Status::new(Code::Internal, text));
        }
        if length > self.limit {
            return Err(Status::new(
                Code::ResourceExhausted,
                format!(
                    "grpc: received message larger than max ({length} vs. {})",
                    self.limit
                ),
            ));
        }
        if self.in_parts && length > PART_BYTES {
            self.take(PREFIX_BYTES);
            self.unreturned = length;
            return Ok(self.next_part());
        }
        let end = PREFIX_BYTES + length;
        if self.arrived() < end {
            if end / MAX_RESERVE_FACTOR <= self.arrived() {
                self.joined.reserve(end - self.joined.len());
            }
            return Ok(None);
        }
        Ok(Some(self.take(end).slice(PREFIX_BYTES..)))
    }

    fn next_part(&mut self) -> Option<Bytes> {
        let arrived = self.arrived().min(self.unreturned);
        let is_complete = arrived == self.unreturned;
        if arrived < PART_BYTES && !is_complete {
            return None;
        }
        let length = match part_len(self.join(arrived)) {
            // The message is malformed, which decoding reports.
            0 if is_complete => arrived,
            0 => return None,
            length => length,
        };
        self.unreturned -= length;
        Some(self.take(length))
    }
}

/// Returns the length of the whole fields at the start of `bytes` that make up one part.
fn part_len(bytes: &[u8]) -> usize {
    let mut rest = bytes;
    let mut length = 0;
    while length < PART_BYTES
        && let Ok((tag, wire_type)) = decode_key(&mut rest)
        && skip_field(wire_type, tag, &mut rest, DecodeContext::default()).is_ok()
    {
        length = bytes.len() - rest.len();
    }
    length
}

#[cfg(test)]
mod tests {
    use api::etcdserverpb::{PutRequest, RangeResponse};

    use super::*;

    fn message(length: usize) -> PutRequest {
        PutRequest {
            value: vec![7; length].into(),
            ..Default::default()
        }
    }

    #[test]
    fn deframes_at_any_chunk_size() {
        let messages = [message(0), message(3), message(300), message(1)];
        let all: Vec<u8> = messages
            .iter()
            .flat_map(|message| encode(message, 1000).unwrap())
            .collect();
        for step in 1..=all.len() {
            let mut deframer = Deframer::new(1000);
            let mut got = Vec::new();
            for chunk in all.chunks(step) {
                deframer.push(Bytes::copy_from_slice(chunk));
                while let Some(message) = deframer.next().unwrap() {
                    got.push(PutRequest::decode(message).unwrap());
                }
            }
            assert_eq!(got, messages, "cut every {step} bytes");
            assert!(deframer.is_empty());
        }
    }

    #[test]
    fn the_buffer_of_a_large_message_is_in_proportion_and_moves_only_at_first() {
        let encoded = encode(&message(16 << 20), usize::MAX).unwrap();
        let all = [&encoded[..], &encode(&message(1), 9).unwrap()].concat();
        let mut deframer = Deframer::new(usize::MAX);
        let mut chunks = all.chunks(16_384);
        let mut start = std::ptr::null();
        let large = loop {
            deframer.push(Bytes::copy_from_slice(chunks.next().unwrap()));
            if let Some(large) = deframer.next().unwrap() {
                break large;
            }
            let limit = encoded.len().min(MAX_RESERVE_FACTOR * deframer.arrived());
            assert!(deframer.joined.capacity() <= limit + MAX_RESERVE_FACTOR);
            if deframer.arrived() < 1 << 20 {
                start = deframer.joined.as_ptr();
            }
        };
        assert_eq!(large.as_ptr(), start.wrapping_add(PREFIX_BYTES));
        assert_eq!(deframer.joined.capacity(), 0);
    }

    #[test]
    fn parts_add_up_to_their_messages() {
        let pair = |length| api::RawKv::encode(b"k", 1, 1, 1, &vec![7; length], 0);
        let lengths = [1000; 600].into_iter().chain([2 * PART_BYTES, 1]);
        let large = RangeResponse {
            kvs: lengths.map(pair).collect(),
            ..Default::default()
        };
        let all = encode(&large, usize::MAX).unwrap().repeat(2);
        for step in [999, 16_384, all.len()] {
            let mut deframer = Deframer::new(usize::MAX);
            deframer.in_parts = true;
            let mut got = Vec::new();
            for chunk in all.chunks(step) {
                deframer.push(Bytes::copy_from_slice(chunk));
                while let Some(part) = deframer.next().unwrap() {
                    let kvs = RangeResponse::decode(part).unwrap().kvs;
                    assert!(kvs.len() < 300);
                    got.extend(kvs);
                }
            }
            assert!(got.iter().eq(large.kvs.iter().chain(&large.kvs)));
            assert!(deframer.is_empty());
        }
    }

    #[test]
    fn rejects_oversized_message_by_its_prefix() {
        let error = encode(&message(10), 9).unwrap_err();
        assert_eq!(
            error.to_string(),
            "rpc error: code = ResourceExhausted desc = trying to send message larger than max (12 vs. 9)"
        );
        let mut deframer = Deframer::new(9);
        deframer.push(Bytes::from_static(&[0, 255, 255, 255, 255]));
        assert_eq!(
            deframer.next().unwrap_err().message,
            "grpc: received message larger than max (4294967295 vs. 9)"
        );
    }
}
