//! The options of the audit log.

use crate::{Settings, table};

/// The audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditConfig {
    /// `--audit-log`
    pub output: String,
    /// `--audit-log-reads`
    pub records_reads: bool,
    /// `--audit-log-exclude-users`
    pub excluded_users: Vec<String>,
    /// `--audit-log-maxsize` and `--audit-log-maxbackup`.
    pub rotation: logging::Rotation,
}

impl AuditConfig {
    /// Returns `None` if the log is off.
    pub(crate) fn from_settings(s: &Settings) -> Option<Self> {
        let users = s.texts(table::AUDIT_LOG_EXCLUDE_USERS);
        let users = users.iter().map(|user| user.trim().to_owned());
        let output = s.text(table::AUDIT_LOG);
        (!output.is_empty()).then(|| Self {
            output,
            records_reads: s.flag(table::AUDIT_LOG_READS),
            excluded_users: users.filter(|user| !user.is_empty()).collect(),
            rotation: logging::Rotation {
                max_size: s.unsigned(table::AUDIT_LOG_MAXSIZE).saturating_mul(1 << 20),
                max_backups: s.unsigned(table::AUDIT_LOG_MAXBACKUP) as usize,
                max_age_days: 0,
                local_time: false,
                compress: false,
            },
        })
    }
}

/// Checks the size, and rejects `--audit-log` if it is used as a boolean flag.
pub(crate) fn validate(s: &Settings) -> Result<(), String> {
    let output = s.text(table::AUDIT_LOG);
    if matches!(output.as_str(), "true" | "false") || output.starts_with("--") {
        return Err(format!(
            "--audit-log must be a file, 'stdout' or 'stderr' (set to {output})"
        ));
    }
    if s.unsigned(table::AUDIT_LOG_MAXSIZE) == 0 {
        return Err("--audit-log-maxsize must be at least 1".to_owned());
    }
    Ok(())
}
