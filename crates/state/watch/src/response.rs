//! Conversion of stream items to `WatchResponse` messages.

use std::sync::Arc;

use api::etcdserverpb::{ResponseHeader, WatchResponse};
use prost::Message as _;

use crate::encoder::Encoder;
use crate::history::{History, HistoryError};
use crate::item::{Body, WatchItem};

impl WatchItem {
    /// Returns the messages that an [`Encoder`] produces for this item, decoded. `header` provides
    /// the cluster ID, member ID and term; the revision is set here.
    pub fn responses(
        &self,
        header: ResponseHeader,
        history: Arc<dyn History>,
        fragment_bytes: usize,
    ) -> Result<Vec<WatchResponse>, HistoryError> {
        let head = self.without_events(header);
        let Body::Events(events) = &self.body else {
            return Ok(vec![head]);
        };
        let header = head.header.unwrap_or_default();
        let mut encoder = Encoder::new(
            header,
            self.watch_id,
            events.clone(),
            history,
            fragment_bytes,
        )?;
        let mut responses = Vec::new();
        while let Some(message) = encoder.begin_message(|_, _| ()) {
            let mut bytes = Vec::with_capacity(message.length);
            while encoder.is_in_message() {
                bytes.extend_from_slice(&encoder.next_chunk()?);
            }
            let response = WatchResponse::decode(&bytes[..]);
            responses.push(response.map_err(|error| HistoryError::Store(error.to_string()))?);
        }
        Ok(responses)
    }

    /// Returns this item's message except for its events. `header` provides the cluster ID, member
    /// ID and term.
    pub fn without_events(&self, header: ResponseHeader) -> WatchResponse {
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
            Body::Progress | Body::Events(_) => {}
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
        }
        response
    }
}
