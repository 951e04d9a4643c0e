//! Heap sampling. The heap is a process's anonymous resident memory, which a container's limit
//! counts and the kernel cannot reclaim.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(2);
/// The heap at which the server is killed, before it exhausts the machine's memory.
const MAX_HEAP_BYTES: u64 = 4 << 30;
/// The heap has settled if it shrinks by less than [`SETTLED_BYTES`] in this time.
const SETTLE_INTERVAL: Duration = Duration::from_secs(2);
const SETTLED_BYTES: u64 = 2 << 20;
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the heap of a process in bytes, or 0 if it has exited.
pub fn current(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or(0) << 10
}

/// Waits until the heap has stopped shrinking and is at most `expected`, and returns it. On timeout
/// it returns the last sample.
pub(super) fn settled(pid: u32, expected: Option<u64>) -> u64 {
    let start = Instant::now();
    let mut previous = current(pid);
    loop {
        std::thread::sleep(SETTLE_INTERVAL);
        let heap = current(pid);
        let is_low = expected.is_none_or(|expected| heap <= expected);
        if is_low && heap + SETTLED_BYTES > previous || start.elapsed() > SETTLE_TIMEOUT {
            return heap;
        }
        previous = heap;
    }
}

/// A thread that tracks the largest heap of a child process.
#[derive(Debug)]
pub(super) struct PeakSampler {
    running: mpsc::Sender<()>,
    thread: JoinHandle<u64>,
}

impl PeakSampler {
    /// Starts sampling. The caller must not reap the child before it stops or drops the sampler.
    pub(super) fn start(pid: u32) -> Self {
        let (running, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let mut peak = current(pid);
            while stopped.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                peak = peak.max(current(pid));
                if let Some(pid) = Pid::from_raw(pid as i32)
                    && peak > MAX_HEAP_BYTES
                {
                    // This fails only if the process has exited already.
                    let _ = kill_process(pid, Signal::KILL);
                    break;
                }
            }
            peak
        });
        Self { running, thread }
    }

    /// Returns the largest heap, in bytes.
    pub(super) fn stop(self) -> u64 {
        drop(self.running);
        self.thread.join().expect("the sampler does not panic")
    }
}
