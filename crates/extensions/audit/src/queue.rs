//! The bounded queue of numbered records.

use std::fmt::Write as _;
use std::sync::Arc;

use jiff::Timestamp;
use metrics::Metrics;
use primitives::Mutex;

use crate::fields::Fields;

/// Size at which the queue drops further records.
const MAX_QUEUED_BYTES: usize = 8 << 20;

pub(crate) struct Queue {
    member: String,
    pub metrics: Arc<Metrics>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    lines: String,
    /// The number of the latest record, whether it was queued or dropped.
    sequence: u64,
    /// Records dropped after those in `lines`.
    dropped: i64,
}

impl Queue {
    pub fn new(member: u64, metrics: Arc<Metrics>) -> Self {
        Self {
            member: format!("{member:x}"),
            metrics,
            state: Mutex::default(),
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
        self.metrics.own.audit_records.inc();
        let mut state = self.state.lock();
        if state.lines.len() < MAX_QUEUED_BYTES {
            state.append(record);
        } else {
            state.sequence += 1;
            state.dropped += 1;
            self.metrics.own.audit_records_dropped.inc();
        }
    }

    /// Exchanges the queued lines for an empty buffer. The last line reports any dropped records.
    pub fn swap(&self, buffer: &mut String) {
        let mut state = self.state.lock();
        let dropped = std::mem::take(&mut state.dropped);
        if dropped > 0 {
            state.append(self.record("AuditGap").number("dropped", dropped));
        }
        std::mem::swap(&mut state.lines, buffer);
    }
}

impl State {
    fn append(&mut self, record: &Fields) {
        self.sequence += 1;
        let _ = writeln!(
            self.lines,
            "{{\"seq\":{}{}}}",
            self.sequence,
            record.as_str()
        );
    }
}
