//! Limits and intervals of a [`Lessor`](crate::Lessor).

use std::time::Duration;

/// Maximum TTL in seconds (about 285 years).
pub const MAX_TTL: i64 = 9_000_000_000;

/// Maximum number of expired leases that the caller should collect per [`SCAN_INTERVAL`].
pub const MAX_EXPIRED_PER_SCAN: usize = 500;

/// Interval between two scans for expired leases and due checkpoints.
pub const SCAN_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum number of checkpoints in one log entry.
pub const MAX_CHECKPOINTS_PER_ENTRY: usize = 1000;

/// Maximum number of checkpoint entries that the caller should propose per [`SCAN_INTERVAL`].
pub const MAX_CHECKPOINT_ENTRIES_PER_SCAN: usize = 500;

/// Options of a lessor. All members of a cluster need the same `min_ttl`, because the raised value
/// is what they store.
#[derive(Debug, Clone)]
pub struct Config {
    /// Minimum TTL in seconds. A shorter requested TTL is raised to it.
    pub min_ttl: i64,
    /// Delay before an expired lease that has not been revoked is reported again.
    pub retry_interval: Duration,
    /// Interval between two checkpoints of a lease. `None` disables checkpoints.
    pub checkpoint_interval: Option<Duration>,
}

impl Config {
    /// Returns etcd's defaults with the given minimum TTL in seconds, and checkpoints disabled.
    pub fn new(min_ttl: i64) -> Self {
        Self {
            min_ttl,
            retry_interval: Duration::from_secs(7),
            checkpoint_interval: None,
        }
    }
}

/// etcd's default for [`Config::checkpoint_interval`] when checkpoints are on.
pub const CHECKPOINT_INTERVAL: Duration = Duration::from_mins(5);

/// Returns the minimum TTL in whole seconds for an election timeout of `election_ticks` ticks: 1.5
/// election timeouts, rounded up, so that a lease outlives an election.
pub fn min_ttl(election_ticks: u32, tick: Duration) -> i64 {
    let ticks = u64::from(election_ticks) * 3 / 2;
    let nanos = tick.as_nanos().saturating_mul(u128::from(ticks));
    i64::try_from(nanos.div_ceil(1_000_000_000)).unwrap_or(MAX_TTL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_flags_give_two_seconds() {
        assert_eq!(min_ttl(10, Duration::from_millis(100)), 2);
        assert_eq!(min_ttl(10, Duration::from_secs(1)), 15);
        assert_eq!(min_ttl(5, Duration::from_millis(100)), 1);
    }
}
