//! Scrubber scheduling: throttles the store's scrubber, which finds corruption before a client
//! reads it.

use std::time::{Duration, Instant};

use member::extension::{MemberView, Storage, Worker};

use crate::Settings;

/// A member's scrubber.
pub struct Scrubber {
    member: MemberView,
    storage: Storage,
    settings: Settings,
    position: mvcc::Scrubber,
    /// When the current pass began.
    began: Instant,
    pause: Duration,
}

impl Scrubber {
    /// Creates a scrubber.
    pub fn new(settings: Settings, member: MemberView, storage: Storage) -> Self {
        Self {
            position: mvcc::Scrubber::starting_at(settings.scrub_offset),
            began: member.runtime.now(),
            pause: settings.scrub_step,
            member,
            storage,
            settings,
        }
    }
}

impl Worker for Scrubber {
    fn name(&self) -> &'static str {
        "scrubber"
    }

    fn pause(&self) -> Duration {
        self.pause
    }

    /// Verifies the next records.
    fn step(&mut self) {
        let member = &self.member;
        let store = &self.storage.store;
        self.pause = self.settings.scrub_step;
        match store
            .verifier()
            .scrub(&mut self.position, &|| !member.is_stopping())
        {
            Ok(false) => return,
            Ok(true) => {
                let now = member.runtime.unix_time().as_secs();
                member.metrics.own.data_compared.set(now as i64);
            }
            // The store has registered the record for repair.
            Err(mvcc::Error::CorruptRecord(_)) => {}
            Err(error) => tracing::error!(
                %error,
                hint = "if the disk cannot read the database, replace this member before a client's read ends it",
                "failed to compare records with their checksums"
            ),
        }
        let rest = self
            .settings
            .scrub_pass
            .saturating_sub(member.runtime.since(self.began));
        self.pause = self.pause.max(rest);
        self.began = member.runtime.now() + self.pause;
    }
}
