//! The member's source of time and concurrency. Production uses the operating system ([`crate::os`]); the simulator provides
//! a deterministic implementation, and runs the same member on it.

use std::io;
use std::time::{Duration, Instant};

use peer_transport::BoxFuture;
use tokio::sync::oneshot;

/// Clocks, timers, tasks and threads.
pub trait Runtime: Send + Sync + 'static {
    /// Returns the time on the monotonic clock.
    fn now(&self) -> Instant;

    /// Returns the wall-clock time since the Unix epoch.
    fn unix_time(&self) -> Duration;

    /// Completes after `duration`.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()>;

    /// Runs a background task until it completes or the member stops.
    fn spawn(&self, task: BoxFuture<'static, ()>);

    /// Runs work that may block on a thread with this name.
    fn spawn_blocking(&self, name: &'static str, work: Box<dyn FnOnce() + Send>) -> io::Result<()>;

    /// Gives the calling thread a lower priority than the write path.
    fn lower_priority(&self) {}
}

impl dyn Runtime {
    /// Returns the time since `earlier`.
    pub fn since(&self, earlier: Instant) -> Duration {
        self.now().saturating_duration_since(earlier)
    }

    /// Returns the output of `future`, or `None` if it takes longer than `limit`.
    pub async fn timeout<T>(&self, limit: Duration, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            output = future => Some(output),
            () = self.sleep(limit) => None,
        }
    }

    /// Runs blocking work on its own thread, and waits for the result.
    pub async fn blocking<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, api::Error> {
        let (done, result) = oneshot::channel();
        // The caller may be gone by then.
        let work = Box::new(move || drop(done.send(work())));
        self.spawn_blocking(name, work)
            .map_err(|error| api::Error::other(api::Code::Internal, error.to_string()))?;
        result.await.map_err(|_| api::Error::Stopped)
    }
}
