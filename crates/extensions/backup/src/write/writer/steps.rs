//! The steps of uploads, and what follows their success or failure.

use super::{Backoff, Copy, Outcome, Writer};
use crate::write::rivals::find_gap;
use crate::write::trace::Base;
use crate::write::upload::{Step, Upload};
use crate::{Error, History, Id, Kind, Manifest, Name, format_time};

/// A full copy gives up its view after this many consecutive failures.
const MAX_COPY_FAILURES: u32 = 5;

impl Writer {
    /// Stores the next object, or does some upkeep. Increments, a full copy and upkeep take turns,
    /// so that none of them starves, but upkeep never delays an increment that can be on time.
    pub fn step(&mut self) -> Result<Outcome, Error> {
        if self.is_stuck && self.is_audit_due() {
            self.audit_while_stuck();
        }
        let has_upload = self.next.is_some() || self.copy.is_some();
        // A failing upload may need the space, so pruning gets longer turns.
        let is_urgent = self.is_stuck && self.now() < self.stepped_at + self.parts.settings.grace;
        let is_late = self.now().saturating_sub(self.began_at) > self.parts.settings.interval;
        let has_turn = !self.was_upkeep && (self.next.is_none() || self.is_stuck || is_late);
        self.was_upkeep = (is_urgent || !has_upload || has_turn) && self.has_upkeep();
        if self.was_upkeep {
            let done = if self.audits.is_busy() {
                self.step_audit()
            } else {
                self.prune()
            };
            return done.map(|()| Outcome::Working);
        }
        if !has_upload && self.upkeep.has_sample() {
            return self.sample().map(|()| Outcome::Working);
        }
        let is_linked = |copy: &Copy| copy.upload.manifest.previous.is_some();
        let is_turn = self.next.is_none() || !self.was_copying;
        if is_turn && self.copy.as_ref().is_some_and(is_linked) {
            self.was_copying = true;
            return self.step_copy().inspect_err(|error| {
                if !matches!(error, Error::Cancelled) {
                    self.copy_error = Some(error.clone());
                }
            });
        }
        self.step_next()
    }

    fn step_next(&mut self) -> Result<Outcome, Error> {
        let Some(upload) = &mut self.next else {
            return Ok(Outcome::Working);
        };
        self.was_copying = upload.manifest.kind == Kind::Start;
        let is_start = self.was_copying;
        let step = upload.step(&self.parts);
        self.is_stuck = step.is_err();
        self.stepped_at = self.now();
        match step {
            Ok(Step::Stored(bytes)) => self.counts.uploaded_bytes += bytes,
            Ok(Step::Published(name)) => {
                if let Some(upload) = self.next.take() {
                    self.published(name, &upload.manifest);
                }
                // An audit may have found meanwhile that the chain is broken.
                if self.chain.base != Base::Missing {
                    return Ok(Outcome::Saved);
                }
            }
            Ok(Step::Lost) if is_start => return Err(self.give_up_start(outgrown())),
            Ok(Step::Lost) => {
                self.abandon_uploads();
                self.chain.base = Base::Missing;
                return Ok(Outcome::Waiting);
            }
            // The pinned view keeps a corrupt record even after its repair.
            Err(error @ Error::Source(_)) if is_start => return Err(self.give_up_start(error)),
            Err(error) => return Err(error),
        }
        Ok(Outcome::Working)
    }

    fn step_copy(&mut self) -> Result<Outcome, Error> {
        let Some(copy) = &mut self.copy else {
            return Ok(Outcome::Working);
        };
        match copy.upload.step(&self.parts) {
            Ok(Step::Stored(bytes)) => {
                copy.failures = 0;
                self.counts.uploaded_bytes += bytes;
            }
            Ok(Step::Published(name)) => {
                // The copy replaces the audit that a request may be waiting for.
                self.needs_round |= self.chain.base == Base::Untraced;
                self.chain
                    .add(name, &copy.upload.manifest, copy.bytes_since);
                self.copy = None;
                // The keys may have changed during the copy.
                self.needs_round |= self.is_changing_keys();
                self.copied(&name);
            }
            Ok(Step::Lost) => {
                self.abandon_copy();
                return Err(outgrown());
            }
            Err(error) => {
                copy.failures += 1;
                if copy.failures >= MAX_COPY_FAILURES || matches!(error, Error::Source(_)) {
                    self.abandon_copy();
                }
                return Err(error);
            }
        }
        Ok(Outcome::Working)
    }

