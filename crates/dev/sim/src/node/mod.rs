//! Simulated node: a host with a disk and clocks, and the production member that runs on it.

mod clocks;
mod damage;
mod dialer;
mod executor;
mod host;
mod peers;
mod probe;
mod process;
mod start;
mod tampering;
mod waiting;

pub use dialer::StartupPeers;
pub use host::{Host, StartFailure};
pub use peers::{Outgoing, Request, Respond, Target};
pub use process::Process;
pub use start::Flags;
pub use tampering::{LogCopy, VolumeCopy};
pub use waiting::Waiting;

use std::time::Duration;

/// The typical election timeout.
pub const ELECTION_TIMEOUT: Duration = Duration::from_millis(100);
