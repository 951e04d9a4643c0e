//! Recent client activity by prefix, user, client and method, for `etcdctl endpoint top` and the
//! console.
//!
//! [`Activity`] implements [`member_api::ActivityRecorder`]. Sampling touches only thread-local state. The
//! few requests that it selects are recorded with a weight that stands for those it skipped.
//!
//! Architecture invariant: memory is fixed, and the cost per second is bounded, whatever the
//! number of requests, keys and clients. This crate takes the time as an argument.

mod latency;
mod prefix;
mod recorder;
mod report;
mod sampler;
mod sketch;

pub use latency::Latencies;
pub use recorder::Activity;
