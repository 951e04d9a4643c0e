//! The data directory: its layout, owner and markers, the staging of new content, forcing a new
//! cluster, and the plan of its member's start.
//!
//! Architecture invariant: the server and `etcdutl` take these rules from here, so nothing here
//! depends on flags, the network or a running member.

mod backup_marker;
mod corrupt_records;
mod early_snapshot;
mod error;
mod files;
mod force;
mod fork;
mod join_record;
mod layout;
mod links;
mod local_state;
mod locate;
mod markers;
mod members;
mod owner;
mod paths;
pub mod peer;
mod plan;
mod prepare;
pub mod recovery;
mod removals;
mod set_aside;
mod staging;
mod survey;

pub use backup_marker::BackupMarker;
pub use corrupt_records::{decode_corrupt_list, encode_corrupt_list};
pub use early_snapshot::{AppliedLog, snapshots_before_raft};
pub use error::Error;
pub use fork::{Fork, forks_after_forcing};
pub use join_record::{JoinRecord, JoinStage, member_list};
pub use layout::DataDir;
pub use links::Link;
pub use local_state::{Gap, LocalState};
pub use markers::Marker;
pub use members::{SnapshotFile, members_after, members_of, read_store, snapshot_members};
pub use owner::chown_like;
pub use paths::unused_name;
pub use plan::{Evidence, Intent, Listing, Plan, Question, Refusal, Run, Vote, plan};
pub use prepare::PrepareError;
pub use removals::Removal;
pub use staging::{Kept, OtherFiles, Replacement, Stage, Undo};
pub use survey::{Contents, LogSurvey, Survey};
