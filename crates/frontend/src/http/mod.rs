//! What is served beside gRPC: health, versions, metrics. What members ask each other is answered by crate `peer`.
//!
//! `handler` decides by protocol: HTTP/2 is gRPC, HTTP/1 comes here. `docs/reference/grpc-api.md` has the table
//! of paths and answers.

mod checks;
mod debug;
mod drain;
mod filter;
mod gateway;
mod health;
mod json;
pub mod path;
mod query;
pub mod reply;
mod routes;

use std::sync::Arc;
use std::time::Duration;

pub use debug::{DebugOptions, PPROF, profile_of};
pub use filter::Filter;
pub use gateway::Gateway;
pub use routes::metrics;

use metrics::Metrics;
use service::Frontend;

/// What the endpoints need to know beside the member.
#[derive(Debug)]
pub struct Endpoints<F> {
    member: Arc<F>,
    metrics: Arc<Metrics>,
    /// How long a read of `/health` may take.
    request_timeout: Duration,
    debug: DebugOptions,
}

impl<F: Frontend> Endpoints<F> {
    /// Endpoints of a member; `request_timeout` bounds the read behind `/health`.
    pub fn new(member: Arc<F>, metrics: Arc<Metrics>, request_timeout: Duration) -> Arc<Self> {
        Self::with(member, metrics, request_timeout, DebugOptions::default())
    }

    /// As [`Self::new`], with more below `/debug`.
    pub fn with(
        member: Arc<F>,
        metrics: Arc<Metrics>,
        request_timeout: Duration,
        debug: DebugOptions,
    ) -> Arc<Self> {
        Arc::new(Self {
            member,
            metrics,
            request_timeout,
            debug,
        })
    }
}
