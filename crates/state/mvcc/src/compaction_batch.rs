//! Compaction batches: how many deletions share a commit.
//!
//! WAL syncs queue behind a commit's pages, so a batch is small on a fast disk. Each batch also waits
//! for its own syncs, so it grows with their latency, or the compaction would fall behind the writes.
//!
//! The estimates here only set that pace. Whether a batch fits the [quota](crate::quota) is decided
//! afterwards, from the engine's own plan of its commit.

use std::time::Duration;

use crate::Config;

/// etcd's default for `--compaction-batch-limit`.
const DEFAULT_BATCH_RECORDS: usize = 1000;
/// etcd's default for `--compaction-sleep-interval`.
const DEFAULT_SLEEP: Duration = Duration::from_millis(10);
/// Estimated number of live bytes that a batch of the smallest size rewrites.
const REWRITTEN_BYTES: usize = 2 << 20;
/// The latency of a sync that justifies one batch of the smallest size.
const LATENCY_PER_SCALE: Duration = Duration::from_millis(4);
/// The size of the largest batch, as a multiple of the smallest.
const MAX_SCALE: usize = 32;
/// The usual page size of the database, for the estimate of rewritten bytes.
const PAGE_BYTES: usize = 4096;
/// Number of other records in a leaf whose records exceed a page: bbolt splits no leaf of four.
const LARGE_NEIGHBORS: usize = 3;

/// The current batch of one compaction.
///
/// By default only deleted records count. If either setting is explicit, every examined record
/// counts, and their limit and the sleep after them are fixed, as in etcd.
#[derive(Debug)]
pub(crate) struct Batch {
    limit: usize,
    max_rewritten: usize,
    /// The sleep after `limit` records, if a setting is explicit.
    sleep: Option<Duration>,
    /// The shortest sync so far. A longer one may have waited for the compaction's own pages.
    latency: Duration,
    /// Number of records that count towards `limit` since the last sleep.
    counted: usize,
    /// Estimated number of live bytes that the uncommitted deletions will rewrite.
    rewritten: usize,
    /// Estimated number of live bytes that share a leaf with the next record.
    neighbor_bytes: usize,
}

impl Batch {
    pub fn new(config: &Config) -> Self {
        let limit = config.compaction_batch_limit;
        let sleep = config.compaction_sleep;
        Self {
            limit: limit.unwrap_or(DEFAULT_BATCH_RECORDS).max(1),
            max_rewritten: REWRITTEN_BYTES,
            sleep: sleep.or(limit.map(|_| DEFAULT_SLEEP)),
            latency: Duration::MAX,
            counted: 0,
            rewritten: 0,
            neighbor_bytes: 0,
        }
    }

    /// Sizes the batch for the `latency` of the last sync. A compaction that `is_behind` gets the
    /// largest size.
    pub fn resize(&mut self, latency: Duration, is_behind: bool) {
        self.latency = self.latency.min(latency);
        let scale = (self.latency.div_duration_f32(LATENCY_PER_SCALE) as usize).clamp(1, MAX_SCALE);
        let scale = if is_behind { MAX_SCALE } else { scale };
        self.max_rewritten = scale * REWRITTEN_BYTES;
        if self.sleep.is_none() {
            self.limit = scale * DEFAULT_BATCH_RECORDS;
        }
    }

    /// Accounts for a record of `bytes` that the compaction keeps.
    pub fn kept(&mut self, bytes: usize) {
        self.counted += usize::from(self.sleep.is_some());
        let leaf = PAGE_BYTES.max(bytes.saturating_mul(LARGE_NEIGHBORS));
        self.neighbor_bytes = leaf.min(self.neighbor_bytes + bytes);
    }

    /// Accounts for a deleted record. The commit rewrites the live records that share its leaf.
    pub fn deleted(&mut self) {
        self.counted += 1;
        self.rewritten += std::mem::take(&mut self.neighbor_bytes);
    }

    /// Returns whether the batch must be committed before the next record.
    pub fn is_full(&self) -> bool {
        self.counted >= self.limit || self.rewritten >= self.max_rewritten
    }

    /// Starts the next batch. Returns the sleep before it, if a setting is explicit.
    pub fn restart(&mut self) -> Option<Duration> {
        self.rewritten = 0;
        if self.sleep.is_some() && self.counted < self.limit {
            // An early commit adds no sleep to those that the operator has configured.
            return Some(Duration::ZERO);
        }
        self.counted = 0;
        self.sleep
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Paces 100,000 records of `bytes`, of which every `nth` is deleted. Returns the number of
    /// full batches and the milliseconds of sleep.
    fn pace(config: &Config, bytes: usize, nth: usize) -> (usize, u128) {
        let mut batch = Batch::new(config);
        let mut batches = 0;
        let mut slept = Duration::ZERO;
        for record in 1..=100_000 {
            if record % nth == 0 {
                batch.deleted();
            } else {
                batch.kept(bytes);
            }
            if batch.is_full() {
                batches += 1;
                slept += batch.restart().unwrap_or_default();
            }
        }
        (batches, slept.as_millis())
    }

    #[test]
    fn default_batches_follow_the_garbage() {
        let config = Config::default();
        assert_eq!(pace(&config, 15_000, usize::MAX), (0, 0));
        assert_eq!(pace(&config, 100, 20), (5, 0));
        assert_eq!(pace(&config, 15_000, 1), (100, 0));
    }

    #[test]
    fn deletions_between_large_records_are_committed_early() {
        // Each deletion rewrites 45 kB, so a batch has 47 of the 5,000 deletions.
        assert_eq!(pace(&Config::default(), 15_000, 20), (106, 0));
    }

    #[test]
    fn batches_grow_with_slow_syncs_or_a_backlog() {
        let mut batch = Batch::new(&Config::default());
        let mut size = |millis, is_behind| {
            batch.resize(Duration::from_millis(millis), is_behind);
            (batch.limit, batch.max_rewritten >> 20)
        };
        assert_eq!(size(101, false), (25_000, 50));
        assert_eq!(size(1, true), (32_000, 64));
        // One slow sync on a fast disk changes nothing.
        assert_eq!(size(101, false), (1000, 2));
    }

    #[test]
    fn an_explicit_setting_sleeps_once_per_batch_of_examined_records() {
        let limit = Config {
            compaction_batch_limit: Some(500),
            ..Config::default()
        };
        let sleep = Config {
            compaction_sleep: Some(Duration::from_millis(3)),
            ..Config::default()
        };
        for nth in [1, 2, 20, usize::MAX] {
            assert_eq!(pace(&limit, 15_000, nth).1, 200 * 10);
            assert_eq!(pace(&sleep, 15_000, nth).1, 100 * 3);
        }
    }
}
