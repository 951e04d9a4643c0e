//! Timer for keepalive pings, which restarts whenever the connection makes progress.
//!
//! hyper counts only responses as progress, and once it has sent a ping, only the acknowledgement. On a
//! slow link the ping waits behind an upload, so hyper would close a working connection. With this
//! timer, a ping follows one interval without progress, and the connection closes after the interval
//! plus the timeout, as in grpc-go.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use hyper::rt::{Sleep, Timer};

use crate::transport::liveness::Liveness;

/// The timer of one connection. hyper's HTTP/2 client uses it only for pings.
pub(super) struct PingTimer {
    pub liveness: Arc<Liveness>,
    pub interval: Duration,
    pub timeout: Duration,
}

impl Timer for PingTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        let deadline = tokio::time::Instant::from_std(deadline);
        // This is the interval before a ping, and the interval plus the timeout after one.
        let length = deadline.saturating_duration_since(self.liveness.last_progress());
        Box::pin(Silence {
            liveness: Arc::clone(&self.liveness),
            length: length.clamp(self.interval, self.interval + self.timeout),
            sleep: Box::pin(tokio::time::sleep_until(deadline)),
        })
    }

    fn now(&self) -> Instant {
        tokio::time::Instant::now().into_std()
    }
}

/// A sleep that is extended until the connection has made no progress for `length`.
struct Silence {
    liveness: Arc<Liveness>,
    length: Duration,
    sleep: Pin<Box<tokio::time::Sleep>>,
}

impl Sleep for Silence {}

impl Future for Silence {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(self.sleep.as_mut().poll(context));
            let end = self.liveness.last_progress() + self.length;
            if end <= self.sleep.deadline() {
                return Poll::Ready(());
            }
            self.sleep.as_mut().reset(end);
        }
    }
}
