//! The options of continuous backups. The server checks the URL and the keys.

use std::time::Duration;

use go_compat::format_nanos;

use crate::Settings;

/// The shortest `--backup-interval`, in nanoseconds. Each increment costs several requests.
const MIN_INTERVAL_NANOS: i64 = 10_000_000;

/// Continuous backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupConfig {
    /// `--backup-url`; empty disables backups.
    pub url: String,
    /// `--backup-interval`
    pub interval: Duration,
    /// `--backup-full-interval`
    pub full_interval: Duration,
    /// `--backup-retention`; zero keeps everything.
    pub retention: Duration,
    /// `--backup-encryption-recipient`
    pub recipients: Vec<String>,
}

impl BackupConfig {
    pub(crate) fn from_settings(s: &Settings) -> Self {
        let duration = |name| Duration::from_nanos(s.nanos(name).max(0) as u64);
        let recipients = s.texts("backup-encryption-recipient");
        let recipients = recipients.iter().map(|value| value.trim().to_owned());
        Self {
            url: s.text("backup-url"),
            interval: duration("backup-interval"),
            full_interval: duration("backup-full-interval"),
            retention: duration("backup-retention"),
            recipients: recipients.filter(|value| !value.is_empty()).collect(),
        }
    }
}

/// Checks the durations.
pub(crate) fn validate(s: &Settings) -> Result<(), String> {
    for (name, least) in [
        ("backup-interval", MIN_INTERVAL_NANOS),
        ("backup-full-interval", MIN_INTERVAL_NANOS),
        ("backup-retention", 0),
    ] {
        if s.nanos(name) < least {
            let (least, given) = (format_nanos(least), format_nanos(s.nanos(name)));
            return Err(format!(
                "--{name} must be at least {least} (set to {given})"
            ));
        }
    }
    Ok(())
}
