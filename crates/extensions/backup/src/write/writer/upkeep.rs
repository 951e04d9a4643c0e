//! Upkeep: deletes obsolete backups once the chain that replaces them has been read, and reads
//! samples of the newest chain. A listing cannot show that an object is corrupt.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use super::Writer;
use crate::write::readback::ReadBack;
use crate::write::retention::Obsolete;
use crate::{Digest, Error, History, Name, Target};

/// Maximum number of objects that one step deletes.
const MAX_DELETIONS_PER_STEP: usize = 200;
/// A sample of the newest chain ends after this many bytes.
const SAMPLE_BYTES: u64 = 4 << 20;
/// Each object in a sample counts as at least this many bytes, which limits the requests.
const MIN_OBJECT_BYTES: u64 = 16 << 10;
/// Increments wait for each read, so the next sample is delayed by this many times its duration.
const PAUSE_PER_DURATION: u32 = 20;

/// The work that audits have found.
#[derive(Debug, Default)]
pub(super) struct Upkeep {
    /// The objects to delete, in order, once `proof` is complete.
    garbage: VecDeque<String>,
    /// The full copy that makes `garbage` redundant.
    kept: Option<Name>,
    /// The rest of its chain that has not been read yet.
    proof: ReadBack,
    /// The last full copy whose chain was read. A locked bucket refuses the same deletions again
    /// and again.
    proven: Option<Name>,
    /// The full copy of the newest chain, and the part of that chain that no sample has covered.
    sampled: (Option<Name>, ReadBack),
    /// The bytes that the current sample may still read.
    sample_bytes: u64,
    next_sample: Duration,
    /// The manifests that are corrupt, or have a missing or corrupt piece.
    damaged: BTreeSet<Digest>,
}

impl Upkeep {
    /// Forgets all work.
    pub fn clear(&mut self) {
        *self = Self {
            damaged: std::mem::take(&mut self.damaged),
            next_sample: self.next_sample,
            ..Self::default()
        };
    }

    pub fn has_garbage(&self) -> bool {
        !self.garbage.is_empty()
    }

    pub fn has_sample(&self) -> bool {
        self.sample_bytes > 0 && self.sampled.1.pending().is_some()
    }

    /// Marks the known damage in a new listing.
    pub fn exclude_damage(&mut self, history: &mut History) {
        let listed: BTreeSet<Digest> = history.entries.iter().map(|entry| entry.name.id).collect();
        self.damaged.retain(|id| listed.contains(id));
        history.exclude(|id| self.damaged.contains(&id));
    }

    /// Schedules deletions, unless earlier ones are still in progress and justified. Replacing
    /// those could keep a slow proof from ever completing.
    pub fn plan_deletions(&mut self, history: &History, obsolete: Obsolete) {
        let line = history.line();
        let is_intact = |kept: Name| {
            line.full_copies().any(|copy| *copy == kept) && line.plan(Target::Latest).is_ok()
        };
        if self.has_garbage() && self.kept.is_none_or(is_intact) {
            return;
        }
        self.garbage = obsolete.objects.into();
        self.kept = obsolete.kept_chain.first().copied();
        let is_proven = self.kept == self.proven;
        self.proof = ReadBack::new(if is_proven {
            Vec::new()
        } else {
            obsolete.kept_chain
        });
        if self.has_garbage() {
            let objects = self.garbage.len();
            tracing::info!(history = %history.id, objects, "deleting old backups");
        }
    }

    /// Starts the next pass over the newest chain, if the last one is complete or outdated.
    pub fn plan_samples(&mut self, history: &History) {
        let plan = history.line().plan(Target::Latest);
        let chain = plan.map(|plan| plan.steps).unwrap_or_default();
        let base = chain.first().copied();
        if self.sampled.0 != base || self.sampled.1.pending().is_none() {
            self.sampled = (base, ReadBack::new(chain));
        }
    }

    /// Allows the next sample if it is due.
    pub fn start_sample(&mut self, now: Duration, interval: Duration) {
        if now >= self.next_sample && self.sampled.1.pending().is_some() {
            (self.sample_bytes, self.next_sample) = (SAMPLE_BYTES, now + interval);
        }
    }
}

impl Writer {
    /// Reads the next object of the kept chain or, after the last, deletes a few obsolete ones.
    pub(super) fn prune(&mut self) -> Result<(), Error> {
        let (upkeep, store) = (&mut self.upkeep, self.parts.store.as_ref());
        let reading = upkeep.proof.pending();
        let result = if reading.is_some() {
            upkeep.proof.step(store).map(drop)
        } else {
            upkeep.proven = upkeep.kept.or(upkeep.proven);
            let count = upkeep.garbage.len().min(MAX_DELETIONS_PER_STEP);
            store.delete(&upkeep.garbage.drain(..count).collect::<Vec<_>>())
        };
        if result.is_err() || upkeep.garbage.is_empty() {
            upkeep.garbage = VecDeque::new();
        }
        if let Err(error) = result {
            self.fail_if_damaged(reading, &error)?;
            // A locked bucket refuses deletions, and the backups are complete without them.
            tracing::warn!(%error, "failed to delete old backups");
        }
        Ok(())
    }

    /// Reads the next object of the newest chain.
    pub(super) fn sample(&mut self) -> Result<(), Error> {
        let (started, reading) = (self.now(), self.upkeep.sampled.1.pending());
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
                self.upkeep.damaged.insert(name.id);
                self.upkeep.clear();
                self.audits.hasten();
                Err(error.clone())
            }
            _ if matches!(error, Error::Cancelled) => Err(Error::Cancelled),
            _ => Ok(()),
        }
    }
}
