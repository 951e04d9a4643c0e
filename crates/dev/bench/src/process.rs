//! Process statistics from `/proc`.

use std::collections::BTreeMap;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use primitives::Mutex;

use crate::Error;

/// Counters of a process at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sample {
    /// User and system time since the process started.
    pub cpu: Duration,
    /// Bytes written to storage since the process started.
    pub written: u64,
    /// Resident memory, in bytes.
    pub rss: u64,
    /// The anonymous part of `rss`, which the kernel cannot reclaim as it can mapped files.
    pub anonymous: u64,
}

impl Sample {
    /// Returns the CPU time spent since an earlier sample of the same process.
    pub fn cpu_since(&self, earlier: &Sample) -> Duration {
        self.cpu.saturating_sub(earlier.cpu)
    }
}

/// Reads the counters of a process. Returns [`Error::ServerExited`] if it does not exist.
pub fn sample(pid: Option<u32>) -> Result<Sample, Error> {
    let pid = pid.ok_or(Error::ServerExited)?;
    let read = |name: &str| {
        std::fs::read_to_string(format!("/proc/{pid}/{name}")).map_err(|_| Error::ServerExited)
    };
    let cpu = cpu_time(pid).ok_or(Error::ServerExited)?;
    let written = field(&read("io")?, "write_bytes:").ok_or(Error::ServerExited)?;
    let status = read("status")?;
    let rss = field(&status, "VmRSS:").ok_or(Error::ServerExited)? * 1024;
    let anonymous = field(&status, "RssAnon:").unwrap_or(0) * 1024;
    Ok(Sample {
        cpu,
        written,
        rss,
        anonymous,
    })
}

/// Returns how often the current threads of a process have gone to sleep, which is how often they
/// were woken.
pub fn wake_ups(pid: u32) -> u64 {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten()
        .flatten();
    threads
        .filter_map(|thread| std::fs::read_to_string(thread.path().join("status")).ok())
        .filter_map(|status| field(&status, "voluntary_ctxt_switches:"))
        .sum()
}

/// Returns the CPU time of a process's threads, summed by their names without the number. The key
/// `all` has that of the process, which includes the threads that have exited.
pub fn cpu_by_thread(pid: Option<u32>) -> Result<BTreeMap<String, Duration>, Error> {
    let mut times = BTreeMap::from([("all".to_owned(), sample(pid)?.cpu)]);
    let pid = pid.ok_or(Error::ServerExited)?;
    for thread in std::fs::read_dir(format!("/proc/{pid}/task"))?.flatten() {
        let read = |name| std::fs::read_to_string(thread.path().join(name)).ok();
        let nanos = read("schedstat").and_then(|text| field(&text, ""));
        if let Some((name, nanos)) = read("comm").zip(nanos) {
            let kind = name.trim_end_matches(|it: char| !it.is_alphabetic());
            *times.entry(kind.to_owned()).or_default() += Duration::from_nanos(nanos);
        }
    }
    Ok(times)
}

/// Returns whether a process holds deleted files open, whose space has yet to be freed.
pub fn holds_removed_files(pid: u32) -> bool {
    let open = std::fs::read_dir(format!("/proc/{pid}/fd"))
        .into_iter()
        .flatten()
        .flatten();
    open.filter_map(|entry| std::fs::read_link(entry.path()).ok())
        .any(|file| file.to_string_lossy().ends_with(" (deleted)"))
}

/// Returns the user and system time of all threads of a process, including those that have exited.
/// `/proc` rounds it to 10 ms.
fn cpu_time(pid: u32) -> Option<Duration> {
    let mut clock = 0;
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: each pointer refers to a live local variable of the type that the call writes.
    let is_read = unsafe {
        libc::clock_getcpuclockid(pid.try_into().ok()?, &raw mut clock) == 0
            && libc::clock_gettime(clock, &raw mut time) == 0
    };
    is_read.then(|| Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
}

/// Runs `work`, and returns its result and the largest anonymous memory of any of the processes
/// meanwhile, in bytes. `pids` can gain processes while `work` runs.
pub fn with_peak_heap<T>(pids: &Mutex<Vec<u32>>, work: impl FnOnce() -> T) -> (T, u64) {
    let heap = || {
        let pids = pids.lock();
        let samples = pids.iter().filter_map(|pid| sample(Some(*pid)).ok());
        samples.map(|sample| sample.anonymous).max().unwrap_or(0)
    };
    let (result, heaps) = with_samples(heap, work);
    (result, heaps.into_iter().max().unwrap_or(0))
}

/// Runs `work`, and returns its result and the values of `probe`: one for every 50 ms, and one at
/// the end.
pub fn with_samples<T>(probe: impl Fn() -> u64 + Send, work: impl FnOnce() -> T) -> (T, Vec<u64>) {
    const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
    let (running, finished) = std::sync::mpsc::channel::<()>();
    std::thread::scope(|scope| {
        let sampler = scope.spawn(move || {
            let mut samples = Vec::new();
            while finished.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                samples.push(probe());
            }
            samples.push(probe());
            samples
        });
        let result = work();
        drop(running);
        (result, sampler.join().unwrap_or_default())
    })
}

fn field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_has_counters() {
        let sample = sample(Some(std::process::id())).unwrap();
        assert!(sample.rss > 0 && !sample.cpu.is_zero());
        assert!(matches!(super::sample(None), Err(Error::ServerExited)));
    }
}
