//! One member: its shared state, its background tasks, and what clients and peers can request from it.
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
mod bridge;
mod bulk;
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
mod old_cluster;
mod os;
mod pause;
mod peer_api;
mod peers;
mod pending;
mod promotion;
mod proposer;
mod reads;
mod received;
mod receiving;
mod runtime;
mod sending;
mod serving;
mod settings;
mod snapshots;
mod state;
mod status;
mod turns;
mod versions;
mod waiter;

pub use applier::ApplyObserver;
pub use assembly::{Environment, Loaded, StartHub, Started};
pub use integrity::Scrubber;
pub use launch::{Launch, Running};
pub use member::Member;
pub use network::{Call, Network};
pub use observers::DiskObserver;
pub use runtime::Runtime;
pub use serving::log_serving_status;
pub use settings::{Intervals, Limits, Settings};
pub use turns::ApplyThread;
pub use waiter::Wakeups;

use bulk::Bulk;
use ids::IdGenerator;
use peers::FromPeers;
use pending::Pending;
use reads::Reads;
use waiter::{Wait, Wakes};
