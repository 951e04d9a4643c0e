//! The table of the plain HTTP endpoints.
//!
//! Routing looks every path up here, so [`paths`] is complete. The test that calls all routes without
//! credentials relies on that.

use super::checks::{self, Check, Kind};
use super::debug::{self, PPROF};

/// A plain HTTP endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Endpoint {
    Metrics,
    Health,
    /// A probe, or one of its checks.
    Probe(Kind, Option<Check>),
    Version,
    Vars,
    Requests,
    /// The profiles and their index.
    Profiles,
}

/// The endpoints that have a single path.
const FIXED: [(&str, Endpoint); 5] = [
    ("/metrics", Endpoint::Metrics),
    ("/health", Endpoint::Health),
    ("/version", Endpoint::Version),
    ("/debug/vars", Endpoint::Vars),
    ("/debug/requests", Endpoint::Requests),
];

impl Endpoint {
    /// Returns the endpoint that serves `path`.
    pub fn of(path: &str) -> Option<Self> {
        if let Some((_, endpoint)) = FIXED.iter().find(|(known, _)| *known == path) {
            return Some(*endpoint);
        }
        if path.starts_with(PPROF) {
            return Some(Self::Profiles);
        }
        checks::parse_path(path).map(|(kind, check)| Self::Probe(kind, check))
    }
}

/// Returns the paths of all endpoints of a client port, except those of the gateway and of a
/// [`Mount`](super::Mount).
pub fn paths() -> Vec<String> {
    let fixed = FIXED.iter().map(|(path, _)| (*path).to_owned());
    fixed.chain(checks::paths()).chain(debug::paths()).collect()
}
