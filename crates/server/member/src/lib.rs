//! A cluster member: its shared state, its background tasks, and its client and peer APIs.
//!
//! [`Member`] is what all frontends share. The `applier` is the only writer of the replicated state; `background` has the
//! periodic tasks, and `integrity` the safeguards against corrupt data. [`Loaded`] assembles them. [`Launch`] runs the result
//! on the operating system, and crate `sim` runs it on simulated clocks, disks and networks.
//!
//! Architecture invariants:
//!
//! * Nothing here knows gRPC, HTTP, bbolt's pages or the WAL's frames.
//! * Time, tasks and peers are reached only through [`Runtime`] and [`Network`], so the simulator runs every decision.

// Tests use real files, clocks and threads.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod applier;
mod assembly;
mod auth;
mod background;
#[cfg(test)]
mod boot_tests;
mod cluster;
mod compactor;
mod compat_3_4;
mod consensus_hooks;
mod downgrade;
mod ids;
mod integrity;
mod kv;
mod large_range_pool;
mod launch;
mod leadership;
mod lease;
mod maintenance;
mod member;
mod membership_repair;
mod network;
mod observers;
mod os;
mod pause;
mod peer_api;
mod peers;
mod pending;
mod promotion;
mod proposer;
mod read_index;
mod runtime;
mod scheduling;
mod serving;
mod settings;
mod snapshot_receiver;
mod snapshot_sender;
mod snapshots;
mod state;
mod status;
mod versions;
mod waiter;

pub use applier::ApplyObserver;
pub use assembly::{Environment, Loaded, StartHub, Started};
pub use integrity::Scrubber;
pub use launch::{Launch, Running};
pub use member::Member;
pub use network::{Network, PeerFuture};
pub use observers::DiskObserver;
pub use runtime::Runtime;
pub use scheduling::ApplyThread;
pub use serving::log_serving_status;
pub use settings::{Intervals, Limits, Settings};
pub use waiter::Wakeups;

use ids::IdGenerator;
use large_range_pool::LargeRangePool;
use peers::PeerSink;
use pending::Pending;
use read_index::PendingReads;
use waiter::{Wait, WakeBatch};
