//! Offloading: runs the costly work of one request on the `offload` threads, because a frontend
//! thread serves many connections.
//!
//! * [`run`] offloads one step, such as decompressing a message.
//! * [`movable`] offloads all of a call that follows its [`Detour`].
//!
//! Work is costly if it could take more than about a millisecond: decoding thousands of fields,
//! decompressing, or transcoding a large JSON value. A large value alone is only copied.

mod pool;

use std::future::poll_fn;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::future::BoxFuture;
use member_api::presence;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tonic::Status;

pub(crate) use pool::{Job, run};

/// The means for a [`movable`] future to leave its thread. It holds the size of the request in bytes,
/// or 0 until the detour is taken.
#[derive(Clone, Debug, Default)]
pub(crate) struct Detour(Arc<AtomicUsize>);

impl Detour {
    /// Completes on an `offload` thread. The request has `bytes`.
    pub async fn take(self, bytes: usize) {
        poll_fn(|_| match self.0.swap(bytes.max(1), Ordering::Relaxed) {
            // No waker is needed, because `movable` polls again once it has seen the size.
            0 => Poll::Pending,
            _ => Poll::Ready(()),
        })
        .await;
    }

    fn taken(&self) -> Option<usize> {
        Some(self.0.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }
}

/// Polls `work` on the calling thread until it takes `detour`, and on the `offload` threads from then
/// on. It occupies none of them while it waits.
pub(crate) async fn movable<T: Send + 'static>(
    client: Option<SocketAddr>,
    detour: Detour,
    mut work: BoxFuture<'static, T>,
) -> Result<T, Status> {
    let stay = poll_fn(|cx| match work.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(ControlFlow::Break(output)),
        Poll::Pending => detour
            .taken()
            .map(ControlFlow::Continue)
            .map_or(Poll::Pending, Poll::Ready),
    });
    match stay.await {
        ControlFlow::Break(output) => Ok(output),
        ControlFlow::Continue(bytes) => drive(client, bytes, work).await,
    }
}

/// Tells [`drive`] that its future can make progress.
#[derive(Default)]
struct Progress(Notify);

impl Wake for Progress {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Runs each poll of `work` as a job.
async fn drive<T: Send + 'static>(
    client: Option<SocketAddr>,
    bytes: usize,
    mut work: BoxFuture<'static, T>,
) -> Result<T, Status> {
    // The flag belongs to the task, which stays behind.
    if let Some(may_have_left) = presence::current() {
        work = Box::pin(presence::scope(may_have_left, work));
    }
    let progress = Arc::new(Progress::default());
    loop {
        let waker = Waker::from(Arc::clone(&progress));
        let runtime = Handle::current();
        let step = move || {
            // The future's timers and tasks stay with the runtime of its connection.
            let _entered = runtime.enter();
            match work.as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(output) => ControlFlow::Break(output),
                Poll::Pending => ControlFlow::Continue(work),
            }
        };
        work = match run(client, bytes, step).await? {
            ControlFlow::Break(output) => return Ok(output),
            ControlFlow::Continue(work) => work,
        };
        progress.0.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn is_offloaded() -> bool {
        let thread = std::thread::current();
        thread.name().is_some_and(|it| it.starts_with("offload-"))
    }

    #[tokio::test]
    async fn future_moves_at_its_detour_and_keeps_its_timers() {
        let detour = Detour::default();
        let exit = detour.clone();
        let work = async move {
            tokio::task::yield_now().await;
            let before = is_offloaded();
            exit.take(1).await;
            let after = is_offloaded();
            tokio::time::sleep(Duration::from_millis(1)).await;
            [before, after, is_offloaded()]
        };
        let places = movable(None, detour, Box::pin(work)).await.unwrap();
        assert_eq!(places, [false, true, true]);
    }

    #[tokio::test]
    async fn moved_call_still_knows_that_its_client_may_have_left() {
        let work = Box::pin(async { presence::current().is_some() });
        let knows = presence::scope(Arc::default(), drive(None, 1, work));
        assert!(knows.await.unwrap());
    }
}
