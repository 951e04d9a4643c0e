//! Frontend thread pool and accept loop.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::RecvTimeoutError;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::runtime::RuntimeMetrics;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::listener::{AsyncListener, DetachedStream};
use super::yield_policy;
use super::{Handler, Options, Port, Security, connection};

/// A closure that a thread runs on its runtime.
type Job = Box<dyn FnOnce() + Send>;

/// Maximum number of connections queued for a busy thread. Further ones wait in the kernel's
/// backlog.
const MAX_QUEUED_CONNECTIONS: usize = 64;
/// Delay after a failed accept, which usually means that file descriptors are exhausted.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Number of tasks that run between two polls for I/O events. A task that sends one chunk of a list
/// takes about 50 µs.
const EVENT_INTERVAL: u32 = 8;

/// The threads that serve client connections, each with its own runtime.
#[derive(Debug)]
pub struct Threads {
    shared: Arc<PoolState>,
    joins: Vec<JoinHandle<()>>,
    runtimes: Vec<RuntimeMetrics>,
}

#[derive(Debug)]
struct PoolState {
    queues: Vec<mpsc::Sender<Job>>,
    next: AtomicUsize,
    /// Canceled when the server stops accepting requests.
    stop: CancellationToken,
    /// Canceled when the server stops waiting for requests in flight.
    abort: CancellationToken,
    connections: TaskTracker,
}

impl Threads {
    /// Starts `count` threads, at least one. Canceling `stop` shuts down all listeners and
    /// connections gracefully.
    pub fn start(count: usize, stop: CancellationToken) -> io::Result<Self> {
        Self::start_abortable(count, stop, &CancellationToken::new())
    }

    /// Like [`Threads::start`]. Canceling `abort` closes all listeners and connections at once and
    /// ends the threads, even while [`Threads::stop`] waits for requests.
    pub fn start_abortable(
        count: usize,
        stop: CancellationToken,
        abort: &CancellationToken,
    ) -> io::Result<Self> {
        let (queues, jobs): (Vec<_>, Vec<_>) = (0..count.max(1))
            .map(|_| mpsc::channel(MAX_QUEUED_CONNECTIONS))
            .unzip();
        let shared = Arc::new(PoolState {
            queues,
            next: AtomicUsize::new(0),
            stop,
            abort: abort.child_token(),
            connections: TaskTracker::new(),
        });
        let mut joins = Vec::new();
        let mut runtimes = Vec::new();
        for (number, jobs) in jobs.into_iter().enumerate() {
            let runtime = tokio::runtime::Builder::new_current_thread()
                // Poll for I/O often, so that new requests do not wait behind long responses.
                .event_interval(EVENT_INTERVAL)
                .on_thread_park(yield_policy::yield_if_busy)
                .enable_all()
                .build()?;
            runtimes.push(runtime.metrics());
            let abort = shared.abort.clone();
            let run = move || {
                threads::roles::Role::Frontend.assume();
                runtime.block_on(run(jobs, abort));
            };
            joins.push(threads::spawn(format!("frontend-{number}"), run)?);
        }
        Ok(Self {
            shared,
            joins,
            runtimes,
        })
    }

    /// Returns the runtime metrics of each thread.
    pub fn runtimes(&self) -> Vec<RuntimeMetrics> {
        self.runtimes.clone()
    }

    /// Starts serving a listener.
    pub fn serve(
        &self,
        port: impl Into<Port>,
        handler: impl Handler,
        options: Options,
    ) -> io::Result<()> {
        let Port { listener, security } = port.into();
        let shared = Arc::clone(&self.shared);
        let config = ListenerConfig {
            security,
            handler,
            options,
        };
        let queued = listener.queued_connections();
        let job: Job = Box::new(move || {
            tokio::spawn(threads::task(async move {
                match AsyncListener::start(listener) {
                    Ok(listener) => accept(listener, queued, shared, config).await,
                    Err(error) => tracing::error!(%error, "listener failed"),
                }
            }));
        });
        self.shared
            .queue()
            .try_send(job)
            .map_err(|_| io::Error::other("the frontend threads are stopped or overloaded"))
    }

