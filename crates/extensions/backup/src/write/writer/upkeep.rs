//! Upkeep: runs the pruner, and reads samples of the newest chain. A listing cannot show that an
//! object is corrupt.

use std::time::Duration;

use super::Writer;
use crate::write::pruner::Pruner;
use crate::write::readback::{Damage, ReadBack};
use crate::write::trace::Base;
use crate::{Error, Name};

/// Maximum number of manifests that one audit queues for the samples.
pub(super) const MAX_SAMPLED_MANIFESTS: usize = 1000;
/// A sample of the newest chain ends after this many bytes.
const SAMPLE_BYTES: u64 = 4 << 20;
/// Each object in a sample counts as at least this many bytes, which limits the requests.
const MIN_OBJECT_BYTES: u64 = 16 << 10;
/// Increments wait for each read, so the next sample is delayed by this many times its duration.
const PAUSE_PER_DURATION: u32 = 20;

/// The work that audits have found.
#[derive(Debug, Default)]
pub(super) struct Upkeep {
    pub pruner: Pruner,
    pub damage: Damage,
    /// The full copy of the newest chain, and the part of that chain that is sampled next.
    sampled: (Option<Name>, ReadBack),
    /// The sequence number after that part, or 0 if it is the last.
    next_sampled: u64,
    /// The bytes that the current sample may still read.
    sample_bytes: u64,
    next_sample: Duration,
}

impl Upkeep {
    /// Forgets all work.
    pub fn clear(&mut self) {
        self.pruner.reset();
        self.sampled = (None, ReadBack::default());
        self.sample_bytes = 0;
    }

    pub fn has_sample(&self) -> bool {
        self.sample_bytes > 0 && self.sampled.1.pending().is_some()
    }

    /// Returns the sequence number at which the samples of the chain from `base` continue.
    pub fn next_sampled(&self, base: Option<Name>) -> u64 {
        if base.is_some() && self.sampled.0 == base {
            self.next_sampled
        } else {
            0
        }
    }

    /// Queues the next `part` of the chain from `base`, if the last one is complete or outdated.
    pub fn plan_samples(&mut self, base: Name, part: Vec<Name>) {
        if self.sampled.0 != Some(base) || self.sampled.1.pending().is_none() {
            let last = part.get(MAX_SAMPLED_MANIFESTS - 1);
            self.next_sampled = last.map_or(0, |name| name.sequence + 1);
            self.sampled = (Some(base), ReadBack::new(part));
        }
    }

    /// Allows the next sample if it is due.
    pub fn start_sample(&mut self, now: Duration, interval: Duration) {
        if now >= self.next_sample && self.sampled.1.pending().is_some() {
            self.sample_bytes = SAMPLE_BYTES;
            self.next_sample = now + interval;
        }
    }
}

impl Writer {
    /// Runs one step of the pruner.
    pub(super) fn prune(&mut self) -> Result<(), Error> {
        let upkeep = &mut self.upkeep;
        let store = self.parts.store.as_ref();
        let reading = upkeep.pruner.reading();
        if let Err(error) = upkeep.pruner.step(store, &upkeep.damage) {
            self.fail_if_damaged(reading, &error)?;
            // A locked bucket refuses deletions, and the backups are complete without them.
            tracing::warn!(%error, "failed to delete old backups");
        }
        Ok(())
    }

    /// Reads the next object of the newest chain.
    pub(super) fn sample(&mut self) -> Result<(), Error> {
        let started = self.now();
        let reading = self.upkeep.sampled.1.pending();
        let result = self.upkeep.sampled.1.step(self.parts.store.as_ref());
        self.upkeep.next_sample += self.now().saturating_sub(started) * PAUSE_PER_DURATION;
        match result {
            Ok(bytes) => {
                let left = &mut self.upkeep.sample_bytes;
                *left = left.saturating_sub(bytes.max(MIN_OBJECT_BYTES));
            }
            Err(error) => {
                self.upkeep.sample_bytes = 0;
                self.fail_if_damaged(reading, &error)?;
                tracing::warn!(%error, "failed to read a backup back");
            }
        }
        if !self.upkeep.has_sample() {
            self.upkeep.sample_bytes = 0;
        }
        Ok(())
    }

    /// Returns `error` if it shows that the manifest being read is damaged. The next audit then
    /// plans without it, and causes a full copy if the newest chain has depended on it.
    fn fail_if_damaged(&mut self, reading: Option<Name>, error: &Error) -> Result<(), Error> {
        match reading {
            Some(name) if error.damaged_object().is_some() => {
                self.upkeep.damage.insert(name.id);
                self.invalidate_audit();
                if self
                    .chain
                    .base
                    .copy()
                    .is_some_and(|base| base.sequence <= name.sequence)
                {
                    self.chain.base = Base::Untraced;
                }
                Err(error.clone())
            }
            _ if matches!(error, Error::Cancelled) => Err(Error::Cancelled),
            _ => Ok(()),
        }
    }
}
