//! Direct encoders for parts of the most frequent responses, which avoid building messages first.
//!
//! Concatenating protobuf encodings merges the messages, so this output can be combined with that
//! of `prost`.

use prost::Message as _;
use prost::encoding::{WireType, encode_key, encoded_len_varint};

use crate::RawKv;
use crate::chunks::CHUNK_BYTES;
use crate::etcdserverpb::{ResponseHeader, WatchResponse};

/// Upper bound on the size of a response or event, excluding its key-value pairs.
const OVERHEAD_BYTES: usize = 80;

const HEADER_FIELD: u32 = 1;
const EVENTS_FIELD: u32 = 11;
const EVENT_TYPE_FIELD: u32 = 1;
const EVENT_KV_FIELD: u32 = 2;
const EVENT_PREV_KV_FIELD: u32 = 3;

/// An encoder for a member's response headers. The cluster and member IDs are encoded only once.
#[derive(Clone, Debug)]
pub struct Headers {
    ids: Vec<u8>,
}

impl Headers {
    /// Creates an encoder that uses the IDs of `header`.
    pub fn new(header: &ResponseHeader) -> Self {
        let ids = ResponseHeader {
            revision: 0,
            raft_term: 0,
            ..*header
        };
        Self {
            ids: ids.encode_to_vec(),
        }
    }

    /// Appends a response header as field 1 of the response.
    pub fn put(&self, revision: i64, raft_term: u64, out: &mut Vec<u8>) {
        let state = ResponseHeader {
            revision,
            raft_term,
            ..ResponseHeader::default()
        };
        encode_key(HEADER_FIELD, WireType::LengthDelimited, out);
        put_varint(self.ids.len() + state.encoded_len(), out);
        out.extend_from_slice(&self.ids);
        state.encode_raw(out);
    }

    /// Encodes a `WatchResponse` after `offset` zero bytes. An event is the arguments of [`put_event`].
    /// Returns `None` if one is missing, or if the response may exceed one chunk.
    #[doc(hidden)]
    pub fn small_watch_response<'e>(
        &self,
        offset: usize,
        (revision, raft_term): (i64, u64),
        watch_id: i64,
        events: impl Iterator<Item = Option<(bool, &'e RawKv, Option<&'e RawKv>)>> + Clone,
    ) -> Option<Vec<u8>> {
        let capacity = events
            .clone()
            .try_fold(offset + OVERHEAD_BYTES, |sum, event| {
                let (_, kv, prev) = event?;
                let bytes = kv.encoded().len() + prev.map_or(0, |prev| prev.encoded().len());
                Some(sum + OVERHEAD_BYTES + bytes).filter(|sum| *sum <= CHUNK_BYTES)
            })?;
        let mut out = Vec::with_capacity(capacity);
        out.resize(offset, 0);
        self.put(revision, raft_term, &mut out);
        let response = WatchResponse {
            watch_id,
            ..WatchResponse::default()
        };
        response.encode_raw(&mut out);
        for (deleted, kv, prev) in events.flatten() {
            put_event(deleted, kv, prev, &mut out);
        }
        Some(out)
    }
}

/// Appends an event to an encoded `WatchResponse`.
pub fn put_event(deleted: bool, kv: &RawKv, prev: Option<&RawKv>, out: &mut Vec<u8>) {
    let field_len = |kv: &RawKv| {
        let length = kv.encoded().len();
        1 + encoded_len_varint(length as u64) + length
    };
    let kind = if deleted { 2 } else { 0 };
    encode_key(EVENTS_FIELD, WireType::LengthDelimited, out);
    put_varint(kind + field_len(kv) + prev.map_or(0, field_len), out);
    if deleted {
        encode_key(EVENT_TYPE_FIELD, WireType::Varint, out);
        put_varint(1, out);
    }
    put_pair(EVENT_KV_FIELD, kv, out);
    if let Some(prev) = prev {
        put_pair(EVENT_PREV_KV_FIELD, prev, out);
    }
}

fn put_pair(field: u32, kv: &RawKv, out: &mut Vec<u8>) {
    encode_key(field, WireType::LengthDelimited, out);
    put_varint(kv.encoded().len(), out);
    out.extend_from_slice(kv.encoded());
}

fn put_varint(length: usize, out: &mut Vec<u8>) {
    prost::encoding::encode_varint(length as u64, out);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mvccpb::Event;

    #[test]
    fn matches_prost_encoding() {
        let header = ResponseHeader {
            cluster_id: u64::MAX,
            member_id: 300,
            revision: 0,
            raft_term: 0,
        };
        let headers = Headers::new(&header);
        for (revision, raft_term) in [(0, 0), (1, 2), (i64::MAX, u64::MAX)] {
            for length in [0, 1, 100, 40_000] {
                let kv = RawKv::encode(b"key", 1, 2, 3, &vec![b'v'; length], 4);
                let response = WatchResponse {
                    header: Some(ResponseHeader {
                        revision,
                        raft_term,
                        ..header
                    }),
                    events: [0, 1]
                        .map(|r#type| Event {
                            r#type,
                            kv: Some(kv.clone()),
                            prev_kv: (r#type == 1).then(|| kv.clone()),
                        })
                        .into(),
                    ..WatchResponse::default()
                };
                let mut out = Vec::new();
                headers.put(revision, raft_term, &mut out);
                put_event(false, &kv, None, &mut out);
                put_event(true, &kv, Some(&kv), &mut out);
                assert!(out == response.encode_to_vec());
            }
        }
    }
}
