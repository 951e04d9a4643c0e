//! Client API: the gRPC services, and the HTTP endpoints for health, version, metrics, profiles and
//! the JSON gateway.
//!
//! The member is accessed only through [`member_api::Frontend`], so this crate can be tested against a
//! fake.
//!
//! Architecture invariant: this crate is independent of Raft and of file formats.

// Deadlines and latency metrics need the real clock.
#![allow(clippy::disallowed_methods)]

pub mod grpc;
mod handler;
pub mod http;
mod offload;

pub use handler::{ClientHandler, MetricsHandler, connection, is_grpc, is_urgent};
