//! CPU, memory and blocking profiles of the benchmark, for `go tool pprof`.

#![allow(clippy::disallowed_methods)] // Profiling needs the real clock, and profiles need not be durable.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use go_compat::{os_error, quote};
use profile::{Recording, Table};
use rustix::time::{ClockId, clock_gettime};

use crate::Error;

/// Which profiles to write, and for which phases.
#[derive(Clone, Debug, Default)]
pub struct Profiles {
    /// Profile the write phase.
    pub writes: bool,
    /// Profile the read phase.
    pub reads: bool,
    /// Output file for the CPU profile.
    pub cpu: Option<PathBuf>,
    /// Output file for the heap profile, taken at the end.
    pub memory: Option<PathBuf>,
    /// Output file for the blocking profile, which is mostly time spent waiting for the disk.
    pub block: Option<PathBuf>,
}

/// Profiles that are being recorded. Their files are created first, so that an unwritable path
/// fails early.
pub(super) struct ActiveProfiles {
    cpu: Option<(File, Recording)>,
    memory: Option<File>,
    block: Option<(File, Instant, Duration)>,
}

impl Profiles {
    pub(super) fn start(&self) -> Result<ActiveProfiles, Error> {
        let file = |path: &Option<PathBuf>, kind| {
            let path = path.as_deref();
            path.map(|path| create(path, kind)).transpose()
        };
        let cpu = file(&self.cpu, "cpu")?;
        let memory = file(&self.memory, "memory")?;
        let block = file(&self.block, "block")?;
        let recording = |file| match Recording::start() {
            Ok(recording) => Ok((file, recording)),
            Err(error) => Err(Error::Other(format!(
                "bench: could not start cpu profile: {error}"
            ))),
        };
        Ok(ActiveProfiles {
            cpu: cpu.map(recording).transpose()?,
            memory,
            block: block.map(|file| (file, Instant::now(), thread_cpu_time())),
        })
    }
}

impl ActiveProfiles {
    /// Stops recording and writes the profiles.
    pub(super) fn finish(self) -> Result<(), Error> {
        let failed = |error| Error::Other(format!("bench: could not write profile: {error}"));
        let write = |mut file: File, profile: &[u8]| {
            let written = file.write_all(profile);
            written.map_err(|error| failed(os_error(&error)))
        };
        if let Some((file, started, before)) = self.block {
            let cpu_time = thread_cpu_time().saturating_sub(before);
            let waited = started.elapsed().saturating_sub(cpu_time);
            let mut table = Table::new("delay", "nanoseconds");
            table.add(&["process", "waiting"], waited.as_nanos() as u64);
            write(file, &table.finish())?;
        }
        if let Some((file, recording)) = self.cpu {
            let profile = recording.finish();
            write(file, &profile.map_err(|error| failed(error.to_string()))?)?;
        }
        self.memory
            .map_or(Ok(()), |file| write(file, &profile::memory(&[])))
    }
}

fn create(path: &Path, kind: &str) -> Result<File, Error> {
    File::create(path).map_err(|error| {
        let name = path.display();
        let error = os_error(&error);
        let quoted = quote(&path.to_string_lossy());
        Error::Other(format!(
            "bench: could not create {kind} profile {quoted}: open {name}: {error}"
        ))
    })
}

/// Returns the CPU time of this thread, which runs the whole benchmark.
fn thread_cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}
