//! Commands for the dispatcher.

use std::borrow::Cow;
use std::sync::Arc;

use crate::catch_up::CatchUpResult;
use crate::queue::Queue;
use crate::spec::WatchSpec;

/// Identifies a stream in the dispatcher.
pub(crate) type StreamId = u64;

/// A message to the dispatcher from a stream or from the history thread.
#[derive(Debug)]
pub(crate) enum Command {
    Open(StreamId, Arc<Queue>),
    Create(StreamId, WatchSpec),
    Reject(StreamId, Cow<'static, str>),
    Cancel(StreamId, i64),
    Progress(StreamId),
    /// A progress interval has elapsed.
    Tick(StreamId),
    Interrupt(StreamId),
    /// The member stops.
    Finish(StreamId),
    /// The receiver has drained its full queue.
    Drained(StreamId),
    Close(StreamId),
    /// The history thread has finished a read.
    CaughtUp(Box<CatchUpResult>),
}
