//! Disconnect detection for HTTP/1 clients that are waiting for a response.
//!
//! A client that half-closes after its request, as `printf … | nc` does, is indistinguishable from
//! one that has disconnected until the server writes. Ordinary calls therefore continue if the input
//! ends together with the request, but the client is marked as one that may have left. A client that
//! closes later has given up. Blocking calls (locks, campaigns, watches, waits for a leader) are canceled
//! either way, and so are pipelined requests whose turn comes long after the end.

use std::collections::VecDeque;
use std::future::Future as _;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use http_body::{Body, Frame, SizeHint};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Instant, Sleep};

/// How long an ordinary call may write nothing to a half-closed client.
const HALF_CLOSED_TIMEOUT: Duration = Duration::from_secs(10);
/// How long after its start or its last write a blocking call survives the client's end of input. This lets a half-closed
/// client take a free lock; a call that has waited longer is canceled at once.
const BLOCKING_GRACE: Duration = Duration::from_millis(250);
/// How soon after the request the input must end to count as a half-close, unless the response has begun.
const MAX_HALF_CLOSE_DELAY: Duration = Duration::from_millis(250);
/// Bytes that are read ahead during a blocking call, to find the end of input after pipelined data.
const MAX_READ_AHEAD_BYTES: usize = 64 << 10;

/// The calls in progress on one HTTP/1 connection.
#[derive(Debug, Default)]
pub struct Activity {
    calls: AtomicUsize,
    blocking: AtomicBool,
    /// Whether the input has ended, or its end would be hidden behind pipelined data.
    may_have_left: Arc<AtomicBool>,
}

impl Activity {
    /// Registers a request. The call ends when the returned guard is dropped.
    pub(super) fn call(self: &Arc<Self>) -> OpenCall {
        self.calls.fetch_add(1, Ordering::Relaxed);
        OpenCall(Arc::clone(self))
    }

    pub(super) fn may_have_left(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.may_have_left)
    }

    /// Marks the current call as one that may wait indefinitely.
    pub(super) fn set_blocking(&self) {
        self.blocking.store(true, Ordering::Relaxed);
    }
}

/// A request whose response is not complete.
#[derive(Debug)]
pub(super) struct OpenCall(Arc<Activity>);

impl OpenCall {
    /// Ties the call to the body of its response.
    pub fn body<B>(self, body: B) -> Observed<B> {
        Observed { body, _call: self }
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.0.calls.fetch_sub(1, Ordering::Relaxed);
        self.0.blocking.store(false, Ordering::Relaxed);
    }
}

/// A response body that ends its call when it is dropped.
#[derive(Debug)]
pub(super) struct Observed<B> {
    body: B,
    _call: OpenCall,
}

impl<B: Body + Unpin> Body for Observed<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Detects that the client has closed its side while it waits for a response.
#[derive(Debug)]
pub(super) struct HalfCloseDetector {
    activity: Arc<Activity>,
    /// Bytes that arrived instead of the end of input.
    read_ahead: VecDeque<u8>,
    /// When the current blocking call started or last wrote.
    blocked_since: Option<Instant>,
    /// Whether the client has sent data since the server last wrote.
    is_waiting: bool,
    /// When the input of the waiting client was first found to be still open.
    open_since: Option<Instant>,
    /// When the client was found to have closed its side.
    ended_at: Option<Instant>,
    /// Runs once the client has closed its side.
    timeout: Option<Pin<Box<Sleep>>>,
}

impl HalfCloseDetector {
    pub fn new(activity: Arc<Activity>) -> Self {
        Self {
            activity,
            read_ahead: VecDeque::new(),
            blocked_since: None,
            is_waiting: false,
            open_since: None,
            ended_at: None,
            timeout: None,
        }
    }

    /// Moves bytes that were read ahead into `buffer`. Returns whether there were any.
    pub fn take_read_ahead(&mut self, buffer: &mut ReadBuf<'_>) -> bool {
        if self.read_ahead.is_empty() {
            return false;
        }
        let count = self.read_ahead.len().min(buffer.remaining());
        buffer.put_slice(&self.read_ahead.make_contiguous()[..count]);
        self.read_ahead.drain(..count);
        true
    }

    /// Returns whether a call is in progress.
    pub fn has_call(&self) -> bool {
        self.activity.calls.load(Ordering::Relaxed) > 0
    }

    /// Records that a part of a request has arrived.
    pub fn received(&mut self) {
        self.is_waiting = true;
        self.open_since = None;
    }

    /// Restarts the timeouts after a write.
    pub fn progress(&mut self) {
        self.is_waiting = false;
        self.open_since = None;
        self.blocked_since = None;
        if let Some(timeout) = &mut self.timeout {
            timeout.as_mut().reset(Instant::now() + HALF_CLOSED_TIMEOUT);
        }
    }

    /// Checks for the end of input and fails when the client counts as gone. Must be called whenever the connection is
    /// polled: hyper does not read while it waits for a response.
    pub fn poll(
        &mut self,
        io: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
    ) -> io::Result<()> {
        if !self.has_call() {
            return Ok(());
        }
        let blocking = self.activity.blocking.load(Ordering::Relaxed);
        let since = blocking.then(|| *self.blocked_since.get_or_insert_with(Instant::now));
        let limit = if blocking { MAX_READ_AHEAD_BYTES } else { 1 };
        if self.timeout.is_none() {
            if !self.reached_end(io, cx, limit)? {
                self.open_since = self
                    .open_since
                    .or_else(|| self.is_waiting.then(Instant::now));
            } else if self
                .open_since
                .is_some_and(|since| since.elapsed() > MAX_HALF_CLOSE_DELAY)
            {
                return Err(io::ErrorKind::ConnectionAborted.into());
            } else {
                self.ended_at = Some(Instant::now());
                self.timeout = Some(Box::pin(tokio::time::sleep(HALF_CLOSED_TIMEOUT)));
            }
        }
        let is_in_doubt = self.timeout.is_some() || !self.read_ahead.is_empty();
        self.activity
            .may_have_left
            .store(is_in_doubt, Ordering::Relaxed);
        let Some(timeout) = &mut self.timeout else {
            return Ok(());
        };
        if let Some(since) = since {
            timeout.as_mut().reset(since + BLOCKING_GRACE);
        }
        match timeout.as_mut().poll(cx) {
            Poll::Ready(()) => Err(io::ErrorKind::ConnectionAborted.into()),
            Poll::Pending => Ok(()),
        }
    }

    /// Fails between two calls if the input ended a while ago. A pipelined write that started now could
    /// overwrite what its client has written elsewhere since.
    pub fn check_next_call(&self) -> io::Result<()> {
        let is_stale = |ended: Instant| ended.elapsed() > MAX_HALF_CLOSE_DELAY;
        if self.ended_at.is_some_and(is_stale) && !self.has_call() {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(())
    }

    /// Reads ahead until `limit` bytes are buffered. Returns whether the input has ended.
    fn reached_end(
        &mut self,
        io: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
        limit: usize,
    ) -> io::Result<bool> {
        let mut bytes = [0; 256];
        while self.read_ahead.len() < limit {
            let room = bytes.len().min(limit - self.read_ahead.len());
            let mut buffer = ReadBuf::new(&mut bytes[..room]);
            if Pin::new(&mut *io).poll_read(cx, &mut buffer)?.is_pending() {
                break;
            }
            if buffer.filled().is_empty() {
                return Ok(true);
            }
            self.read_ahead.extend(buffer.filled());
        }
        Ok(false)
    }
}
