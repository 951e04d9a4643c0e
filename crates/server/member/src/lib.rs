//! A cluster member: its shared state, its background tasks, and its client and peer APIs.
//!
//! [`Member`] is what all frontends share, and `log` is its way to Raft.
//! `applying` is the only writer of the replicated state,
//! and `tasks` has the periodic tasks. [`Loaded`] assembles them with the [`extension`]s.
//! [`os::ThreadedMember`] runs the result on real threads and sockets, and crate `sim` runs it on
//! simulated clocks, disks and networks.
//!
//! Architecture invariants:
//!
//! * Nothing here knows gRPC, HTTP, bbolt's pages or the WAL's frames.
//! * Nothing here knows a particular extension.
//! * Time, tasks and peers are reached only through [`Runtime`] and [`Network`], so the simulator runs every decision.

// Tests use real files, clocks and threads.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod applying;
mod assembly;
#[cfg(test)]
mod boot_tests;
mod compat;
mod corruption;
mod event;
pub mod extension;
mod files;
mod leadership;
mod leases;
mod log;
mod member;
mod network;
mod no_space;
mod observers;
pub mod os;
mod peer_api;
mod peers;
mod permitted;
mod propose;
mod renewals;
mod rpc;
mod runtime;
mod serving;
mod settings;
mod snapshot;
mod space;
mod tasks;
mod write_gate;

pub use applying::applier::ApplyObserver;
pub use applying::scheduling::ApplyThread;
pub use applying::state::token_provider;
pub use assembly::{Environment, Loaded, StartHub, Started};
pub use event::Event;
pub use leadership::LeaderReceiver;
pub use log::waiter::Wakeups;
pub use member::Member;
pub use network::{Network, PeerFuture};
pub use observers::{COMMIT_FAILED, DiskObserver, WAL_FAILED};
pub use runtime::Runtime;
pub use serving::log_serving_status;
pub use settings::{Intervals, Limits, Settings};

use log::waiter::WakeBatch;
use peers::PeerSink;
use tasks::disk_read_pool::DiskReadPool;
use tasks::large_range_pool::LargeRangePool;
