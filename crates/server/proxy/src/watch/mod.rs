//! Watch streams of the gRPC proxy.
//!
//! Every client stream is a [`session`] with a *private* stream to a member. Watchers are created there, so the member
//! checks permissions, replays history and reports errors to that client alone.
//!
//! When several watchers have the same range and options, the proxy opens a [`feed`] for them: one stream with one watcher
//! that starts at the current revision. A watcher that has caught up moves from its private stream to the feed. It moves
//! back, at the revision it has reached, when its client falls behind or the feed fails. A feed keeps no history and is
//! never resumed, so it cannot outlive the member's state that it came from.

mod batch;
mod feed;
mod hub;
mod inbox;
mod progress;
mod session;
mod watcher;

use api::etcdserverpb as pb;
use pb::watch_request::RequestUnion;

pub(crate) use hub::WatchService;

/// The watch ID of responses that concern the whole stream.
const NO_WATCHER: i64 = -1;

fn request(request: RequestUnion) -> pb::WatchRequest {
    pb::WatchRequest {
        request_union: Some(request),
    }
}

fn progress_request() -> pb::WatchRequest {
    request(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}))
}

fn empty_response(header: pb::ResponseHeader, watch_id: i64) -> pb::WatchResponse {
    pb::WatchResponse {
        header: Some(header),
        watch_id,
        ..Default::default()
    }
}
