//! The integration tests, in one binary to save build time.
//!
//! `log_lines` is separate because it installs the logger, and `go` because it depends on timing.

#[path = "../common/mod.rs"]
mod common;

mod auto;
mod client_certificates;
mod encodings;
mod files;
mod handshake;
mod host_names;
mod portability;
mod random_chains;
mod revocation_files;
