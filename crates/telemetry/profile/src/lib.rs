//! Profiles of the running process, in the format of `go tool pprof`
//! (`docs/operating/monitoring.md`).
//!
//! [`cpu`] measures where threads spend their time. [`Table`] encodes arbitrary values with
//! hierarchical paths as a profile, which is how memory and threads are reported.
//!
//! Architecture invariant: this crate knows nothing about the server. Nothing runs, and no signal
//! handler is installed, until a profile is requested.

#![allow(clippy::disallowed_methods)] // Profiling reads the clock and sleeps.

mod builder;
mod cpu;
mod format;
mod memory;
#[cfg(feature = "stacks")]
mod stacks;
#[cfg(not(feature = "stacks"))]
mod stat;
mod table;

pub use cpu::{CpuError, Recording, cpu};
pub use memory::{memory, threads};
pub use table::Table;