    /// Abandons a start, and delays the next one for twice as long as the last time.
    fn give_up_start(&mut self, error: Error) -> Error {
        self.abandon_uploads();
        let settings = &self.parts.settings;
        let last = self
            .backoff
            .as_ref()
            .map_or(settings.poll_interval, |backoff| backoff.pause);
        let pause = (2 * last).min(settings.hold);
        self.backoff = Some(Backoff {
            pause,
            until: self.now() + pause,
            error: error.clone(),
        });
        error
    }

    pub(super) fn abandon_uploads(&mut self) {
        // This releases the pinned view of a start too.
        self.abandon_copy();
        self.is_stuck = false;
        if let Some(upload) = self.next.take() {
            self.delete_pieces(&upload);
        }
    }

    pub(super) fn abandon_copy(&mut self) {
        self.parts.journal.set_copy(None);
        if let Some(copy) = self.copy.take() {
            self.delete_pieces(&copy.upload);
            self.next_copy = self.now() + self.parts.settings.hold;
        }
    }

    /// Deletes the pieces of an abandoned upload, unless its manifest may still arrive.
    fn delete_pieces(&mut self, upload: &Upload) {
        let pieces = upload.piece_objects();
        if upload.may_be_published() || pieces.is_empty() {
            return;
        }
        // The next audit deletes what this call leaves, and what a failed put delivers late.
        self.upkeep
            .pruner
            .note_abandoned(upload.manifest.sequence, upload.manifest.upload);
        if let Err(error) = self.parts.store.delete(&pieces) {
            tracing::debug!(%error, "failed to delete an abandoned upload");
        }
    }

    /// Returns the last backup before `start`, if there is a gap between them.
    fn end_before_gap(&self, start: &Manifest) -> Option<Name> {
        if self.chain.head.is_some() || start.parent.is_some() {
            return self.chain.head.map(|head| head.name);
        }
        // Another history that is unreadable must not fail this one.
        find_gap(self.parts.store.as_ref(), start).unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to list the backups");
            None
        })
    }

    /// Returns the hash of the keys of the backup before `manifest`, if another process wrote it.
    fn inherited_keys(&self, manifest: &Manifest) -> Option<Id> {
        if let Some(head) = self.chain.head {
            return self.chain.is_adopted.then_some(head.recipients?.id);
        }
        // A parent that is unreadable must not fail this history.
        let store = self.parts.store.as_ref();
        let tips = History::list_end(store, manifest.parent?).ok()?.tips();
        Some(Manifest::read(store, tips.first()?).ok()?.recipients?.id)
    }

    fn published(&mut self, name: Name, manifest: &Manifest) {
        let keys = manifest.recipients.map(|set| set.id);
        if self
            .inherited_keys(manifest)
            .is_some_and(|earlier| Some(earlier) != keys)
        {
            tracing::warn!(
                history = %name.history,
                revision = name.revision,
                hint = "unless you have just changed the keys, correct this member's --backup-encryption-recipient",
                "the backups are no longer encrypted to the public keys of the previous writer"
            );
        }
        if name.kind == Kind::Start {
            if let Some(before) = self.end_before_gap(manifest) {
                self.counts.gaps += 1;
                tracing::warn!(
                    history = %name.history,
                    "after-revision" = before.revision,
                    "after-time" = format_time(before.time),
                    "before-revision" = name.revision,
                    "the backup has a gap, because changes were lost before they could be uploaded"
                );
            }
            self.copied(&name);
        }
        if let Some(copy) = &mut self.copy {
            match &mut copy.upload.manifest.previous {
                previous @ None => *previous = Some(name.id),
                Some(_) => copy.bytes_since += name.bytes,
            }
        }
        self.chain.add(name, manifest, 0);
        self.parts.journal.saved(manifest.end);
    }

    fn copied(&mut self, name: &Name) {
        self.parts.journal.set_copy(None);
        self.counts.fulls += 1;
        self.backoff = None;
        self.copy_error = None;
        self.audits.restart();
        tracing::info!(
            history = %name.history,
            revision = name.revision,
            size = go_compat::human_bytes(name.bytes),
            "saved a full backup"
        );
    }
}

fn outgrown() -> Error {
    let reason =
        "the full copy was aborted, because writes used half of the remaining quota meanwhile";
    Error::Store(reason.to_owned())
}
