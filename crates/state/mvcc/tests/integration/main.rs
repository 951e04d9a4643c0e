//! The integration tests, in one binary to save build time.
//!
//! `deferred` is separate because it measures the process's memory pool, `concurrency` because it
//! needs the CPUs, and `interop` because its child processes would inherit file locks.

#![allow(clippy::disallowed_methods)] // The determinism rules do not apply to tests.

#[path = "../common/mod.rs"]
mod common;

mod browse;
mod cache;
mod compaction;
mod compaction_rules;
mod corruption;
mod disks;
mod fixtures;
mod history;
mod model;
mod ranges;
mod replacement;
mod sorting;
mod transactions;
