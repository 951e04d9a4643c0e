//! Process statistics from `/proc`.

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Child, ExitStatus};
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use primitives::Mutex;
use serde::{Deserialize, Serialize};

use crate::Error;

/// The unit of the times in `/proc/PID/stat`.
const STAT_TICK: Duration = Duration::from_millis(10);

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

/// What a process has used.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Spent {
    /// User and system time.
    pub cpu: Duration,
    /// Peak memory, in bytes.
    pub memory: u64,
}

/// Returns the CPU time and the peak resident memory of this process.
pub fn own() -> Result<Spent, Error> {
    let cpu = cpu_time(std::process::id()).unwrap_or_default();
    let status = std::fs::read_to_string("/proc/self/status")?;
    let memory = field(&status, "VmHWM:").unwrap_or(0) * 1024;
    Ok(Spent { cpu, memory })
}

/// Waits for a child to exit, and returns its status, its CPU time and its peak resident memory.
// Owning the child ensures that nothing else waits for it.
#[allow(clippy::needless_pass_by_value)]
pub fn reap(child: Child) -> Result<(ExitStatus, Spent), Error> {
    let pid = child.id() as libc::pid_t;
    let mut status = 0;
    // SAFETY: `rusage` consists of integers, for which all zeros are valid.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers refer to live variables of the right types.
    let reaped = unsafe { libc::wait4(pid, &raw mut status, 0, &raw mut usage) };
    if reaped != pid {
        return Err(std::io::Error::last_os_error().into());
    }
    let time = |time: libc::timeval| {
        Duration::from_secs(time.tv_sec as u64) + Duration::from_micros(time.tv_usec as u64)
    };
    let spent = Spent {
        cpu: time(usage.ru_utime) + time(usage.ru_stime),
        memory: usage.ru_maxrss as u64 * 1024,
    };
    Ok((ExitStatus::from_raw(status), spent))
}

/// Counters of a thread at one moment.
#[derive(Clone, Debug, Default)]
pub struct Thread {
    /// Its name without a number.
    pub kind: String,
    /// User and system time.
    pub cpu: Duration,
    /// The system time, which the kernel only samples at its ticks.
    pub kernel: Duration,
    /// How often it has gone to sleep, which is how often it was woken.
    pub wake_ups: u64,
}

impl Thread {
    /// Returns what the thread has used since an earlier sample, if it existed then.
    pub fn since(self, earlier: Option<&Self>) -> Self {
        let earlier = earlier.cloned().unwrap_or_default();
        Self {
            kind: self.kind,
            cpu: self.cpu.saturating_sub(earlier.cpu),
            kernel: self.kernel.saturating_sub(earlier.kernel),
            wake_ups: self.wake_ups.saturating_sub(earlier.wake_ups),
        }
    }

    fn read(dir: &Path) -> Option<Self> {
        let read = |name| std::fs::read_to_string(dir.join(name)).ok();
        let name = read("comm")?;
        let kind = name.trim_end_matches(|it: char| !it.is_alphabetic());
        let stat = read("stat")?;
        let (_, after_name) = stat.rsplit_once(')')?;
        let kernel_ticks: u32 = after_name.split_whitespace().nth(12)?.parse().ok()?;
        Some(Self {
            kind: kind.to_owned(),
            cpu: Duration::from_nanos(field(&read("schedstat")?, "")?),
            kernel: kernel_ticks * STAT_TICK,
            wake_ups: field(&read("status")?, "voluntary_ctxt_switches:")?,
        })
    }
}

/// Reads the counters of a process's current threads, by their IDs.
pub fn threads(pid: Option<u32>) -> Result<BTreeMap<u32, Thread>, Error> {
    let pid = pid.ok_or(Error::ServerExited)?;
    let entries = std::fs::read_dir(format!("/proc/{pid}/task"))?.flatten();
    let threads = entries.filter_map(|entry| {
        let id = entry.file_name().to_str()?.parse().ok()?;
        Some((id, Thread::read(&entry.path())?))
    });
    Ok(threads.collect())
}

/// Returns how often the current threads of a process were woken.
pub fn wake_ups(pid: u32) -> u64 {
    let threads = threads(Some(pid)).unwrap_or_default();
    threads.values().map(|thread| thread.wake_ups).sum()
}

/// Returns the CPU time of a process's threads, summed by their kind. The key `all` has that of the
/// process, which includes the threads that have exited.
pub fn cpu_by_thread(pid: Option<u32>) -> Result<BTreeMap<String, Duration>, Error> {
    let mut times = BTreeMap::from([("all".to_owned(), sample(pid)?.cpu)]);
    for thread in threads(pid)?.into_values() {
        *times.entry(thread.kind).or_default() += thread.cpu;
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
