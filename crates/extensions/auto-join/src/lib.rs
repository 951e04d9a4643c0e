//! `--auto-join`: members with the same flags form a cluster, join it and replace their lost
//! volumes. `docs/internals/safety.md` has the safety argument.
//!
//! * [`arrive`] runs before the member: it supplies the evidence for `data_dir::plan`, executes the steps
//!   that precede the bootstrap, and finds an empty member's place in a cluster.
//! * [`AutoJoin`] is the extension of a running member: it admits others, and gets itself promoted.
//!
//! Architecture invariant: clocks, peers and randomness are arguments, so the simulator runs all of it.

// Optimized tests: the model check runs much longer than it compiles.

mod admission;
mod arrival;
mod credentials;
mod decision;
mod extension;
mod gather;
mod inquiry;
#[cfg(test)]
mod model;
mod objection;
mod placing;
mod protocol;
mod removals;
mod role;
mod startup;
mod wait_log;

pub use arrival::{Arrival, Started};
pub use credentials::{Credentials, clients_need_certificate};
pub use extension::AutoJoin;
pub use objection::BackupStore;
pub use protocol::Announcement;
pub use startup::{Environment, PeerQueries, arrive, explain_removal};
pub use wait_log::log_idle;
