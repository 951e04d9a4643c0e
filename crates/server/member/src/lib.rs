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
mod consensus_hooks;
mod large_range_pool;
mod cluster;
mod compactor;
mod downgrade;
mod ids;
mod integrity;
mod kv;
mod launch;
mod leadership;
mod lease;
mod maintenance;
mod member;
mod network;
mod observers;
mod compat_3_4;
mod os;
mod pause;
mod peer_api;
mod peers;
mod pending;
mod promotion;
mod proposer;
mod read_index;
mod membership_repair;
mod snapshot_receiver;
mod runtime;
mod snapshot_sender;
mod serving;
mod settings;
mod snapshots;
mod state;
mod status;
mod scheduling;
mod versions;
mod waiter;

pub use applier::ApplyObserver;
pub use assembly::{Environment, Loaded, StartHub, Started};
pub use integrity::Scrubber;
pub use launch::{Launch, Running};
pub use member::Member;
pub use network::{PeerFuture, Network};
pub use observers::DiskObserver;
pub use runtime::Runtime;
pub use serving::log_serving_status;
pub use settings::{Intervals, Limits, Settings};
pub use scheduling::ApplyThread;
pub use waiter::Wakeups;

use large_range_pool::LargeRangePool;
use ids::IdGenerator;
use peers::PeerSink;
use pending::Pending;
use read_index::PendingReads;
use waiter::{Wait, WakeBatch};
