//! The options of continuous backups. The server checks the URL and the keys.

use std::time::Duration;

use go_compat::format_nanos;

use crate::build::duration;
use crate::{Settings, table};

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
        let recipients = s.texts(table::BACKUP_ENCRYPTION_RECIPIENT);
        let recipients = recipients.iter().map(|value| value.trim().to_owned());
        Self {
            url: url_of(s.text(table::BACKUP_URL)),
            interval: duration(s.nanos(table::BACKUP_INTERVAL)),
            full_interval: duration(s.nanos(table::BACKUP_FULL_INTERVAL)),
            retention: duration(s.nanos(table::BACKUP_RETENTION)),
            recipients: recipients.filter(|value| !value.is_empty()).collect(),
        }
    }
}

/// Turns an absolute path into its URL, so that both spellings name the same store. A relative
/// path stays an error: it may be a bucket without its scheme.
fn url_of(text: String) -> String {
    if !text.starts_with('/') {
        return text;
    }
    let path = text.replace('%', "%25");
    format!("file://{}", path.replace('#', "%23").replace('?', "%3F"))
}

/// Checks the durations.
pub(crate) fn validate(s: &Settings) -> Result<(), String> {
    for (key, least) in [
        (table::BACKUP_INTERVAL, MIN_INTERVAL_NANOS),
        (table::BACKUP_FULL_INTERVAL, MIN_INTERVAL_NANOS),
        (table::BACKUP_RETENTION, 0),
    ] {
        if s.nanos(key) < least {
            let least = format_nanos(least);
            let given = format_nanos(s.nanos(key));
            return Err(format!(
                "--{} must be at least {least} (set to {given})",
                key.name
            ));
        }
    }
    Ok(())
}
