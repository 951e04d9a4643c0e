//! The raft core behind one narrow interface.
//!
//! * [`Node`] is the handle everybody holds; [`Node::start`] starts the consensus thread and the log thread.
//! * [`Steps`] is the work of those threads, for a simulator that runs it itself.
//! * [`Core`] is what the consensus thread drives: a state machine without threads, clock and I/O.
//! * [`LogWriter`] is what the log thread drives: group commit, and snapshots in their place.
//! * [`LogStore`], [`Transport`], [`Apply`], [`ReadSink`] and [`Events`] are what the surroundings provide.
//!
//! Entries, messages and hard states are etcd's ([`api::raftpb`]); the types of crate `raft` stay inside. See
//! `docs/internals/consensus.md` for the rules and `docs/internals/decisions/0001-raft-core.md` for the choice of the crate.
//!
//! Architecture invariant: the data of entries are bytes; nothing here knows etcd's requests.

// The consensus thread owns the member's clock: it turns time into ticks. The core has none.
#![allow(clippy::disallowed_methods)]

mod config;
mod core;
mod driver;
mod error;
mod inbox;
mod log_store;
mod log_thread;
mod node;
mod proposals;
mod reads;
mod rng;
mod rounds;
mod status;
mod steps;
mod storage;
mod transitions;
mod translate;
mod types;
mod window;

pub use config::{Config, Position, Start};
pub use core::Core;
pub use error::{ConfChangeError, Error, Refused, StepError, Stopped, StoreError};
pub use log_store::{LogStore, WalStore};
pub use log_thread::{Job, LogWriter};
pub use node::{
    Apply, Clock, CompactionPause, Events, NoPeers, Node, ReadSink, Ticket, Transport, Wiring,
};
pub use status::Status;
pub use steps::Steps;
pub use types::{
    ApplyBatch, Leadership, LeadershipChange, MemberProgress, Output, Persist, Proposal, ReadError,
    ReadOutcome, Role,
};
