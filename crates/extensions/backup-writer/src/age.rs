//! The age of the backups. It falls only with a new backup: the members exchange it, and the marker
//! file carries it over a restart.

use std::time::Duration;

/// What a member knows about the age. Times are on its clock, which begins when it starts.
#[derive(Debug, Default)]
pub(super) struct Age {
    /// The newest moment that is known to be restorable.
    saved_at: Option<Duration>,
    /// The age of the backup when the member started. Its clock cannot express that moment.
    at_start: Option<Duration>,
}

impl Age {
    /// Records that the backup was `age` old at the time `at`.
    pub fn note(&mut self, at: Duration, age: Duration) {
        if let Some(saved_at) = at.checked_sub(age) {
            self.saved_at = self.saved_at.max(Some(saved_at));
        } else {
            let known = self.at_start.unwrap_or(Duration::MAX);
            self.at_start = Some(known.min(age.saturating_sub(at)));
        }
    }

    /// Returns the age of the newest backup that the member knows of.
    pub fn known(&self, now: Duration) -> Option<Duration> {
        let since_start = self.saved_at.map(|at| now.saturating_sub(at));
        since_start.or(self.at_start.map(|age| age.saturating_add(now)))
    }

    /// Returns the value of the metric. If no backup is known, it is infinite: any number could be
    /// lower than what the cluster reported before this member was wiped, restored or upgraded.
    pub fn seconds(&self, now: Duration) -> f64 {
        let known = self.known(now);
        known.map_or(f64::INFINITY, |age| age.as_secs_f64())
    }
}
