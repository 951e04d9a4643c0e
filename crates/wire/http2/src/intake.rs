//! What a connection has received, shared with the readers of its requests.
//!
//! A request that gets no data may be stalled, or only queued behind others on a full link. Its
//! reader can tell these apart only by what the whole connection does.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize};

/// The state of a connection, as one of its requests sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Intake {
    /// The number of reads from the socket so far. It grows only while the client runs.
    pub reads: u64,
    /// The request bytes so far of calls whose response had not begun.
    pub bytes: u64,
    /// Whether the last of those bytes belonged to this call or an earlier one.
    pub is_ahead: bool,
    /// The number of calls that were open then.
    pub calls: usize,
    /// The response bytes so far. Credit for a request can be queued behind them.
    pub sent: u64,
}

/// The counters behind [`Intake`]. Only the connection writes them.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    reads: AtomicU64,
    bytes: AtomicU64,
    last_stream: AtomicU32,
    calls: AtomicUsize,
    sent: AtomicU64,
    /// Whether the stream windows are reduced.
    pub is_throttled: AtomicBool,
}

impl Counters {
    pub fn reads(&self) -> u64 {
        self.reads.load(Relaxed)
    }

    pub fn record_read(&self) {
        self.reads.store(self.reads() + 1, Relaxed);
    }

    pub fn record_data(&self, stream: u32, length: usize, calls: usize) {
        (self.bytes).store(self.bytes.load(Relaxed) + length as u64, Relaxed);
        self.last_stream.store(stream, Relaxed);
        self.calls.store(calls, Relaxed);
    }

    pub fn set_sent(&self, bytes: u64) {
        self.sent.store(bytes, Relaxed);
    }

    pub fn seen_by(&self, stream: u32) -> Intake {
        Intake {
            reads: self.reads(),
            bytes: self.bytes.load(Relaxed),
            is_ahead: self.last_stream.load(Relaxed) <= stream,
            calls: self.calls.load(Relaxed),
            sent: self.sent.load(Relaxed),
        }
    }
}
