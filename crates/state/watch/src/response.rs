//! Conversion of stream items to `WatchResponse` messages.

use api::RawKv;
use api::etcdserverpb::{ResponseHeader, WatchResponse};
use api::mvccpb;
use prost::Message;

use crate::history::{History, HistoryError};
use crate::item::{Body, Events, WatchItem};
use crate::{Event, EventKind};

impl WatchItem {
    /// Returns the messages for this item, in order. `header` provides the cluster ID, member ID
    /// and term; the revision is set here.
    ///
    /// If the watcher requested fragmentation, a response of `fragment_bytes` or more is split
    /// between events, so that each fragment is below the limit unless it holds a single event.
    /// Fragments must not be interleaved with other messages of the stream.
    ///
    /// Requested previous pairs that the events lack are read from `history`. Fails with
    /// [`HistoryError::Repairing`] while one of them is being repaired; the caller retries shortly.
    pub fn responses(
        &self,
        header: ResponseHeader,
        history: &dyn History,
        fragment_bytes: usize,
    ) -> Result<Vec<WatchResponse>, HistoryError> {
        let mut response = WatchResponse {
            header: Some(ResponseHeader {
                revision: self.revision,
                ..header
            }),
            watch_id: self.watch_id,
            ..WatchResponse::default()
        };
        match &self.body {
            Body::Created => response.created = true,
            Body::Rejected { reason } => {
                response.created = true;
                response.canceled = true;
                response.cancel_reason = reason.to_string();
            }
            Body::Progress => {}
            Body::Canceled => response.canceled = true,
            Body::Compacted { compact_revision } => {
                response.canceled = true;
                response.compact_revision = *compact_revision;
            }
            Body::Corrupt => {
                response.canceled = true;
                api::Error::Corrupt
                    .text()
                    .clone_into(&mut response.cancel_reason);
            }
            Body::Events(events) => {
                response.events = messages(events, history)?;
                if events.fragment {
                    return Ok(split_into_fragments(response, fragment_bytes));
                }
            }
        }
        Ok(vec![response])
    }
}

/// The previous pair that an event is sent with.
#[derive(Clone, Copy, Debug)]
pub enum Previous<'e> {
    /// The event is sent without one.
    None,
    /// The event carries it, even after a compaction, as on a member that catches up after a long
    /// pause. This matters because clients such as Kubernetes abort a watch if `prev_kv` is missing.
    Known(&'e RawKv),
    /// It must be read from the store at this revision.
    Stored(i64),
}

impl Events {
    /// Returns the events in order, each with the key's pair at the previous revision if the
    /// watcher needs it. That pair is never the result of a change in the same transaction.
    pub fn with_previous(&self) -> impl Iterator<Item = (&Event, Previous<'_>)> {
        self.parts.iter().flat_map(move |part| {
            let is_wanted = self.prev_kv && part.revision > self.compacted;
            part.iter().map(move |event| {
                let previous = match &event.prev {
                    _ if !is_wanted || event.create => Previous::None,
                    Some(prev) if event.sub == 0 || prev.mod_revision() < part.revision => {
                        Previous::Known(prev)
                    }
                    _ => Previous::Stored(part.revision - 1),
                };
                (event, previous)
            })
        })
    }
}

fn messages(events: &Events, history: &dyn History) -> Result<Vec<mvccpb::Event>, HistoryError> {
    let message = |(event, previous): (&Event, Previous<'_>)| {
        let kind = match event.kind {
            EventKind::Put => mvccpb::event::EventType::Put,
            EventKind::Delete => mvccpb::event::EventType::Delete,
        };
        let prev_kv = match previous {
            Previous::None => None,
            Previous::Known(prev) => Some(prev.clone()),
            Previous::Stored(revision) => history.try_kv_at(&event.key, revision)?,
        };
        Ok(mvccpb::Event {
            r#type: kind as i32,
            kv: Some(event.kv.clone()),
            prev_kv,
        })
    };
    events.with_previous().map(message).collect()
}

/// Splits a response into fragments below the limit. All but the last have `fragment` set.
fn split_into_fragments(response: WatchResponse, limit: usize) -> Vec<WatchResponse> {
    if response.events.len() < 2 || response.encoded_len() < limit {
        return vec![response];
    }
    let empty = WatchResponse {
        events: Vec::new(),
        fragment: true,
        ..response.clone()
    };
    let base = empty.encoded_len();
    let mut fragments = vec![empty.clone()];
    let mut size = base;
    for event in response.events {
        let length = event.encoded_len();
        // One byte for the field tag.
        let event_size = 1 + prost::length_delimiter_len(length) + length;
        let mut current = fragments.len() - 1;
        if size + event_size >= limit && !fragments[current].events.is_empty() {
            fragments.push(empty.clone());
            current += 1;
            size = base;
        }
        size += event_size;
        fragments[current].events.push(event);
    }
    if let Some(last) = fragments.last_mut() {
        last.fragment = false;
    }
    fragments
}
