//! The `offload` threads of a server, and the order of their jobs.
//!
//! The threads start with the first job, and end with the runtime that has submitted it. Each job
//! belongs to a call that waits for it and has reserved its memory, which bounds the queue.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::thread::Thread;

use primitives::Mutex;
use tokio::sync::oneshot;
use tonic::Status;

/// Number of threads. A client uses one at a time, so that another is left for the other clients.
const THREADS: usize = 2;
/// A job lets smaller ones pass, until jobs of this many times its size have started.
const PATIENCE: u64 = 16;

/// A connection. Those without an address count as one.
type Client = Option<SocketAddr>;
type Work = Box<dyn FnOnce() + Send>;
/// A job's position in the queue: when it is due, by [`Queue::started_bytes`], and its number.
type Place = (u64, u64);

/// The jobs that wait or run.
#[derive(Default)]
struct Queue {
    waiting: BTreeMap<Place, (Client, u64, Work)>,
    running: Vec<Client>,
    /// The total size of the jobs that have started, which serves as the clock.
    started_bytes: u64,
    submitted: u64,
}

impl Queue {
    fn push(&mut self, client: Client, bytes: u64, work: Work) -> Place {
        self.submitted += 1;
        let place = (self.started_bytes + PATIENCE * bytes, self.submitted);
        self.waiting.insert(place, (client, bytes, work));
        place
    }

    /// Starts the first job of a client that has none running.
    fn start_next(&mut self) -> Option<(Client, Work)> {
        let mut waiting = self.waiting.iter();
        let (&place, _) = waiting.find(|(_, (client, ..))| !self.running.contains(client))?;
        let (client, bytes, work) = self.waiting.remove(&place)?;
        self.started_bytes += bytes;
        self.running.push(client);
        Some((client, work))
    }

    fn finish(&mut self, client: Client) {
        self.running.retain(|other| *other != client);
    }
}

#[derive(Default)]
struct Pool {
    queue: Mutex<Queue>,
    /// The threads that take new jobs. Any other one exits once it has nothing to do.
    threads: Mutex<Vec<Thread>>,
}

/// Ends the threads when it is dropped.
struct Keeper(Arc<Pool>);

impl Drop for Keeper {
    fn drop(&mut self) {
        let threads = std::mem::take(&mut *self.0.threads.lock());
        threads.iter().for_each(Thread::unpark);
    }
}

impl Pool {
    /// Has the threads look for jobs, and starts them if necessary.
    fn wake(self: &Arc<Self>) {
        let mut threads = self.threads.lock();
        if !threads.is_empty() {
            threads.iter().for_each(Thread::unpark);
            return;
        }
        for number in 0..THREADS {
            let pool = Arc::clone(self);
            match threads::spawn(format!("offload-{number}"), move || pool.serve()) {
                Ok(started) => threads.push(started.thread().clone()),
                Err(error) => tracing::warn!(%error, "failed to start a thread for large requests"),
            }
        }
        let has_threads = !threads.is_empty();
        drop(threads);
        if has_threads {
            let keeper = Keeper(Arc::clone(self));
            tokio::spawn(async move {
                let _keeper = keeper;
                std::future::pending::<()>().await;
            });
        } else {
            // A delay is better than failing a call that may have written already.
            self.run_waiting();
        }
    }

    fn serve(&self) {
        let own = std::thread::current().id();
        loop {
            // Checked first, so that the jobs from before a dismissal still run.
            let is_kept = self.threads.lock().iter().any(|it| it.id() == own);
            self.run_waiting();
            if !is_kept {
                return;
            }
            std::thread::park();
        }
    }

    fn run_waiting(&self) {
        let next = || self.queue.lock().start_next();
        while let Some((client, work)) = next() {
            work();
            self.queue.lock().finish(client);
        }
    }
}

/// The pending result of [`run`]. Dropping it cancels work that has not started.
pub(crate) struct Job<T> {
    pool: Arc<Pool>,
    place: Place,
    result: oneshot::Receiver<T>,
}

/// Runs `work` on an `offload` thread, for a request of `bytes` from `client`.
pub(crate) fn run<T: Send + 'static>(
    client: Client,
    bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Job<T> {
    let (done, result) = oneshot::channel();
    // The client may be gone by then.
    let work = Box::new(move || drop(done.send(work())));
    let pool = threads::local::<Pool>();
    let place = pool.queue.lock().push(client, bytes as u64, work);
    pool.wake();
    Job {
        pool,
        place,
        result,
    }
}

impl<T> Future for Job<T> {
    type Output = Result<T, Status>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        // Only a panic loses the result, and that stops the server.
        let result = Pin::new(&mut self.result).poll(cx);
        result.map_err(|_| api::Error::Stopped.into())
    }
}

impl<T> Drop for Job<T> {
    fn drop(&mut self) {
        let canceled = self.pool.queue.lock().waiting.remove(&self.place);
        // It may own another job, so the queue must be unlocked by now.
        drop(canceled);
    }
}

impl<T> std::fmt::Debug for Job<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Job").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(queue: &mut Queue, port: u16, bytes: u64) {
        queue.push(Some(([127, 0, 0, 1], port).into()), bytes, Box::new(|| ()));
    }

    /// Starts a job, and returns the port of its client.
    fn start(queue: &mut Queue) -> Option<u16> {
        Some(queue.start_next()?.0?.port())
    }

    #[test]
    fn client_occupies_one_thread() {
        let mut queue = Queue::default();
        (0..20).for_each(|_| push(&mut queue, 1, 100));
        assert_eq!([start(&mut queue), start(&mut queue)], [Some(1), None]);
        push(&mut queue, 2, 1000);
        assert_eq!(start(&mut queue), Some(2));
    }

    #[test]
    fn small_jobs_pass_a_large_one_but_do_not_starve_it() {
        let mut queue = Queue::default();
        push(&mut queue, 1, 1000);
        let passed = (0..1000).position(|_| {
            push(&mut queue, 2, 100);
            let started = start(&mut queue);
            queue.running.clear();
            started == Some(1)
        });
        assert_eq!(passed, Some(144));
    }
}
