//! Health: what is wrong with the backups, for the log, the status and the metrics.

use std::sync::Arc;
use std::time::Duration;

use backup::write::{ENCRYPTED, Settings};
use go_compat::{GoDuration, Hex};
use member::extension::MemberView;

use super::{Backups, Shared, write};

/// How often the pinned views and the health are checked, which is as often as the database commits
/// by default.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The problem of a retention that is ignored.
const SHORT_RETENTION: &str = "--backup-retention is shorter than --backup-interval, so no backups are deleted; give it a \
                               unit, as in 168h";

impl Shared {
    /// Returns why this member leaves the writing to others, if it does.
    pub(super) fn objection(&self, settings: &Settings) -> Option<&'static str> {
        let is_outranked = self.does_peer_encrypt && settings.is_undecided();
        self.yielded.or(is_outranked.then_some(ENCRYPTED))
    }

    /// Returns for how long no backup has completed, at least.
    fn time_without_backup(&self, now: Duration) -> Duration {
        self.age.known(now).unwrap_or(now)
    }

    /// Returns whether the backup is older than it may be, whatever the reason.
    fn is_overdue(&self, settings: &Settings, now: Duration) -> bool {
        let interval = self
            .age
            .known(now)
            .map_or(Duration::ZERO, |_| settings.interval);
        self.time_without_backup(now) > interval.saturating_add(settings.grace)
    }

    /// Returns what is wrong with this member's settings.
    pub(super) fn misconfiguration(&self, settings: &Settings, id: u64) -> Option<String> {
        let id = Hex(id);
        match self.objection(settings) {
            Some(reason) => Some(format!("member {id} does not write backups: {reason}")),
            None => settings
                .is_retention_ignored
                .then(|| format!("member {id}: {SHORT_RETENTION}")),
        }
    }

    /// Returns the most serious problem, or an empty string.
    pub(super) fn problem(&self, settings: &Settings, member: &MemberView) -> String {
        let now = member.now();
        let has_yielded = self.objection(settings).is_some();
        if !has_yielded && !self.status.error.is_empty() {
            return self.status.error.clone();
        }
        if !has_yielded && self.is_overdue(settings, now) {
            let seconds = self.time_without_backup(now).as_secs();
            let age = GoDuration(Duration::from_secs(seconds));
            return format!("the backup is overdue: none has completed for {age}");
        }
        if !has_yielded && let Some(peer) = member.differing_peers().first() {
            let own = Hex(member.id);
            let peer = Hex(*peer);
            return format!(
                "members {own} and {peer} have diverged, so the backup may have wrong data; \
                 replace the wrong member, then run 'etcdctl backup now --full'"
            );
        }
        if !has_yielded && let Some(error) = &self.copy_error {
            return format!("the last full copy has failed: {error}");
        }
        self.misconfiguration(settings, member.id)
            .unwrap_or_default()
    }
}

/// Logs the settings that are probably mistakes.
pub(super) fn warn_of_settings(settings: &Settings) {
    if settings.is_retention_ignored {
        tracing::warn!(reason = SHORT_RETENTION, "ignoring the backup retention");
    }
    if settings.is_undecided() {
        tracing::warn!(
            hint = "set it to an age public key, or to 'none'",
            "--backup-encryption-recipient is not set; this member only continues unencrypted backups that are already in its store"
        );
    }
}

/// Limits the pinned views and reports the health, also while the writer waits for its store.
pub(super) async fn watch_over(backups: Arc<Backups>) {
    let member = &backups.member;
    let settings = &backups.settings;
    let metrics = &member.metrics.backup;
    let mut was_overdue = false;
    let mut last_objection = None;
    while !member.is_stopping() {
        write::limit_pins(&backups);
        let now = member.now();
        let activity = backups.store.activity();
        let (age, is_overdue, objection, is_failing) = {
            let mut shared = backups.shared();
            let is_overdue = shared.is_overdue(settings, now);
            let is_working = shared.is_working;
            if shared.watchdog.is_stalled(now, activity, is_working) && is_overdue {
                shared.failing_until = now + settings.hold;
            }
            let has_error = !shared.status.error.is_empty() || shared.copy_error.is_some();
            let is_failing = shared.is_writer && has_error;
            (
                shared.time_without_backup(now),
                is_overdue,
                shared.objection(settings),
                is_failing,
            )
        };
        if is_overdue && !was_overdue {
            tracing::warn!(age = %GoDuration(age), "the backup is overdue");
        }
        if let Some(reason) = objection
            && objection != last_objection
        {
            tracing::warn!(
                reason,
                "not writing backups, because they would not be encrypted"
            );
        }
        was_overdue = is_overdue;
        last_objection = objection;
        metrics.age.set(backups.shared().age.seconds(now));
        metrics.overdue.set(is_overdue.into());
        metrics.failing.set(is_failing.into());
        metrics.unencrypted.set(objection.is_some().into());
        metrics
            .short_retention
            .set(settings.is_retention_ignored.into());
        member.runtime.sleep(CHECK_INTERVAL).await;
    }
}
