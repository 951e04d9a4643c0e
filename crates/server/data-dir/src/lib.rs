//! The data directory: its layout, owner and markers, the staging of new content, forcing a new
//! cluster, and whether its member may vote (docs/internals/data-directory.md).
//!
//! Architecture invariant: the server and `etcdutl` take these rules from here, so nothing here
//! depends on flags, the network or a running member.

mod error;
mod force;
mod layout;
mod markers;
mod members;
mod owner;
mod paths;
mod prepare;
mod set_aside;
mod staging;
mod voting;

pub use error::Error;
pub use layout::DataDir;
pub use markers::Marker;
pub use members::{SnapshotFile, members_after, members_of, read_store, snapshot_members};
pub use owner::chown_like;
pub use paths::unused_name;
pub use prepare::PrepareError;
pub use staging::{Kept, OtherFiles, Replacement, Stage};
pub use voting::{LOST_VOLUME, ShortLog, Vote, can_elect};
