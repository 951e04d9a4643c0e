//! Sharded counters that scale to many concurrent writers.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use primitives::Mutex;

/// Number of shards. Threads beyond this many share them.
const SHARD_COUNT: usize = 16;
/// Number of counters per cache line.
const COUNTERS_PER_LINE: usize = 16;

/// Aligned to 128 bytes to avoid false sharing, because CPUs prefetch 64-byte cache lines in pairs.
#[derive(Debug, Default)]
#[repr(align(128))]
struct CacheLine([AtomicU64; COUNTERS_PER_LINE]);

/// A set of monotonic counters. Each thread adds to its own shard to avoid cache contention, and
/// reads sum the shards.
#[derive(Debug)]
pub(crate) struct ShardedCounters {
    lines: Vec<CacheLine>,
    /// Cache lines per shard.
    stride: usize,
    /// The value of each counter as last reported.
    reported: Mutex<Vec<u64>>,
}

/// Returns the calling thread's shard.
fn current_shard() -> usize {
    static THREADS: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static SHARD: usize = THREADS.fetch_add(1, Ordering::Relaxed) % SHARD_COUNT;
    }
    SHARD.with(|shard| *shard)
}

impl ShardedCounters {
    /// Creates `count` counters, all zero.
    pub fn new(count: usize) -> Self {
        let stride = count.div_ceil(COUNTERS_PER_LINE);
        Self {
            lines: (0..SHARD_COUNT * stride)
                .map(|_| CacheLine::default())
                .collect(),
            stride,
            reported: Mutex::new(vec![0; count]),
        }
    }

    fn counter(&self, shard: usize, counter: usize) -> &AtomicU64 {
        &self.lines[shard * self.stride + counter / COUNTERS_PER_LINE].0
            [counter % COUNTERS_PER_LINE]
    }

    /// Adds to a counter.
    pub fn add(&self, index: usize, delta: u64) {
        self.counter(current_shard(), index)
            .fetch_add(delta, Ordering::Relaxed);
    }

    /// Returns the total of a counter.
    pub fn sum(&self, index: usize) -> u64 {
        let shards = (0..SHARD_COUNT).map(|shard| self.counter(shard, index));
        shards.fold(0, |sum, shard| {
            sum.wrapping_add(shard.load(Ordering::Relaxed))
        })
    }

    /// Calls `report` with the increase since the last call, for each counter that has changed.
    pub fn drain_deltas(&self, mut report: impl FnMut(usize, u64)) {
        // Hold the lock until everything is reported, so that the next caller sees up-to-date
        // totals.
        let mut reported = self.reported.lock();
        for (index, reported) in reported.iter_mut().enumerate() {
            let sum = self.sum(index);
            let delta = sum.wrapping_sub(std::mem::replace(reported, sum));
            if delta > 0 {
                report(index, delta);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_increments_are_reported_exactly_once() {
        const COUNTERS: usize = COUNTERS_PER_LINE + 3;
        let counters = ShardedCounters::new(COUNTERS);
        let sums = Mutex::new(vec![0; COUNTERS]);
        let report = || counters.drain_deltas(|index, delta| sums.lock()[index] += delta);
        std::thread::scope(|scope| {
            for _ in 0..SHARD_COUNT + 2 {
                scope.spawn(|| {
                    for index in 0..COUNTERS {
                        for _ in 0..100 {
                            counters.add(index, index as u64);
                        }
                        report();
                    }
                });
            }
        });
        report();
        let expected = (0..COUNTERS).map(|index| (index * 100 * (SHARD_COUNT + 2)) as u64);
        assert!(expected.eq(sums.into_inner()));
    }
}
