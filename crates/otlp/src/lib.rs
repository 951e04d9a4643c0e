//! Spans on their way to an OpenTelemetry collector over gRPC (`docs/operating/monitoring.md`).
//!
//! A [`Tracer`] decides whether a request is traced and takes finished [`Span`]s into a bounded queue; a thread of its
//! own sends them in batches. What does not fit is dropped and counted: tracing never makes a request wait.
//!
//! Architecture invariant: this crate knows nothing of requests. It is a small exporter rather than the crates of
//! OpenTelemetry because those change their interfaces every month and bring far more than the one message that is
//! sent here.

#![allow(clippy::disallowed_methods)] // The edge: spans have times and random ids.

mod context;
mod exporter;
pub mod message;
mod span;
mod tracer;

pub use context::Parent;
pub use message::Value;
pub use span::Span;
pub use tracer::{Config, Observer, Running, Tracer};
