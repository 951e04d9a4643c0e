//! Backup settings. Production derives them from the flags; tests shrink some.

use std::time::Duration;

/// When and how a member writes backups.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `--backup-interval`: the time between two increments.
    pub interval: Duration,
    /// `--backup-retention`: how far back every moment stays restorable. Zero keeps everything.
    pub retention: Duration,
    /// The age at which a full copy is followed by the next.
    pub full_interval: Duration,
    /// `--backup-encryption-recipient`: public keys, or files that contain them.
    pub recipients: Vec<String>,
    /// Increments cause a full copy once they exceed both the last one and this many bytes.
    pub min_bytes_between_fulls: u64,
    /// A piece ends after this many uncompressed bytes.
    pub piece_bytes: usize,
    /// The time between two complete listings, which find damage and prune.
    pub audit_interval: Duration,
    /// How long compacted records are kept for a backup that lags.
    pub hold: Duration,
    /// The time between two exchanges of reports, and before the retry of a failed step.
    pub poll_interval: Duration,
}

impl Settings {
    /// Returns the settings for these values of the flags.
    pub fn new(interval: Duration, retention: Duration, full_interval: Duration) -> Self {
        // Only a later full copy allows pruning, so a short retention needs them more often.
        let limit = Some(retention).filter(|retention| !retention.is_zero());
        let limit = limit.unwrap_or(Duration::MAX);
        Self {
            interval,
            retention,
            full_interval: full_interval.min(limit),
            recipients: Vec::new(),
            min_bytes_between_fulls: 64 << 20,
            piece_bytes: 4 << 20,
            audit_interval: interval
                .saturating_mul(60)
                .min(limit / 4)
                .min(Duration::from_hours(1)),
            hold: (interval.saturating_mul(30))
                .clamp(Duration::from_secs(5), Duration::from_mins(10)),
            poll_interval: interval.clamp(Duration::from_millis(100), Duration::from_secs(2)),
        }
    }
}
