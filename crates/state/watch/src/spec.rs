//! The parameters of a watch create request.

use api::etcdserverpb::WatchCreateRequest;
use bytes::Bytes;

use crate::item::Filters;

/// The keys that a watcher watches, and its options.
#[derive(Debug, Clone, Default)]
pub struct WatchSpec {
    /// The requested ID, which must be unique in the stream. 0 selects the next free one.
    pub id: i64,
    /// First key; empty means the smallest one.
    pub key: Bytes,
    /// The range end, as in requests: empty for `key` alone, or a single zero byte for no upper
    /// bound.
    pub end: Bytes,
    /// The first revision to deliver. 0 means the one after the current revision.
    pub start_revision: i64,
    /// The event types to filter out.
    pub filters: Filters,
    /// Include each event's previous pair.
    pub prev_kv: bool,
    /// Send periodic progress notifications while there are no events.
    pub progress_notify: bool,
    /// Allow large responses to be fragmented.
    pub fragment: bool,
}

impl From<WatchCreateRequest> for WatchSpec {
    fn from(request: WatchCreateRequest) -> Self {
        // Values of the protobuf `FilterType` enum. Unknown values are ignored.
        const NO_PUT: i32 = 0;
        const NO_DELETE: i32 = 1;
        Self {
            filters: Filters {
                no_put: request.filters.contains(&NO_PUT),
                no_delete: request.filters.contains(&NO_DELETE),
            },
            id: request.watch_id,
            key: request.key,
            end: request.range_end,
            start_revision: request.start_revision,
            prev_kv: request.prev_kv,
            progress_notify: request.progress_notify,
            fragment: request.fragment,
        }
    }
}
