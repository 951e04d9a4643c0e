//! The events of one watch response, encoded once for all watchers that receive them.

use api::etcdserverpb as pb;
use api::mvccpb::Event;
use bytes::Bytes;
use in_flight::{Charge, InFlight};
use prost::Message as _;
use prost::encoding::message;

use super::empty_response;

/// Field number of `events` in a `WatchResponse`.
const EVENTS_FIELD: u32 = 11;
/// Largest fragment for watchers that accept fragmented responses.
const MAX_FRAGMENT_BYTES: usize = 2 << 20;

/// At least one event, in revision order, with keys as clients see them.
pub(super) struct Batch {
    pub header: pb::ResponseHeader,
    pub first_revision: i64,
    pub last_revision: i64,
    /// A `WatchResponse` with only its `events` field.
    encoded: Bytes,
    /// The revision of each event, and the offset in `encoded` at which it ends.
    ends: Vec<(i64, usize)>,
    /// Counts the batch once for all streams.
    charge: Charge,
}

/// An encoded response. Concatenated protobuf messages decode as one merged message.
#[derive(Clone)]
pub(super) struct Output {
    pub head: Vec<u8>,
    /// A slice of a batch, which all its watchers share.
    pub events: Bytes,
}

impl Output {
    pub fn new(response: &pb::WatchResponse) -> Self {
        Self {
            head: response.encode_to_vec(),
            events: Bytes::new(),
        }
    }

    pub fn size(&self) -> usize {
        self.head.len() + self.events.len()
    }
}

fn revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, api::RawKv::mod_revision)
}

impl Batch {
    pub fn new(header: pb::ResponseHeader, events: Vec<Event>) -> Self {
        let mut encoded = Vec::with_capacity(message::encoded_len_repeated(EVENTS_FIELD, &events));
        let encode = |event: Event| {
            message::encode(EVENTS_FIELD, &event, &mut encoded);
            (revision(&event), encoded.len())
        };
        let ends: Vec<_> = events.into_iter().map(encode).collect();
        Self {
            header,
            first_revision: ends.first().map_or(0, |(revision, _)| *revision),
            last_revision: ends.last().map_or(0, |(revision, _)| *revision),
            charge: InFlight::responses().charge(encoded.len() + size_of_val(&ends[..])),
            encoded: encoded.into(),
            ends,
        }
    }

    pub const fn size(&self) -> usize {
        self.encoded.len()
    }

    /// Returns whether the proxy is short of memory for responses.
    pub fn is_pool_full(&self) -> bool {
        self.charge.pool().is_full()
    }

    /// Returns the responses that carry the events at or after revision `from` to one watcher.
    pub fn responses(
        &self,
        header: pb::ResponseHeader,
        watch_id: i64,
        from: i64,
        fragment: bool,
    ) -> Vec<Output> {
        let limit = if fragment {
            MAX_FRAGMENT_BYTES
        } else {
            usize::MAX
        };
        let skipped = self.ends.partition_point(|(revision, _)| *revision < from);
        let (sent, mut rest) = self.ends.split_at(skipped);
        let mut start = sent.last().map_or(0, |(_, end)| *end);
        let mut responses = Vec::new();
        while !rest.is_empty() {
            let count = rest.partition_point(|(_, end)| end - start <= limit).max(1);
            let end = rest[count - 1].1;
            rest = &rest[count..];
            let head = pb::WatchResponse {
                fragment: !rest.is_empty(),
                ..empty_response(header, watch_id)
            };
            responses.push(Output {
                events: self.encoded.slice(start..end),
                ..Output::new(&head)
            });
            start = end;
        }
        responses
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_slices_from_the_requested_revision_on() {
        let event = |revision| Event {
            kv: Some(api::RawKv::encode(
                b"k",
                1,
                revision,
                1,
                &vec![0; 900_000],
                0,
            )),
            ..Event::default()
        };
        let batch = Batch::new(
            pb::ResponseHeader::default(),
            [2, 3, 3, 4, 5].map(event).into(),
        );
        let shape = |from, fragment| -> Vec<(Vec<i64>, bool)> {
            let decode = |output: Output| {
                assert!(
                    batch
                        .encoded
                        .as_ptr_range()
                        .contains(&output.events.as_ptr())
                );
                let bytes = [&output.head, &output.events[..]].concat();
                let response = pb::WatchResponse::decode(&bytes[..]).unwrap();
                assert_eq!(response.watch_id, 7);
                (
                    response.events.iter().map(revision).collect(),
                    response.fragment,
                )
            };
            batch
                .responses(batch.header, 7, from, fragment)
                .into_iter()
                .map(decode)
                .collect()
        };
        assert_eq!(shape(0, false), [(vec![2, 3, 3, 4, 5], false)]);
        assert_eq!(shape(4, true), [(vec![4, 5], false)]);
        assert_eq!(shape(3, true), [(vec![3, 3], true), (vec![4, 5], false)]);
    }
}
