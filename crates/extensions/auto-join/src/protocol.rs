//! The two peer routes and their JSON messages.

use std::sync::Arc;

use data_dir::peer::Status;
use http::StatusCode;
use peer_transport::ClientError;
use peer_transport::routes::{self, Route, RouteResponse};
use primitives::Mutex;
use serde::{Deserialize, Serialize};

/// Maximum size of a status. Each member that was ever removed takes about 20 bytes.
const MAX_STATUS_BYTES: usize = 1 << 20;

/// Responds with the [`Status`] of the process, whether or not it runs a member.
pub(crate) const STATUS_ROUTE: Route = Route {
    needs_cluster_id: false,
    max_response_bytes: MAX_STATUS_BYTES,
    ..Route::get("/members/auto-join")
};

/// Takes the next steps towards making the sender a voter. The body of an error says why it cannot.
pub(crate) const JOIN_ROUTE: Route = Route {
    needs_cluster_id: false,
    max_response_bytes: MAX_STATUS_BYTES,
    ..Route::post("/members/auto-join/request")
};

/// The request on [`JOIN_ROUTE`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JoinRequest {
    pub cluster_id: u64,
    pub id: u64,
    pub name: String,
    pub peer_urls: Vec<String>,
    /// The sender runs as a learner, and has just completed a linearizable read.
    pub has_caught_up: bool,
}

/// Returns a message as JSON.
pub(crate) fn encode(message: &impl Serialize) -> String {
    serde_json::to_string(message).expect("the messages have no maps and no floats")
}

/// Parses a response on [`STATUS_ROUTE`]. Returns `None` if the peer lacks the route.
pub(crate) fn parse_status(response: RouteResponse) -> Result<Option<Status>, ClientError> {
    let parse = |response: RouteResponse| serde_json::from_slice(response.body());
    let status = routes::found(response)?.map(parse).transpose();
    status.map_err(|error| ClientError::InvalidResponse(error.to_string()))
}

/// Returns the reason if a response on [`JOIN_ROUTE`] is a rejection.
pub(crate) fn rejection(response: &RouteResponse) -> Option<String> {
    let reason = || {
        String::from_utf8_lossy(response.body())
            .trim_end()
            .to_owned()
    };
    (!response.status().is_success()).then(reason)
}

/// The status of a process that runs no member. Clones share it.
#[derive(Clone, Debug)]
pub struct Announcement(Arc<Mutex<Status>>);

impl Announcement {
    /// Returns the announcement of a process that has not looked at its data directory yet.
    pub fn starting() -> Self {
        Self(Arc::new(Mutex::new(Status::Starting { cluster_id: None })))
    }

    /// Returns the announcement of a member that was removed.
    pub fn removed() -> Self {
        Self(Arc::new(Mutex::new(Status::Removed)))
    }

    /// Returns whether the process idles after a removal.
    pub fn is_removed(&self) -> bool {
        *self.0.lock() == Status::Removed
    }

    pub(crate) fn set(&self, status: Status) {
        *self.0.lock() = status;
    }

    /// Responds to a request on the peer port.
    pub fn respond(&self, path: &str) -> RouteResponse {
        if STATUS_ROUTE.matches(path) {
            return routes::json(encode(&*self.0.lock()));
        }
        routes::respond(StatusCode::SERVICE_UNAVAILABLE, "no member is running\n")
    }
}
