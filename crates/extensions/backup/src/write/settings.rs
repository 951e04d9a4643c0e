//! Backup settings. Production derives them from the flags; tests shrink some.

use std::time::Duration;

use crate::{Error, Id, Recipients};

/// When and how a member writes backups.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `--backup-interval`: the time between two increments.
    pub interval: Duration,
    /// `--backup-retention`: how far back every moment stays restorable. Zero keeps everything.
    pub retention: Duration,
    /// Whether the flag was ignored, because a retention below the interval is a mistake.
    pub is_retention_ignored: bool,
    /// The age at which a full copy is followed by the next.
    pub full_interval: Duration,
    /// `--backup-encryption-recipient`: public keys, or files that contain them.
    pub recipients: Vec<String>,
    /// Whether that flag is `none`.
    pub allows_plaintext: bool,
    /// Increments cause a full copy once they exceed both the last one and this many bytes.
    pub min_bytes_between_fulls: u64,
    /// A piece ends after this many uncompressed bytes.
    pub piece_bytes: usize,
    /// The time between two audits, which find damage and prune.
    pub audit_interval: Duration,
    /// How long compacted records are kept for a backup that lags.
    pub hold: Duration,
    /// The time between two exchanges of reports, and before the retry of a failed step.
    pub poll_interval: Duration,
    /// A backup is overdue when it is this much older than the interval.
    pub grace: Duration,
    /// The writer of an overdue backup hands over once its store has delayed it for this long.
    pub stall_timeout: Duration,
    /// How long the first history waits for members that do not respond. It exceeds the 30 seconds
    /// for which the DNS of Kubernetes caches a restarted pod's old address.
    pub peer_wait: Duration,
}

impl Settings {
    /// Returns the settings for these values of the flags.
    pub fn new(interval: Duration, retention: Duration, full_interval: Duration) -> Self {
        let is_retention_ignored = !retention.is_zero() && retention < interval;
        let retention = if is_retention_ignored {
            Duration::ZERO
        } else {
            retention
        };
        let grace = interval
            .saturating_mul(2)
            .clamp(Duration::from_secs(5), Duration::from_secs(30));
        // Only a later full copy allows pruning, so a short retention needs them more often.
        let limit = Some(retention).filter(|retention| !retention.is_zero());
        let limit = limit.unwrap_or(Duration::MAX);
        Self {
            interval,
            retention,
            is_retention_ignored,
            full_interval: full_interval.min(limit),
            recipients: Vec::new(),
            allows_plaintext: false,
            min_bytes_between_fulls: 64 << 20,
            piece_bytes: 4 << 20,
            audit_interval: interval
                .saturating_mul(60)
                .min(limit / 4)
                .min(Duration::from_hours(1)),
            hold: interval
                .saturating_mul(30)
                .clamp(Duration::from_secs(5), Duration::from_mins(10)),
            poll_interval: interval.clamp(Duration::from_millis(100), Duration::from_secs(2)),
            grace,
            stall_timeout: grace.max(Duration::from_secs(10)),
            peer_wait: Duration::from_secs(45),
        }
    }

    /// Returns whether pieces are encrypted.
    pub fn encrypts(&self) -> bool {
        !self.recipients.is_empty()
    }

    /// Reads the key files, and returns a hash of the public keys. The flag's value `none` has a hash
    /// too. Returns `None` if the flag has no value.
    pub fn keys(&self) -> Result<Option<Id>, Error> {
        let id = Recipients::load(&self.recipients)?.id();
        Ok(id.or(self.allows_plaintext.then_some(Id(0))))
    }

    /// Returns whether `--backup-encryption-recipient` has neither a key nor the value `none`.
    pub fn is_undecided(&self) -> bool {
        !self.encrypts() && !self.allows_plaintext
    }
}
