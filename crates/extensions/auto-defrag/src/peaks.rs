//! Peak use of the database over the last few compactions.
//!
//! Use rises between two compactions and drops at each. The pages that a compaction frees are
//! filled again before the next one, so only space above the peaks is worth returning.
//!
//! During NOSPACE the peak is ignored, because it would prevent the recovery.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Number of past periods between compactions whose peaks count.
const REMEMBERED_PERIODS: usize = 3;
/// Minimum number of check intervals without a compaction after which the peaks are forgotten.
const QUIET_INTERVALS: u32 = 15;
/// The peaks are also kept for this many times the longest recent gap between compactions.
const QUIET_GAPS: u32 = 3;
/// Upper bound on the wait that follows from the gaps. It covers a daily compaction.
const MAX_QUIET_TIME: Duration = Duration::from_hours(25);

/// The highest use in the current period between compactions, and in the last few.
#[derive(Debug)]
pub(super) struct Peaks {
    current: u64,
    /// Oldest first.
    past: VecDeque<u64>,
    compactions: u64,
    /// The value of `compactions` at the last tick.
    seen_compactions: u64,
    /// The first tick after the last compaction.
    last_compaction: Option<Instant>,
    /// When a compaction was last seen or the peaks were last forgotten.
    quiet_since: Option<Instant>,
    /// Recent times between compactions, oldest first.
    gaps: VecDeque<Duration>,
}

impl Peaks {
    /// Starts with a file of `size` bytes. The workload before the start may have needed all of it.
    pub fn new(size: u64) -> Self {
        Self {
            current: size,
            past: VecDeque::new(),
            compactions: 0,
            seen_compactions: 0,
            last_compaction: None,
            quiet_since: None,
            gaps: VecDeque::new(),
        }
    }

    /// Records a use of `bytes`.
    pub fn observe(&mut self, bytes: u64) {
        self.current = self.current.max(bytes);
    }

    /// Starts a new period, after a compaction that left `in_use` bytes.
    pub fn on_compaction(&mut self, in_use: u64) {
        push_bounded(&mut self.past, std::mem::replace(&mut self.current, in_use));
        self.compactions += 1;
    }

    /// Forgets all use above `in_use`.
    pub fn forget(&mut self, in_use: u64) {
        self.past.clear();
        self.current = in_use;
    }

    /// Forgets the peaks if compactions have stopped, so that one large deletion in an otherwise
    /// idle cluster does not keep its space forever. Must be called once per `interval`.
    pub fn tick(&mut self, now: Instant, interval: Duration, in_use: u64) {
        if std::mem::replace(&mut self.seen_compactions, self.compactions) != self.compactions {
            if let Some(last) = self.last_compaction.replace(now) {
                push_bounded(&mut self.gaps, now.saturating_duration_since(last));
            }
            self.quiet_since = Some(now);
        }
        let gap = self.gaps.iter().max().copied().unwrap_or_default();
        let limit = (gap * QUIET_GAPS).min(MAX_QUIET_TIME);
        let quiet = now.saturating_duration_since(*self.quiet_since.get_or_insert(now));
        if quiet >= limit.max(interval.saturating_mul(QUIET_INTERVALS)) {
            self.forget(in_use);
            self.quiet_since = Some(now);
        }
    }

    /// Returns the highest remembered use.
    pub fn highest(&self) -> u64 {
        self.past.iter().copied().fold(self.current, u64::max)
    }

    /// Returns the number of compactions since the start.
    pub fn compactions(&self) -> u64 {
        self.compactions
    }

    /// Returns whether compactions recur, so that overwritten versions are only temporary.
    pub fn is_compacted_regularly(&self) -> bool {
        self.past.len() > 1
    }
}

fn push_bounded<T>(items: &mut VecDeque<T>, item: T) {
    if items.len() == REMEMBERED_PERIODS {
        items.pop_front();
    }
    items.push_back(item);
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_peak_outlasts_three_compactions() {
        let mut peaks = Peaks::new(0);
        peaks.observe(1000);
        for _ in 0..3 {
            peaks.on_compaction(10);
            assert_eq!(peaks.highest(), 1000);
        }
        peaks.on_compaction(10);
        assert_eq!(peaks.highest(), 10);
    }

    #[test]
    fn rare_but_regular_compactions_keep_their_peaks() {
        let mut peaks = Peaks::new(0);
        let start = Instant::now();
        for second in 0..3000 {
            // A burst just before each compaction, and silence otherwise.
            if second % 300 == 0 {
                peaks.observe(1000);
                peaks.on_compaction(10);
            }
            peaks.tick(start + second * SECOND, SECOND, 10);
            assert!(second < 300 || peaks.highest() == 1000, "{second}");
        }
    }

    #[test]
    fn peaks_and_the_initial_size_expire_without_compactions() {
        let mut peaks = Peaks::new(1000);
        let start = Instant::now();
        for second in 0..=QUIET_INTERVALS {
            assert_eq!(peaks.highest(), 1000);
            peaks.tick(start + second * SECOND, SECOND, 10);
        }
        assert_eq!(peaks.highest(), 10);
    }
}