    /// Stops accepting connections and requests, waits at most `limit` for requests in flight, and
    /// joins the threads. Blocks, so it must not be called on a runtime.
    pub fn stop(self, limit: Duration) {
        self.shared.stop.cancel();
        self.shared.connections.close();
        let (done, finished) = std::sync::mpsc::channel();
        let shared = Arc::clone(&self.shared);
        let job: Job = Box::new(move || {
            tokio::spawn(async move {
                shared.connections.wait().await;
                // The receiver may have timed out.
                let _ = done.send(());
            });
        });
        if self.shared.queue().try_send(job).is_ok()
            && finished.recv_timeout(limit) == Err(RecvTimeoutError::Timeout)
        {
            tracing::warn!("some connections were closed before all their requests were answered");
        }
        self.shared.abort.cancel();
        for join in self.joins {
            // A thread that panicked has already reported it.
            let _ = join.join();
        }
    }
}

impl PoolState {
    /// Returns the next thread's queue, round-robin.
    fn queue(&self) -> &mpsc::Sender<Job> {
        &self.queues[self.next.fetch_add(1, Ordering::Relaxed) % self.queues.len()]
    }
}

async fn run(mut jobs: mpsc::Receiver<Job>, abort: CancellationToken) {
    loop {
        tokio::select! {
            job = jobs.recv() => match job {
                Some(job) => job(),
                None => return,
            },
            () = abort.cancelled() => return,
        }
    }
}

/// Counts a connection toward its port's limit, and makes a shutdown wait for it. It belongs to the
/// socket, because a WebSocket outlives the task of its connection.
pub(super) struct Slot {
    _permit: OwnedSemaphorePermit,
    _tracked: TaskTrackerToken,
}

/// The configuration for serving the connections of a listener.
#[derive(Clone)]
struct ListenerConfig<H> {
    security: Security,
    handler: H,
    options: Options,
}

async fn accept(
    listener: AsyncListener,
    mut queued: u32,
    shared: Arc<PoolState>,
    config: ListenerConfig<impl Handler>,
) {
    let limit = Arc::new(Semaphore::new(config.options.max_connections));
    loop {
        let accepted = tokio::select! {
            accepted = accept_one(&listener, &limit) => accepted,
            () = shared.stop.cancelled() => return,
        };
        match accepted {
            Ok((stream, permit)) => {
                // The first `queued` clients have waited since before the port was served. One that has
                // left may have repeated its write elsewhere, and would pass for a half-closed client.
                let has_left = queued > 0 && stream.is_closed_by_client();
                queued = queued.saturating_sub(1);
                if has_left {
                    continue;
                }
                let mut config = config.clone();
                if let Some(remote) = stream.remote() {
                    config.handler.connected(remote);
                }
                assign(stream, permit, &shared, config).await;
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Accepts the next connection once the connection limit allows it.
async fn accept_one(
    listener: &AsyncListener,
    limit: &Arc<Semaphore>,
) -> io::Result<(DetachedStream, OwnedSemaphorePermit)> {
    let permit = Arc::clone(limit)
        .acquire_owned()
        .await
        .map_err(io::Error::other)?;
    Ok((listener.accept().await?, permit))
}

/// Assigns a connection to the next thread.
async fn assign(
    stream: DetachedStream,
    permit: OwnedSemaphorePermit,
    shared: &Arc<PoolState>,
    config: ListenerConfig<impl Handler>,
) {
    let for_job = Arc::clone(shared);
    let job: Job = Box::new(move || match stream.attach() {
        Ok(raw) => {
            let stop = for_job.stop.clone();
            let ListenerConfig {
                security,
                handler,
                options,
            } = config;
            let slot = Slot {
                _permit: permit,
                _tracked: for_job.connections.token(),
            };
            let serve = connection::serve(raw, security, options, handler, stop, slot);
            for_job.connections.spawn(threads::task(serve));
        }
        Err(error) => tracing::warn!(%error, "cannot serve a connection"),
    });
    // The queues live as long as `shared`. If the thread has exited, the connection is dropped.
    let _ = shared.queue().send(job).await;
}
