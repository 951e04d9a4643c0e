//! From the files of a data directory, from founders or from a running cluster to the state a member starts from
//! (docs/operating/install.md).
//!
//! Architecture invariant: nothing here knows the running member.

// Members are asked for some time only, and v2 keys may have ended.
#![allow(clippy::disallowed_methods)]

mod boot;
mod checks;
mod datadir;
mod files;
mod force;
mod founders;
mod identity;
mod join;
mod markers;
mod members;
mod short_log;
mod v2_keys;

pub use boot::{Boot, Bootstrap, Observers};
pub use datadir::{CONDEMNED, DataDir};
pub use founders::listed_founders;
pub use join::is_old;
pub use markers::Marker;
pub use members::{members_of, read_store};
