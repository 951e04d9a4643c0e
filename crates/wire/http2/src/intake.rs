//! What a connection has received, shared with the readers of its requests.
//!
//! A request that gets no data may be stalled, or only queued behind others on a full link. Its
//! reader can tell these apart only by what the whole connection does.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize};

/// The state of a connection at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Intake {
    /// The number of reads from the socket so far. It grows only while the client runs.
    pub reads: u64,
    /// The request bytes so far of calls whose response had not begun.
    pub bytes: u64,
    /// The stream of the last of those bytes.
    pub last_stream: u32,
    /// The newest stream that the client had opened then.
    pub newest_stream: u32,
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
    newest_stream: AtomicU32,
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

    pub fn record_data(&self, stream: u32, length: usize, newest_stream: u32, calls: usize) {
        self.bytes
            .store(self.bytes.load(Relaxed) + length as u64, Relaxed);
        self.last_stream.store(stream, Relaxed);
        self.newest_stream.store(newest_stream, Relaxed);
        self.calls.store(calls, Relaxed);
    }

    pub fn set_sent(&self, bytes: u64) {
        self.sent.store(bytes, Relaxed);
    }

    pub fn load(&self) -> Intake {
        Intake {
            reads: self.reads(),
            bytes: self.bytes.load(Relaxed),
            last_stream: self.last_stream.load(Relaxed),
            newest_stream: self.newest_stream.load(Relaxed),
            calls: self.calls.load(Relaxed),
            sent: self.sent.load(Relaxed),
        }
    }
}
