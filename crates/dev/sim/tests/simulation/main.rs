//! Tests that run simulated clusters.
//!
//! `scripts/test.sh --rest` runs `fixed_seeds` and `injected_bugs` at the lowest priority, concurrently with
//! the other tests. They must therefore not depend on real time.

mod fixed_seeds;
mod garbling;
mod injected_bugs;
mod real;
mod scripts;

/// The system's allocator would take a sixth of a simulation's time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
