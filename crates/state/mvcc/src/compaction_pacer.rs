//! Compaction pacing: decides when a batch is committed and how long the thread then sleeps.

use std::time::Duration;

use crate::Config;

/// etcd's default for `--compaction-batch-limit`.
const DEFAULT_BATCH_RECORDS: usize = 1000;
/// etcd's default for `--compaction-sleep-interval`.
const DEFAULT_SLEEP: Duration = Duration::from_millis(10);
/// The sleep per batch of deletions if neither flag is set. It is about the time of the batch's own
/// work, which leaves the disk idle for half of the time.
const GARBAGE_SLEEP: Duration = Duration::from_millis(3);
/// Maximum estimated number of live bytes that one commit rewrites. WAL syncs queue behind them.
const MAX_REWRITTEN_BYTES: usize = 2 << 20;
/// The usual page size of the database, for the estimate of rewritten bytes.
const PAGE_BYTES: usize = 4096;
/// Number of other records in a leaf whose records exceed a page: bbolt splits no leaf of four.
const LARGE_NEIGHBORS: usize = 3;

/// Paces one compaction.
///
/// By default only deleted records count towards a batch, so the sleeps follow the garbage. If
/// either setting is explicit, every examined record counts, as in etcd.
#[derive(Debug)]
pub(crate) struct Pacer {
    limit: usize,
    sleep: Duration,
    is_explicit: bool,
    /// Number of records that count towards `limit` since the last sleep.
    counted: usize,
    /// Estimated number of live bytes that the uncommitted deletions will rewrite.
    rewritten: usize,
    /// Estimated number of live bytes that share a leaf with the next record.
    neighbors: usize,
}

impl Pacer {
    pub fn new(config: &Config) -> Self {
        let (limit, sleep) = (config.compaction_batch_limit, config.compaction_sleep);
        let is_explicit = limit.is_some() || sleep.is_some();
        let default_sleep = if is_explicit {
            DEFAULT_SLEEP
        } else {
            GARBAGE_SLEEP
        };
        Self {
            limit: limit.unwrap_or(DEFAULT_BATCH_RECORDS).max(1),
            sleep: sleep.unwrap_or(default_sleep),
            is_explicit,
            counted: 0,
            rewritten: 0,
            neighbors: 0,
        }
    }

    /// Accounts for a record of `bytes` that the compaction keeps.
    pub fn kept(&mut self, bytes: usize) {
        self.counted += usize::from(self.is_explicit);
        let leaf = PAGE_BYTES.max(bytes.saturating_mul(LARGE_NEIGHBORS));
        self.neighbors = leaf.min(self.neighbors + bytes);
    }

    /// Accounts for a deleted record. The commit rewrites the live records that share its leaf.
    pub fn deleted(&mut self, shares_leaf: bool) {
        self.counted += 1;
        let neighbors = std::mem::take(&mut self.neighbors);
        self.rewritten += if shares_leaf { neighbors } else { 0 };
    }

    /// Returns whether the batch must be committed before the next record.
    pub fn is_full(&self) -> bool {
        self.counted >= self.limit || self.rewritten >= MAX_REWRITTEN_BYTES
    }

    /// Starts the next batch. Returns how long to sleep before it.
    pub fn next_batch(&mut self) -> Duration {
        self.rewritten = 0;
        if self.counted >= self.limit {
            self.counted = 0;
            self.sleep
        } else if self.is_explicit {
            // An early commit adds no sleep to those that the operator has configured.
            Duration::ZERO
        } else {
            self.sleep * std::mem::take(&mut self.counted) as u32 / self.limit as u32
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Paces 100,000 records of `bytes`, of which every `nth` is deleted. Returns the number of
    /// full batches and the milliseconds of sleep.
    fn pace(config: &Config, bytes: usize, nth: usize) -> (usize, u128) {
        let mut pacer = Pacer::new(config);
        let (mut batches, mut slept) = (0, Duration::ZERO);
        for record in 1..=100_000 {
            if record % nth == 0 {
                pacer.deleted(true);
            } else {
                pacer.kept(bytes);
            }
            if pacer.is_full() {
                batches += 1;
                slept += pacer.next_batch();
            }
        }
        (batches, slept.as_millis())
    }

    #[test]
    fn default_sleeps_follow_the_garbage() {
        let config = Config::default();
        assert_eq!(pace(&config, 15_000, usize::MAX), (0, 0));
        assert_eq!(pace(&config, 100, 20), (5, 15));
        // etcd sleeps 1,000 ms for any share of garbage.
        assert_eq!(pace(&config, 15_000, 1), (100, 300));
    }

    #[test]
    fn deletions_between_large_records_are_committed_early() {
        // Each deletion rewrites 45 kB, so a batch has 47 of the 5,000 deletions.
        assert_eq!(pace(&Config::default(), 15_000, 20), (106, 14));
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
