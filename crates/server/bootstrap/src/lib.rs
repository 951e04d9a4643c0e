//! Member bootstrap: builds a member's initial state from its data directory, from the initial
//! members of a new cluster, or by joining a running cluster (docs/operating/install.md).
//!
//! Architecture invariant: nothing here depends on the running member.

// Requests to peers have timeouts, and v2 keys expire, so this crate reads real clocks.
#![allow(clippy::disallowed_methods)]

mod boot;
mod checks;
mod compat;
mod error;
mod files;
mod identity;
mod initial_members;
mod join;
mod lock;
mod members;
mod page_scan;
mod planning;
mod reclaim;
mod release;
mod restart;
mod wiped;

pub use boot::{Boot, Bootstrap, Observers, Placement};
pub use checks::{DATA_DIVERGED, refused};
pub use data_dir::{DataDir, Gap, Marker, members_of, read_store};
pub use error::StartError;
pub use initial_members::{configured_cluster_to_join, configured_initial_members};
pub use lock::DatabaseLock;
pub use page_scan::DeferredScan;
pub use planning::Grounds;
pub use release::log_release;
