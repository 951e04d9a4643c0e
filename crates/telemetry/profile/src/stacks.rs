//! Stack sampling, driven by a signal at fixed intervals of CPU time.

use std::time::{Instant, SystemTime};

use crate::builder::{Builder, Place};

/// Samples per second of CPU time, as in Go's profiler.
const FREQUENCY: i32 = 100;
/// Libraries in which samples are discarded: the signal handler could wait for a lock that the
/// interrupted code holds.
const NOT_INSIDE: [&str; 4] = ["libc", "libgcc", "pthread", "vdso"];

/// A running stack profiler.
pub(crate) struct Recorder {
    start: SystemTime,
    begun: Instant,
    guard: pprof::ProfilerGuard<'static>,
}

impl Recorder {
    pub fn start() -> Result<Self, pprof::Error> {
        let guard = pprof::ProfilerGuardBuilder::default()
            .frequency(FREQUENCY)
            .blocklist(&NOT_INSIDE)
            .build()?;
        Ok(Self {
            start: SystemTime::now(),
            begun: Instant::now(),
            guard,
        })
    }

    pub fn finish(self) -> Result<Vec<u8>, pprof::Error> {
        let time = self.begun.elapsed();
        let report = self.guard.report().build()?;
        drop(self.guard);
        let nanoseconds = 1_000_000_000 / i64::from(FREQUENCY);
        let mut builder = Builder::new(&[("samples", "count"), ("cpu", "nanoseconds")]);
        builder.period("cpu", "nanoseconds", nanoseconds);
        builder.time(self.start, time);
        for (stack, count) in &report.data {
            let count = *count as i64;
            let places = stack.frames.iter().map(|location| {
                let place = |symbol: &pprof::Symbol| Place {
                    function: symbol.name(),
                    file: symbol.filename().into_owned(),
                    line: i64::from(symbol.lineno()),
                };
                location.iter().map(place).collect()
            });
            let thread = stack.thread_name_or_id();
            let values = vec![count, count * nanoseconds];
            builder.sample(places.collect(), values, &[("thread", &thread)]);
        }
        Ok(builder.finish())
    }
}
