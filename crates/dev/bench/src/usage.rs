//! The resources that the members of a cluster use during a run.

use std::time::Duration;

use testkit::Server;

use crate::volume::DeviceCounters;
use crate::{Error, process};

/// Sums over all members.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// User and system time.
    pub cpu: Duration,
    /// The median of the anonymous memory, in bytes.
    pub steady_heap: u64,
    /// The maximum of the anonymous memory, in bytes.
    pub peak_heap: u64,
    /// The bytes that any process wrote to the device of the data directories, if they are on one.
    pub device_bytes: Option<u64>,
}

impl Usage {
    /// Runs `work`, and returns its result and what the members used meanwhile.
    pub fn during<T>(
        members: &[Server],
        work: impl FnOnce() -> Result<T, Error>,
    ) -> Result<(T, Self), Error> {
        let pids: Vec<_> = members.iter().map(Server::pid).collect();
        let samples = || pids.iter().map(|pid| process::sample(*pid));
        let cpu = || {
            samples()
                .map(|it| Ok(it?.cpu))
                .sum::<Result<Duration, Error>>()
        };
        let heap = || samples().flatten().map(|it| it.anonymous).sum();
        let written = || DeviceCounters::of(members[0].data_dir()).map(|it| it.written_bytes);
        let cpu_before = cpu()?;
        let written_before = written();
        let (result, mut heaps) = process::with_samples(heap, work);
        let result = result?;
        heaps.sort_unstable();
        let usage = Self {
            cpu: cpu()?.saturating_sub(cpu_before),
            steady_heap: heaps.get(heaps.len() / 2).copied().unwrap_or(0),
            peak_heap: heaps.last().copied().unwrap_or(0),
            device_bytes: written().zip(written_before).map(|(now, then)| now - then),
        };
        Ok((result, usage))
    }
}
