//! The integration tests, in one binary to save build time.

mod port_zero;
mod version;
