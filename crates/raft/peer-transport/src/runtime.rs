//! Tokio runtime of the peer transport.

use std::future::Future;
use std::io;
use std::time::Duration;

use primitives::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;

/// The `peer` threads. All tasks spawned on them stop when the runtime does.
#[derive(Debug)]
pub struct PeerRuntime {
    handle: Handle,
    runtime: Mutex<Option<Runtime>>,
}

impl PeerRuntime {
    /// Starts a runtime with `threads` worker threads.
    pub fn start(threads: usize) -> io::Result<Self> {
        let join_group = threads::on_start();
        let runtime = Builder::new_multi_thread()
            .worker_threads(threads.max(1))
            .thread_name("peer")
            .on_thread_start(move || {
                join_group();
                threads::roles::Role::Peer.assume();
            })
            .on_thread_stop(threads::on_stop)
            .enable_all()
            .build()?;
        Ok(Self {
            handle: runtime.handle().clone(),
            runtime: Mutex::new(Some(runtime)),
        })
    }

    /// Returns the thread count for `cores` cores: half of them, between one and four.
    pub fn threads_for(cores: usize) -> usize {
        (cores / 2).clamp(1, 4)
    }

    /// Returns a handle for spawning other tasks on these threads.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Runs a future to completion. Must not be called from within a runtime.
    pub fn block_on<F: Future>(&self, future: F) -> F::Output {
        self.handle.block_on(future)
    }

    /// Shuts the runtime down, waiting at most `limit` for blocking tasks. Must not be called from
    /// within a runtime.
    pub fn stop(&self, limit: Duration) {
        let runtime = self.runtime.lock().take();
        if let Some(runtime) = runtime {
            runtime.shutdown_timeout(limit);
        }
    }
}

impl Drop for PeerRuntime {
    fn drop(&mut self) {
        let runtime = self.runtime.lock().take();
        if let Some(runtime) = runtime {
            runtime.shutdown_background();
        }
    }
}

/// Runs a future on another runtime. Dropping the returned future aborts it.
pub(crate) async fn run_on<T: Send + 'static>(
    handle: &Handle,
    future: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    struct Abort<T>(JoinHandle<T>);
    impl<T> Drop for Abort<T> {
        fn drop(&mut self) {
            self.0.abort();
        }
    }
    let mut task = Abort(handle.spawn(threads::task(future)));
    // Fails if the runtime shuts down first.
    (&mut task.0).await.ok()
}

/// Starts blocking `work` on its own thread. Fails if no thread can be started, where tokio's
/// blocking pool would panic.
pub(crate) fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<tokio::sync::oneshot::Receiver<T>> {
    let (done, result) = tokio::sync::oneshot::channel();
    threads::spawn("peer-snapshot", move || drop(done.send(work())))?;
    Ok(result)
}
