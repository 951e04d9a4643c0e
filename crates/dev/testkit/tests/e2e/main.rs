//! End-to-end tests with real binaries.
//!
//! They share one test binary, so it is linked once and a slow test never leaves the other test
//! threads idle. Select a part by its module path: `cargo test --test e2e faults::sigkill`.

// The tests use real clocks, threads and files.
#![allow(clippy::disallowed_methods)]

// The name under which the example in `clients::client` imports the crate.
extern crate client as stele_client;

mod auth_file;
mod auto_join;
mod backups;
mod clients;
mod compatibility;
mod faults;
mod interop;
mod operations;
mod release;
mod tooling;
