//! The events of one watch response, encoded once for all watchers that receive them.

use api::etcdserverpb as pb;
use api::mvccpb::Event;
use bytes::Bytes;
use prost::Message as _;

use super::empty_response;

/// Largest fragment for watchers that accept fragmented responses.
const MAX_FRAGMENT_BYTES: usize = 2 << 20;

/// At least one event, in revision order, with keys as clients see them.
pub(super) struct Batch {
    pub header: pb::ResponseHeader,
    pub first_revision: i64,
    pub last_revision: i64,
    /// A `WatchResponse` with only its `events` field.
    encoded: Bytes,
}

fn revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, api::RawKv::mod_revision)
}

impl Batch {
    pub fn new(header: pb::ResponseHeader, events: Vec<Event>) -> Self {
        let first_revision = events.first().map_or(0, revision);
        let last_revision = events.last().map_or(0, revision);
        let response = pb::WatchResponse {
            events,
            ..Default::default()
        };
        Self {
            header,
            first_revision,
            last_revision,
            encoded: response.encode_to_vec().into(),
        }
    }

    pub const fn size(&self) -> usize {
        self.encoded.len()
    }

    /// Returns the encoded responses that carry the events at or after revision `from` to one
    /// watcher.
    pub fn responses(&self, watch_id: i64, from: i64, fragment: bool) -> Vec<Vec<u8>> {
        let empty = empty_response(self.header, watch_id);
        if self.first_revision >= from && !(fragment && self.size() > MAX_FRAGMENT_BYTES) {
            // Concatenated protobuf messages decode as one merged message.
            return vec![[&empty.encode_to_vec(), &self.encoded[..]].concat()];
        }
        let all = pb::WatchResponse::decode(self.encoded.clone()).unwrap_or_default();
        let (mut responses, mut current, mut size) = (Vec::new(), empty.clone(), 0);
        for event in all.events.into_iter().filter(|e| revision(e) >= from) {
            if fragment && size > 0 && size + event.encoded_len() > MAX_FRAGMENT_BYTES {
                current.fragment = true;
                responses.push(current.encode_to_vec());
                (current, size) = (empty.clone(), 0);
            }
            size += event.encoded_len();
            current.events.push(event);
        }
        responses.push(current.encode_to_vec());
        responses
    }
}
