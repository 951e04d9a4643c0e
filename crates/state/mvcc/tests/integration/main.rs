//! The integration tests, in one binary to save build time.
//!
//! `deferred` is separate because it measures the process's memory pool, `concurrency` because it
//! needs the CPUs, and `interop` because its child processes would inherit file locks.

#[path = "../common/mod.rs"]
mod common;

mod browse;
mod compaction;
mod disks;
mod history;
mod model;
mod ranges;
mod regressions;
