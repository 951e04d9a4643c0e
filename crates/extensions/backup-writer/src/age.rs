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
    /// How long the cluster had lacked any known backup when the member started.
    unsaved_at_start: Duration,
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

    /// Records that no backup had been known for `wait` at the time `at`.
    pub fn note_unsaved(&mut self, at: Duration, wait: Duration) {
        self.unsaved_at_start = self.unsaved_at_start.max(wait.saturating_sub(at));
    }

    /// Returns the age of the newest backup that the member knows of.
    pub fn known(&self, now: Duration) -> Option<Duration> {
        let since_start = self.saved_at.map(|at| now.saturating_sub(at));
        since_start.or(self.at_start.map(|age| age.saturating_add(now)))
    }

    /// Returns for how long no backup has been known, if none is.
    pub fn unsaved(&self, now: Duration) -> Option<Duration> {
        self.known(now).is_none().then(|| self.reported(now))
    }

    /// Returns whichever of the two applies.
    pub fn reported(&self, now: Duration) -> Duration {
        let unsaved = self.unsaved_at_start.saturating_add(now);
        self.known(now).unwrap_or(unsaved)
    }
}
