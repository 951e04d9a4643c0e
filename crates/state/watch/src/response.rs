//! Conversion of stream items to `WatchResponse` messages.

use api::etcdserverpb::{ResponseHeader, WatchResponse};

use crate::item::{Body, WatchItem};

impl WatchItem {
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
            Body::Progress | Body::Events(_) | Body::Interrupted => {}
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
