//! Support for tests and simulations, which read responses without a transport.

use api::etcdserverpb::{ResponseHeader, WatchResponse};
use prost::Message as _;

use crate::{Body, Encoder, History, HistoryError, WatchItem};

impl WatchItem {
    /// Returns the messages that an [`Encoder`] produces for this item, decoded. `header` provides
    /// the cluster ID, member ID and term; the revision is set here.
    pub fn responses(
        &self,
        header: ResponseHeader,
        history: &dyn History,
        fragment_bytes: usize,
    ) -> Result<Vec<WatchResponse>, HistoryError> {
        let head = self.without_events(header);
        let Body::Events(events) = &self.body else {
            return Ok(vec![head]);
        };
        let header = head.header.unwrap_or_default();
        let mut encoder = Encoder::new(header, self.watch_id, events, history, fragment_bytes)?;
        let mut responses = Vec::new();
        while let Some(message) = encoder.begin_message(|_| []) {
            let mut bytes = Vec::with_capacity(message.length);
            while encoder.is_in_message() {
                bytes.extend_from_slice(&encoder.next_chunk(history)?);
            }
            let response = WatchResponse::decode(&bytes[..]);
            responses.push(response.map_err(|error| HistoryError::Store(error.to_string()))?);
        }
        Ok(responses)
    }
}
