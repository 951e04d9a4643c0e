//! Deterministic cluster simulator: runs whole clusters in one thread and injects network, disk and
//! process faults. The same seed always gives the same run.
//!
//! Each member is the production [`member::Member`], assembled by the same code as in the server:
//! bootstrap, Raft with its fast paths, WAL, database, state machine, leases, ReadIndex, snapshots,
//! versions, learner promotion and all corruption safeguards. Messages pass through the production
//! queues ([`peer_transport::queues`]) in etcd's encoding ([`peer_transport::codec`]). The gRPC frontend and sockets
//! are left out.
//!
//! The simulator supplies the environment: time and clocks, task scheduling, the network, disks and
//! power, memory errors, flags, clients and operators.
//!
//! * [`script`]: a run is a seed and a list of steps, which are client requests, faults and
//!   operator actions. [`generate`] derives a script from a seed, and [`shrink`] reduces a failing
//!   script to a regression test.
//! * [`world`]: simulated time, the event queue and all simulated objects.
//! * [`node`]: one member, as a host with a disk ([`cached::CachedFs`]) and the process on it.
//! * `work` runs the loops that production runs on threads. `operators` and `versions` reconfigure
//!   the cluster. `corruption` corrupts data and checks how members react. `defrag` checks the
//!   turns of automatic defragmentation. `backups` disturbs the backup store and restores from it.
//!   `wipe` takes a member's volume away, and `old_volumes` puts an earlier one back. `deployment`
//!   scales and wipes a cluster that has `--auto-join`, and `neighbor` runs a second one beside it.
//!   `access` seeds a cluster with users, and sends requests that lack permissions.
//! * `trials` hold one fault in place and require progress while it lasts.
//! * [`network`]: connections break, stall, have little bandwidth or are cut in one direction.
//!   Messages are delayed, lost, duplicated and reordered.
//! * [`clients`] send requests and record the responses, and the [`oracle`] records what members
//!   apply and store. [`testkit::checked::check`] then verifies linearizability, watches and
//!   leases. Every call must end, and a refused write must never apply.
//! * [`exercise`] lists the faults and safeguards that a series of runs must reach, and [`garbling`]
//!   lets a fuzzer edit what the extensions send to each other.
//!
//! Each production thread becomes a work item that runs at a random time after it has something to
//! do. The backend and the store keep their threads, but only get work while the simulator's thread
//! waits for them, so nothing runs concurrently.
//!
//! `docs/internals/testing.md` explains how to run the simulator.
//!
//! Runs leave out what no server can survive. A member on an old volume sees no election until a
//! leader has revealed its loss, and random rollbacks need three members. Random runs force a
//! cluster only with `--auto-join`, and never beside an unreachable member that has data.
//!
//! Lost volumes meet membership changes only in the runs with `--auto-join`, which have no backups.
//! A single member's inline writes take no sync time. Clients authenticate as by a certificate's
//! name, because passwords are hashed on real threads.

// Test code may use the real clock, which limits the duration of long runs.
#![allow(clippy::disallowed_methods)]

mod access;
mod activity;
mod backups;
pub mod cached;
pub mod clients;
mod corruption;
pub mod crash_image;
mod defrag;
mod delivery;
mod deployment;
pub mod exercise;
mod finish;
pub mod garbling;
pub mod generate;
mod messages;
mod neighbor;
pub mod network;
pub mod node;
mod old_volumes;
mod operators;
pub mod oracle;
pub mod script;
pub mod shrink;
mod steps;
mod trials;
mod versions;
mod watcher;
mod wipe;
mod withdrawal;
mod work;
pub mod world;

pub use backups::BackupCounts;
pub use script::{Action, InjectedBug, Script, Step};
pub use world::{Report, scratch_dir, simulate};
