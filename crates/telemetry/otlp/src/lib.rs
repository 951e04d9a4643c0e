//! OTLP exporter: sends spans to an OpenTelemetry collector over gRPC
//! (`docs/operating/monitoring.md`).
//!
//! A [`Tracer`] decides whether a request is sampled and puts finished [`Span`]s into a bounded
//! queue. A dedicated thread exports them in batches. Spans that do not fit are dropped and
//! counted, so tracing never blocks a request.
//!
//! Architecture invariant: this crate knows nothing about requests. It is a small custom exporter
//! because the OpenTelemetry crates change their APIs every month and include far more than the one
//! message needed here.

#![allow(clippy::disallowed_methods)] // Spans need the real clock and random IDs.

mod context;
mod exporter;
pub mod message;
mod span;
mod target;
mod tracer;
mod variables;

pub use context::Parent;
pub use message::Value;
pub use span::Span;
pub use tracer::{Config, ExporterHandle, Observer, Tracer};
