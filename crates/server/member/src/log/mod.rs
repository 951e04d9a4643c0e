//! The replicated log, as requests use it: they propose entries, and wait until entries are applied.
//!
//! Architecture invariant: nothing here refers to the member. The log knows neither keys nor
//! permissions, so its callers authorize a request first. It lends out neither the Raft node nor the
//! pending proposals: whatever the member does with them is a method of [`Log`].

mod applying;
mod elections;
mod failover;
mod ids;
pub(crate) mod overload;
mod pending;
mod proposer;
mod read_index;
mod read_rounds;
mod reads;
mod route;
mod status;
#[cfg(test)]
mod testing;
pub(crate) mod waiter;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use api::Error;
use consensus::Node;
use metrics::Metrics;

use self::ids::IdGenerator;
use self::pending::Pending;
pub(crate) use self::pending::{ApplyTiming, Completion, Waiter};
use self::read_index::PendingReads;
use self::read_rounds::ReadRounds;
pub(crate) use self::reads::Read;
use self::route::Route;
use crate::compat::Baseline;
use crate::serving::Serving;
use crate::{Environment, Limits, Runtime, Settings};

/// A member's Raft node, the requests that wait for it, and the applied index.
pub(crate) struct Log {
    member_id: u64,
    node: Node,
    ids: IdGenerator,
    pending: Pending,
    reads: Arc<ReadRounds>,
    route: Route,
    applied: AtomicU64,
    applied_term: AtomicU64,
    baseline: Baseline,

    // The surroundings.
    serving: Arc<Serving>,
    limits: Limits,
    runtime: Arc<dyn Runtime>,
    metrics: Arc<Metrics>,
    epoch: Instant,
}

/// What a [`Log`] is made of.
pub(crate) struct LogParts<'a> {
    pub node: Node,
    /// The index after which replay begins.
    pub applied: u64,
    pub baseline: Baseline,
    pub serving: Arc<Serving>,
    pub settings: &'a Settings,
    pub env: &'a Environment,
    /// The origin of the member's clock.
    pub epoch: Instant,
}

impl Log {
    pub fn new(parts: LogParts<'_>) -> Self {
        let member_id = parts.settings.raft.id;
        let ids = IdGenerator::new(member_id, parts.settings.first_request_id);
        let reads = Arc::new(ReadRounds {
            pending: PendingReads::default(),
            node: parts.node.clone(),
            runtime: Arc::clone(&parts.env.runtime),
        });
        Self {
            member_id,
            node: parts.node,
            ids,
            pending: Pending::default(),
            reads,
            route: Route::default(),
            applied: AtomicU64::new(parts.applied),
            applied_term: AtomicU64::new(0),
            baseline: parts.baseline,
            serving: parts.serving,
            limits: parts.settings.limits,
            runtime: Arc::clone(&parts.env.runtime),
            metrics: Arc::clone(&parts.env.metrics),
            epoch: parts.epoch,
        }
    }

    /// Returns the oldest release that must be able to apply the proposals.
    pub fn baseline(&self) -> &Baseline {
        &self.baseline
    }

    /// Returns the index of the last applied entry.
    pub fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    /// Returns the term of the last applied entry, or 0 before the first. Responses report this term,
    /// because clients such as Patroni conclude from it that the member has the writes of all earlier ones.
    pub fn applied_term(&self) -> u64 {
        self.applied_term.load(Ordering::Acquire)
    }

    /// Fails all current and future proposals and reads with `Stopped`.
    pub fn fail_requests(&self) {
        self.pending.fail_all(&Error::Stopped);
        self.reads.pending.fail_all(&Error::Stopped);
    }

    /// Stops Raft, and waits until the appended entries are durable.
    pub fn stop(&self) {
        self.node.stop();
    }

    fn check_running(&self) -> Result<(), Error> {
        if self.serving.is_stopping.load(Ordering::Acquire) {
            return Err(Error::Stopped);
        }
        Ok(())
    }
}
