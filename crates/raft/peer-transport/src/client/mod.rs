//! Requests to other members.

mod error;
mod http;
mod queries;

pub use error::{ClientError, ForwardError};
pub use queries::{PeerClient, RemoteCluster, unexpected};

pub(crate) use error::SendError;
pub(crate) use http::{HttpPool, RequestBody, collect, error_text, full, open, set_target};
pub(crate) use queries::MAX_RESPONSE_BYTES;
