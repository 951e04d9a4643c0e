//! Thread pool for large ranges.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use primitives::Mutex;
use rustix::thread::{SecureComputingMode, secure_computing_mode};
use tokio::sync::oneshot;

/// Number of scans that run at once. Each can need memory for sorting all keys of its range.
const SCAN_THREADS: usize = 2;
/// Capacity of the job queue. Further requests are rejected.
const MAX_QUEUED_JOBS: usize = 4096;
/// Nice value of low-priority threads.
const LOW_PRIORITY_NICE: i32 = 10;

type Job = Box<dyn FnOnce() + Send>;

/// Runs range requests that are large enough to stall a frontend thread's other clients.
///
/// The threads have a lower priority than the write path, so a client that lists all keys does not
/// slow down writes.
#[derive(Debug)]
pub struct LargeRangePool {
    jobs: SyncSender<Job>,
}

impl LargeRangePool {
    /// Starts the pool for reads that visit their whole range.
    pub fn for_scans() -> std::io::Result<Self> {
        Self::start(0..SCAN_THREADS)
    }

    /// Starts the pool for reads in key order that end at their limit.
    pub fn for_pages() -> std::io::Result<Self> {
        Self::start([SCAN_THREADS])
    }

    /// Starts a thread for each of the `numbers`. They exit when the pool is dropped.
    fn start(numbers: impl IntoIterator<Item = usize>) -> std::io::Result<Self> {
        let (jobs, queue) = sync_channel::<Job>(MAX_QUEUED_JOBS);
        let queue = Arc::new(Mutex::new(queue));
        for number in numbers {
            let queue = Arc::clone(&queue);
            threads::spawn(format!("bulk-{number}"), move || run_worker(&queue))?;
        }
        Ok(Self { jobs })
    }

    /// Runs `work` on one of the threads and waits for its result.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, api::Error> {
        let (done, result) = oneshot::channel();
        let job = Box::new(move || {
            // Skip the work if the client is gone.
            if !done.is_closed() {
                let _ = done.send(work());
            }
        });
        self.jobs
            .try_send(job)
            .map_err(|_| api::Error::TooManyRequests)?;
        result.await.map_err(|_| api::Error::Stopped)
    }
}

/// Gives the calling thread a lower priority than the write path.
pub(crate) fn lower_thread_priority() {
    // Hardened systemd units kill a process for this call. The filters of containers allow it.
    let is_filtered = secure_computing_mode() == Ok(SecureComputingMode::Filter);
    if is_filtered && std::env::var_os("INVOCATION_ID").is_some() {
        return;
    }
    // If that is not permitted, the thread keeps its normal priority.
    let _ = rustix::process::setpriority_process(Some(rustix::thread::gettid()), LOW_PRIORITY_NICE);
}

fn run_worker(queue: &Mutex<Receiver<Job>>) {
    lower_thread_priority();
    loop {
        let job = queue.lock().recv();
        match job {
            Ok(job) => job(),
            Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_job_on_another_thread_and_returns_result() {
        let pool = LargeRangePool::for_scans().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        let here = std::thread::current().id();
        let there = runtime
            .block_on(pool.run(move || std::thread::current().id()))
            .unwrap();
        assert_ne!(here, there);
    }
}
