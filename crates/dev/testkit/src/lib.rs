//! End-to-end test harness: etcd binaries, Stele as a child process, command-line and gRPC clients,
//! and a differential runner that sends the same requests to two servers and compares the
//! responses.
//!
//! `docs/internals/testing.md` explains how to run and extend the tests. No released binary links
//! this crate.
//!
//! A test with a prerequisite (Go, network access, root) obtains it through [`need!`]. If it is
//! missing, the test prints `skipped: …` and passes. With `CI=true` it fails instead, so that CI
//! cannot skip tests silently.

// Test code needs real clocks, threads and files without durability.
#![allow(clippy::disallowed_methods)]

pub mod cache;
pub mod certs;
pub mod checked;
pub mod cluster;
pub mod diff;
pub mod etcdctl;
pub mod files;
pub mod grpc;
pub mod guard;
pub mod inject;
pub mod interop;
pub mod isolation_fixture;
pub mod load;
pub mod mocks;
pub mod old;
pub mod own;
pub mod ports;
pub mod pressure;
pub mod proxy;
pub mod raw;
pub mod root;
pub mod s3;
pub mod scrape;
pub mod server;
pub mod signals;
pub mod skip;
pub mod third_party;
pub mod unserved;
pub mod wait;
pub mod web;
pub mod well_behaved;

pub use cluster::Cluster;
pub use etcdctl::{Etcdctl, Output};
pub use interop::Version;
pub use server::{Builder, Server, StartError};
pub use skip::Skip;
