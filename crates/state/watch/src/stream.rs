//! The two halves of a watch stream: one sends requests and the other receives responses.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

use crate::command::{Command, StreamId};
use crate::hub_state::HubState;
use crate::item::WatchItem;
use crate::queue::{Queue, Taken};
use crate::spec::WatchSpec;

/// The stream cannot accept a request: too many are outstanding, or it is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("too many outstanding requests on the watch stream, or the stream is closed")]
pub struct Busy;

/// Sends requests on a stream. The responses arrive in order at the stream's receiver.
///
/// Dropping it has no effect: the watchers exist until the receiver is dropped.
#[derive(Clone, Debug)]
pub struct StreamControl {
    pub(crate) shared: Arc<HubState>,
    pub(crate) queue: Arc<Queue>,
    pub(crate) id: StreamId,
}

impl StreamControl {
    /// Names the stream's client in listings. Only the first call has an effect.
    pub fn set_origin(&self, origin: crate::Origin) {
        self.queue.origin.get_or_init(|| origin);
    }

    /// Waits until a request can be made. The receiver must be polled meanwhile.
    pub async fn ready(&self) {
        poll_fn(|cx| self.poll_ready(cx)).await;
    }

    /// Polling form of [`StreamControl::ready`]. Only the most recent caller is woken.
    pub fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.queue.poll_request(cx)
    }

    /// Requests a new watcher. The caller must check permissions first, except for a negative start
    /// revision, which is always rejected here.
    pub fn create(&self, spec: WatchSpec) -> Result<(), Busy> {
        self.request(|id| Command::Create(id, spec))
    }

    /// Queues the rejection of a create request, in order with the stream's other responses.
    pub fn reject(&self, reason: impl Into<Cow<'static, str>>) -> Result<(), Busy> {
        let reason = reason.into();
        self.request(|id| Command::Reject(id, reason))
    }

    /// Cancels a watcher. An unknown ID gets no response.
    pub fn cancel(&self, watch_id: i64) -> Result<(), Busy> {
        self.request(|id| Command::Cancel(id, watch_id))
    }

    /// Requests a progress notification. There is a response only if the stream has watchers and
    /// all of them are synced.
    pub fn progress(&self) -> Result<(), Busy> {
        self.request(Command::Progress)
    }

    /// Sends the current revision to the watchers that requested progress notifications, are
    /// synced, and have received nothing since the last call. Call this once per progress interval.
    pub fn tick_progress(&self) {
        self.shared.send(Command::Tick(self.id));
    }

    /// Queues [`crate::Body::Interrupted`] if the client could resume all its watchers on another
    /// stream. Those that accept progress notifications get one first. Otherwise nothing happens,
    /// and the caller may try again later.
    pub fn interrupt(&self) {
        self.shared.send(Command::Interrupt(self.id));
    }

    /// Queues [`crate::Body::Interrupted`] unless a watcher has been sent a header revision that is
    /// ahead of its events. The caller must try again until the receiver gets that item.
    ///
    /// Only a stopping member may call this, because it also ends the throttling of all catch-ups.
    pub fn finish(&self) {
        self.shared.is_finishing.store(true, Ordering::Relaxed);
        self.shared.send(Command::Finish(self.id));
    }

    fn request(&self, command: impl FnOnce(StreamId) -> Command) -> Result<(), Busy> {
        if !self.queue.start_request() {
            return Err(Busy);
        }
        self.shared.send(command(self.id));
        Ok(())
    }
}

/// Receives a stream's responses. Dropping it closes the stream.
#[derive(Debug)]
pub struct StreamReceiver {
    pub(crate) shared: Arc<HubState>,
    pub(crate) queue: Arc<Queue>,
    pub(crate) id: StreamId,
    pub(crate) items: VecDeque<WatchItem>,
    /// Whether the last call drained the queue and registered a waker.
    pub(crate) waker_registered: bool,
}

impl StreamReceiver {
    /// Returns the next response, or `None` once the hub has shut down.
    pub async fn recv(&mut self) -> Option<WatchItem> {
        poll_fn(|cx| self.poll_recv(cx)).await
    }

    /// Polling form of [`StreamReceiver::recv`].
    pub fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Option<WatchItem>> {
        self.next(Some(&*cx))
    }

    /// Returns whether the caller can stop polling: any further response will wake the waker passed
    /// to the last [`Self::poll_recv`]. Wakers of earlier calls do not count, since they may
    /// already have been woken.
    pub fn is_quiet(&self) -> bool {
        self.waker_registered && self.items.is_empty()
    }

    /// Returns the next response if one is ready.
    pub fn try_recv(&mut self) -> Option<WatchItem> {
        match self.next(None) {
            Poll::Ready(item) => item,
            Poll::Pending => None,
        }
    }

    fn next(&mut self, cx: Option<&Context<'_>>) -> Poll<Option<WatchItem>> {
        self.waker_registered = cx.is_some() && self.items.is_empty();
        if self.items.is_empty() {
            match self.queue.take(&mut self.items, cx) {
                Taken::Items {
                    drained,
                    requester,
                    must_return,
                } => {
                    self.waker_registered &= !must_return;
                    self.report(drained);
                    requester.into_iter().for_each(Waker::wake);
                }
                Taken::Empty { drained } => {
                    self.report(drained);
                    return Poll::Pending;
                }
                Taken::Closed => return Poll::Ready(None),
            }
        }
        Poll::Ready(self.items.pop_front())
    }

    fn report(&self, drained: bool) {
        if drained {
            self.shared.send(Command::Drained(self.id));
        }
    }
}

impl Drop for StreamReceiver {
    fn drop(&mut self) {
        self.queue.abandon();
        self.shared.send(Command::Close(self.id));
    }
}
