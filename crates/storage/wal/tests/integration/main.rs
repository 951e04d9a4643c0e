//! The integration tests, in one binary to save build time.
//!
//! `interop` is separate, because its child processes would inherit file locks.

#[path = "../common/mod.rs"]
mod common;

mod bounds;
mod crash;
mod faults;
mod hostile;
mod read_back;
mod roundtrip;
mod rules;
mod tight_disk;
