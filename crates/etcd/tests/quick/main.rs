//! The tests of the whole product in the quick tier (`scripts/test.sh`). They need no tool but Cargo.

mod cluster;
mod layers;
mod simulation;

/// The system's allocator would take a sixth of a simulation's time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
