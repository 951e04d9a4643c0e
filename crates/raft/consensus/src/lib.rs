//! Driver for the `raft` crate.
//!
//! * [`Node`] is the public handle; [`Node::start`] spawns the consensus thread, the log thread
//!   and two [`LogReader`]s.
//! * [`Steps`] exposes the work of those threads to a simulator.
//! * [`Core`] is the deterministic state machine that the consensus thread drives. It has no
//!   threads, clock or I/O.
//! * [`LogWriter`] performs the log thread's group commit and orders snapshot records.
//! * [`LogStore`], [`Transport`], [`Apply`], [`ReadSink`] and [`Events`] are implemented by the
//!   caller.
//!
//! Entries, messages and hard states are etcd's ([`api::raftpb`]); the types of the `raft` crate
//! are not exposed. `docs/internals/safety.md` has the order of the outputs and the adaptations to
//! that crate, and `docs/internals/decisions.md` the reasons for choosing it.
//!
//! Architecture invariant: entry data is opaque; this crate knows nothing about etcd's requests.

// The consensus thread reads the clock and converts time into ticks. The core has no clock.
#![allow(clippy::disallowed_methods)]

mod config;
mod core;
mod driver;
mod error;
mod handoff;
mod inbox;
mod log_reader;
mod log_store;
mod log_thread;
mod log_writer;
mod node;
mod proposals;
mod reads;
mod ready_loop;
mod status;
mod steps;
mod storage;
mod transitions;
mod translate;
mod types;
mod window;

pub use config::{Config, Position, Start};
pub use core::{ApplySurvey, Core};
pub use error::{ConfChangeError, Error, ProposalsRejected, StepError, Stopped, StoreError};
pub use handoff::Handoff;
pub use log_reader::LogReader;
pub use log_store::{LogStore, WalStore};
pub use log_writer::{Job, LogWriter};
pub use node::{Apply, Clock, Events, NoPeers, Node, ReadSink, Ticket, Transport, Wiring};
pub use status::Status;
pub use steps::Steps;
pub use types::{
    ApplyBatch, Gate, Leadership, LeadershipChange, LogRead, MemberProgress, NextEntry, Output,
    Persist, Proposal, ReadError, ReadOutcome, Role,
};
pub use wal::Retained;
