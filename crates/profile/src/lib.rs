//! Profiles of the running process in the format of `go tool pprof` (`docs/operating/monitoring.md`).
//!
//! [`cpu`] samples where threads spend their time; [`Table`] writes any numbers with a path each as a profile, which
//! is how memory and threads are shown.
//!
//! Architecture invariant: this crate knows nothing of the server. Nothing runs, and no signal is set up, until
//! somebody asks for a profile.

#![allow(clippy::disallowed_methods)] // It measures time and sleeps while it does.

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
