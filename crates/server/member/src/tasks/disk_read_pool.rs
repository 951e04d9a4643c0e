//! Thread pool for reads of pages that are not in the page cache.

use std::collections::VecDeque;
use std::sync::Arc;

use primitives::Mutex;
use tokio::sync::oneshot;

use crate::Runtime;

/// Maximum number of reads that wait for the disk at once.
const MAX_THREADS: usize = 8;
/// Capacity of the job queue, to which a call adds one job at a time. Further reads are rejected.
const MAX_QUEUED_JOBS: usize = 1 << 17;

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Box<dyn FnOnce() + Send>>,
    threads: usize,
}

/// Waits for the disk in place of the frontend threads. It has threads only while it has work.
///
/// The large-range pool would make a read of one key wait for long lists, and at a low priority.
#[derive(Default)]
pub(crate) struct DiskReadPool(Arc<Mutex<Queue>>);

impl DiskReadPool {
    /// Runs `read` on one of the threads and waits for its result.
    pub async fn run<T: Send + 'static>(
        &self,
        runtime: &dyn Runtime,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, api::Error> {
        let (done, result) = oneshot::channel();
        let job = move || {
            // Skip the read if the client is gone.
            if !done.is_closed() {
                let _ = done.send(read());
            }
        };
        self.submit(runtime, Box::new(job))?;
        result.await.map_err(|_| api::Error::Stopped)
    }

    fn submit(
        &self,
        runtime: &dyn Runtime,
        job: Box<dyn FnOnce() + Send>,
    ) -> Result<(), api::Error> {
        let mut queue = self.0.lock();
        if queue.jobs.len() >= MAX_QUEUED_JOBS {
            return Err(api::Error::TooManyRequests);
        }
        queue.jobs.push_back(job);
        if queue.threads == MAX_THREADS {
            return Ok(());
        }
        queue.threads += 1;
        drop(queue);
        let shared = Arc::clone(&self.0);
        if runtime
            .spawn_blocking("disk-read", Box::new(move || drain(&shared)))
            .is_err()
        {
            // At a thread limit, leave the job to a running thread. Without one, blocking is better
            // than failing.
            let mut queue = self.0.lock();
            queue.threads -= 1;
            if queue.threads == 0 {
                let jobs = std::mem::take(&mut queue.jobs);
                drop(queue);
                for job in jobs {
                    job();
                }
            }
        }
        Ok(())
    }
}

fn drain(queue: &Mutex<Queue>) {
    loop {
        let mut queue = queue.lock();
        let Some(job) = queue.jobs.pop_front() else {
            queue.threads -= 1;
            return;
        };
        drop(queue);
        job();
    }
}
