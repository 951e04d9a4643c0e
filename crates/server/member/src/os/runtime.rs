//! [`Runtime`] on the operating system's clocks and threads.

// The only module of the member that reads real clocks for its decisions.
#![allow(clippy::disallowed_methods)]

use std::io;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use peer_transport::BoxFuture;

use crate::Runtime;
use crate::tasks::large_range_pool;

/// Spawns tasks on the given runtime. Timers run on the runtime of the task that waits.
pub struct OsRuntime(pub tokio::runtime::Handle);

impl Runtime for OsRuntime {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn unix_time(&self) -> Duration {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        now.unwrap_or_default()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        drop(self.0.spawn(threads::task(task)));
    }

    fn spawn_blocking(&self, name: &'static str, work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        threads::spawn(name, work).map(drop)
    }

    fn lower_priority(&self) {
        large_range_pool::lower_thread_priority();
    }
}
