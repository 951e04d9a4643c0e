//! Which requests wait in which [`FairQueue`].
//!
//! Only KV requests that can be expensive are queued. Reads of a single key, lease requests,
//! compactions, health checks and watch requests never are.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use api::etcdserverpb as pb;
use pb::request_op::Request as Op;
use slowlog::Breakdown;

use super::call::Call;
use super::chunks::RangeChunks;
use super::fair_queue::{FairQueue, Limits};
use super::tally::Tally;

/// Limits for executing requests. A small request waits behind at most one window of other work.
const EXECUTION_LIMITS: Limits = Limits {
    allowance: 64 << 10,
    window: 1 << 20,
    hold_time: Duration::from_millis(20),
    max_wait: Duration::from_secs(5),
};

/// Limits for sending large lists, which compete with other requests for CPU time on both the
/// server and the clients.
const SENDING_LIMITS: Limits = Limits {
    allowance: 0,
    window: 32 << 20,
    hold_time: Duration::from_millis(250),
    max_wait: Duration::from_secs(1),
};

/// Smaller lists are sent at once.
const MIN_QUEUED_LIST_BYTES: usize = 1 << 20;

/// What a request uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    /// One index lookup.
    Lookup,
    /// A scan of the index.
    Scan,
    /// The log and the apply thread.
    Write,
}

impl Class {
    pub fn of_range(request: &pb::RangeRequest) -> Self {
        if request.range_end.is_empty() {
            Self::Lookup
        } else {
            Self::Scan
        }
    }

    pub fn of_txn(request: &pb::TxnRequest) -> Self {
        let mut operations = request.success.iter().chain(&request.failure);
        if operations.all(|op| matches!(op.request, Some(Op::RequestRange(_)))) {
            Self::Scan
        } else {
            Self::Write
        }
    }
}

/// The queues of a member.
#[derive(Debug)]
pub(super) struct Admission {
    scans: FairQueue,
    writes: FairQueue,
    lists: FairQueue,
}

impl Default for Admission {
    fn default() -> Self {
        Self {
            scans: FairQueue::new(EXECUTION_LIMITS),
            writes: FairQueue::new(EXECUTION_LIMITS),
            lists: FairQueue::new(SENDING_LIMITS),
        }
    }
}

impl Admission {
    /// Runs the member's `work` for a call when it is the call's turn.
    pub async fn run<T>(
        &self,
        class: Class,
        call: &mut Call,
        tally: &Tally,
        work: Pin<&mut (impl Future<Output = T> + Send)>,
    ) -> T {
        let queue = match class {
            Class::Lookup => return work.await,
            Class::Scan => &self.scans,
            Class::Write => &self.writes,
        };
        let result = queue.run(call.remote, call.request.len(), work).await;
        if let Some(breakdown) = Breakdown::peek(tally.started()) {
            queue.record_execution(call.remote, breakdown.apply);
        }
        result
    }

    /// Waits until a list may be sent.
    pub async fn wait_to_send(&self, call: &mut Call, chunks: &mut RangeChunks) {
        let bytes = chunks.message_length();
        if bytes >= MIN_QUEUED_LIST_BYTES {
            chunks.hold(Box::pin(self.lists.reserve(call.remote, bytes)).await);
        }
    }
}
