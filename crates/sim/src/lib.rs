//! Whole clusters in one process and one thread, from a seed: everything that can go wrong between members and below
//! them does, and the same seed gives the same run.
//!
//! Each member is the production [`member::Member`], assembled by the same code as in the server: bootstrap, raft with its
//! fast paths, WAL, database, state machine, leases, read index, snapshots, versions, learner promotion, and all safeguards
//! against corruption. Messages wait in the production queues ([`peer::queues`]) and travel in etcd's encoding
//! ([`peer::codec`]). The gRPC frontend and the sockets are left out.
//!
//! The simulator provides what is around the members: time and clocks, task scheduling, the network, disks and their power,
//! memory errors, flags, clients and operators.
//!
//! * [`script`]: a run is a seed and a list of steps, things that clients or fate do to members. [`generate`] makes one
//!   from a seed; [`shrink`] makes a short one of one that fails, which can be kept as a test.
//! * [`world`] has the time and what is to happen when, and everything it happens to.
//! * [`node`] is one member: a computer with a disk ([`cached::CachedFs`]), and the process on it.
//! * `work` runs what production runs on threads; `operators` and `versions` change the cluster; `corruption` injects faults
//!   into data and checks the members' reactions.
//! * [`network`] has the connections between members: they break, take nothing for a while, are cut in one direction, and
//!   what they carry is late, lost, doubled and out of order.
//! * [`clients`] ask and watch, and remember what they are told; [`witness`] remembers what members apply, and what
//!   they hold then.
//!   [`testkit::checked::check`] compares: linearizability, watches, leases.
//!
//! Where the product has a thread, a member here has a piece of work that is done at some time after there is something
//! to do. The backend and the store keep their threads, but are only given work while this one waits for them, so nothing
//! happens at the same time as anything else.
//!
//! `docs/internals/testing.md` says how to run it.

// Tests live at the edge: the clock that ends a long run is the real one.
#![allow(clippy::disallowed_methods)]

pub mod cached;
pub mod clients;
mod corruption;
mod finish;
pub mod generate;
mod mail;
pub mod network;
pub mod node;
mod operators;
pub mod remains;
pub mod script;
pub mod shrink;
mod steps;
mod versions;
mod watcher;
pub mod witness;
mod work;
pub mod world;

pub use script::{Broken, Script, Step, What};
pub use world::{Report, place, play};
