//! Plain HTTP endpoints: health, version and metrics. The crate `peer-transport` serves the endpoints that
//! members call on each other.
//!
//! `handler` routes by protocol: HTTP/2 goes to gRPC and HTTP/1 comes here.
//! `docs/reference/grpc-api.md` lists the paths and responses.

mod blocking;
mod checks;
mod collect;
mod debug;
mod drain;
mod filter;
mod gateway;
mod health;
mod json;
mod mount;
pub mod path;
mod query;
pub mod reply;
mod routes;
mod table;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub use collect::collect;
pub use debug::{DebugOptions, PPROF, serve_profile};
pub use drain::drain;
pub use filter::Filter;
pub use gateway::{Dialect, Gateway};
pub use mount::Mount;
pub use routes::metrics;
pub use table::paths;

use member_api::Frontend;
use metrics::Metrics;

/// The HTTP endpoints of a member.
#[derive(Debug)]
pub struct Endpoints<F> {
    member: Arc<F>,
    metrics: Arc<Metrics>,
    /// Timeout of the read that `/health` performs.
    request_timeout: Duration,
    debug: DebugOptions,
    /// Logs the first request for the v2 API.
    v2_hint: std::sync::Once,
    /// Set while only the metrics ports are served.
    is_starting: AtomicBool,
}

impl<F: Frontend> Endpoints<F> {
    /// Creates the endpoints of a member. `request_timeout` bounds the read that `/health`
    /// performs.
    pub fn new(member: Arc<F>, metrics: Arc<Metrics>, request_timeout: Duration) -> Arc<Self> {
        Self::with_debug(member, metrics, request_timeout, DebugOptions::default())
    }

    /// Like [`Self::new`], with optional `/debug` endpoints.
    pub fn with_debug(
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
            v2_hint: std::sync::Once::new(),
            is_starting: AtomicBool::new(false),
        })
    }

    /// Sets whether readiness checks fail because the client ports are not served yet.
    pub fn set_starting(&self, is_starting: bool) {
        self.is_starting.store(is_starting, Ordering::Release);
    }
}
