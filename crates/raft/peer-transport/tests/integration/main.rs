//! The integration tests, in one binary to save build time.
//!
//! The other binaries depend on timing, or start processes that would inherit listeners.

#[path = "../common/mod.rs"]
mod common;

mod codec;
mod members;
