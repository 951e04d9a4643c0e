//! Scrubber scheduling: throttles the store's scrubber, which finds corruption before a client
//! reads it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::Member;

/// A member's scrubber. Its owner alternates between sleeping for [`Scrubber::pause`] and calling [`Scrubber::step`].
pub struct Scrubber {
    member: Arc<Member>,
    position: mvcc::Scrubber,
    /// When the current pass began.
    began: Instant,
    pause: Duration,
}

impl Scrubber {
    /// Creates a scrubber. `offset`, from 0 to 1, is the position at which the first pass begins.
    pub(crate) fn new(member: &Arc<Member>, offset: f64) -> Self {
        Self {
            member: Arc::clone(member),
            position: mvcc::Scrubber::starting_at(offset),
            began: member.runtime.now(),
            pause: member.intervals.scrub_step,
        }
    }

    /// Returns how long to sleep before the next step.
    pub fn pause(&self) -> Duration {
        self.pause
    }

    /// Verifies the next records. May block on the disk.
    pub fn step(&mut self) {
        let member = &*self.member;
        self.pause = member.intervals.scrub_step;
        match member
            .store
            .scrub(&mut self.position, &|| !member.is_stopping())
        {
            Ok(false) => return,
            Ok(true) => {
                let now = member.runtime.unix_time().as_secs();
                member.metrics.own.data_compared.set(now as i64);
            }
            // The store has registered the record for repair.
            Err(mvcc::Error::CorruptRecord(_)) => {}
            Err(error) => tracing::error!(%error, "failed to compare records with their checksums"),
        }
        let rest = member
            .intervals
            .scrub_pass
            .saturating_sub(member.runtime.since(self.began));
        self.pause = self.pause.max(rest);
        self.began = member.runtime.now() + self.pause;
    }
}
