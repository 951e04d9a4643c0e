//! Requests to other members.

mod backup;
mod error;
mod http;
mod integrity;
mod queries;
mod space;

pub use error::{ClientError, ForwardError};
pub use queries::{PeerClient, RemoteCluster};

pub(crate) use error::SendError;
pub(crate) use http::{HttpPool, RequestBody, collect, error_text, full, open, set_target};
