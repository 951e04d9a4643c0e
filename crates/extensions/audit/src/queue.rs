//! The bounded queue of numbered records, and the responses that wait for them.
//!
//! The output is *behind* once a write has failed or a response has waited in vain, until it has the
//! records that were queued at that moment. Meanwhile no response waits, so a hung or full output
//! delays only the requests that were in progress.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use metrics::Metrics;
use primitives::{Condvar, Mutex};
use tokio::sync::oneshot;

use crate::fields::Fields;

/// Size at which the queue drops further records.
const MAX_QUEUED_BYTES: usize = 8 << 20;
/// Capacity that a buffer keeps after a burst.
const KEPT_BUFFER_BYTES: usize = 256 << 10;
/// How long a response waits for its record to be written.
const MAX_WAIT: Duration = Duration::from_millis(500);

pub(crate) struct Queue {
    member: String,
    pub metrics: Arc<Metrics>,
    state: Mutex<State>,
    /// Signals the first waiter of a batch, and the closing.
    is_urgent: Condvar,
}

/// Records that are written together.
#[derive(Default)]
pub(crate) struct Batch {
    pub lines: String,
    /// The number of the last record in `lines`.
    last: u64,
    /// Dropping these releases the responses.
    waiters: Vec<oneshot::Sender<()>>,
}

/// A queued record that a response waits for.
#[derive(Debug)]
pub(crate) struct Receipt {
    sequence: u64,
    released: oneshot::Receiver<()>,
}

#[derive(Default)]
struct State {
    batch: Batch,
    /// The number of the latest record, whether it was queued or dropped.
    sequence: u64,
    /// Records dropped after those in `batch`.
    dropped: i64,
    /// The number of the last record that the output has.
    written: u64,
    /// The output is behind until it has the record with this number.
    overdue: u64,
    is_closed: bool,
}

impl Queue {
    pub fn new(member: u64, metrics: Arc<Metrics>) -> Self {
        Self {
            member: format!("{member:x}"),
            metrics,
            state: Mutex::default(),
            is_urgent: Condvar::new(),
        }
    }

    /// Starts a record with the fields that all have.
    pub fn record(&self, method: &str) -> Fields {
        let mut record = Fields::new();
        record.formatted("time", format_args!("{:.6}", Timestamp::now()));
        record.text("member", &self.member).text("method", method);
        record
    }

    /// Numbers a record, and queues or drops it.
    pub fn push(&self, record: &Fields) {
        self.offer(&mut self.state.lock(), record);
    }

    /// Like [`Self::push`], but has the record written at once. Returns a receipt, unless waiting
    /// for the record is pointless.
    pub fn push_urgent(&self, record: &Fields) -> Option<Receipt> {
        let mut state = self.state.lock();
        let is_queued = self.offer(&mut state, record);
        if !is_queued || state.is_behind() || state.is_closed {
            return None;
        }
        let (waiter, released) = oneshot::channel();
        let is_first = state.batch.waiters.is_empty();
        state.batch.waiters.push(waiter);
        let sequence = state.sequence;
        drop(state);
        if is_first {
            self.is_urgent.notify_one();
        }
        Some(Receipt { sequence, released })
    }

    /// Returns whether the record was queued.
    fn offer(&self, state: &mut State, record: &Fields) -> bool {
        self.metrics.own.audit_records.inc();
        let has_room = state.batch.lines.len() < MAX_QUEUED_BYTES;
        if has_room {
            state.append(record);
        } else {
            state.sequence += 1;
            state.dropped += 1;
            self.metrics.own.audit_records_dropped.inc();
        }
        has_room
    }

    /// Waits until the record is written, or until the output is behind.
    pub async fn wait_for(&self, receipt: Receipt) {
        let released = tokio::time::timeout(MAX_WAIT, receipt.released);
        if released.await.is_ok() {
            return;
        }
        let mut state = self.state.lock();
        if state.written < receipt.sequence && !state.is_behind() {
            state.fall_behind();
            drop(state);
            tracing::warn!("the audit log is slow; requests do not wait until it has caught up");
        }
    }

    /// Blocks until a response waits, or for `limit`. Returns false once the queue is closed.
    pub fn wait_for_work(&self, limit: Duration) -> bool {
        let is_idle = |state: &mut State| state.batch.waiters.is_empty() && !state.is_closed;
        let state = self.state.lock();
        let (state, _) = self.is_urgent.wait_timeout_while(state, limit, is_idle);
        !state.is_closed
    }

    /// Tells the writer to write what is queued, and then to stop.
    pub fn close(&self) {
        self.state.lock().is_closed = true;
        self.is_urgent.notify_one();
    }

    /// Exchanges the queued records for an empty batch. The last line reports any dropped records.
    pub fn swap(&self, batch: &mut Batch) {
        let mut state = self.state.lock();
        let dropped = std::mem::take(&mut state.dropped);
        if dropped > 0 {
            state.append(self.record("AuditGap").number("dropped", dropped));
        }
        std::mem::swap(&mut state.batch, batch);
    }

    /// Empties a batch that the output has, and releases its responses.
    pub fn complete(&self, batch: &mut Batch) {
        let mut state = self.state.lock();
        state.written = state.written.max(batch.last);
        drop(state);
        batch.waiters.clear();
        batch.lines.clear();
        batch.lines.shrink_to(KEPT_BUFFER_BYTES);
    }

    /// Releases all responses after a failed write of `batch`.
    pub fn fail(&self, batch: &mut Batch) {
        let mut state = self.state.lock();
        state.fall_behind();
        batch.waiters.append(&mut state.batch.waiters);
        drop(state);
        batch.waiters.clear();
    }
}

impl State {
    fn append(&mut self, record: &Fields) {
        self.sequence += 1;
        self.batch.last = self.sequence;
        let _ = writeln!(
            self.batch.lines,
            "{{\"seq\":{}{}}}",
            self.sequence,
            record.as_str()
        );
    }

    fn is_behind(&self) -> bool {
        self.written < self.overdue
    }

    fn fall_behind(&mut self) {
        self.overdue = self.sequence;
    }
}
