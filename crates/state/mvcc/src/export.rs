//! Export of raw records for backups. Like a snapshot, a backup must not spread corruption, so
//! every record is compared with the index.

use std::ops::ControlFlow;

use backend::{Bucket, View};

use crate::image::{ScanState, each_record};
use crate::{Error, Revision, SCHEDULED_COMPACTION, Verifier};

/// Called with the revision, the tombstone flag and the bytes of a record. `Break` ends the export
/// before that record.
pub type ExportVisitor<'f> = &'f mut dyn FnMut(Revision, bool, &[u8]) -> ControlFlow<()>;

/// Returns the compacted revision of a database, or 0. Every record of a later revision is present.
pub fn compacted_revision(view: &View) -> Result<i64, Error> {
    let Some(stored) = view.get(Bucket::Meta, SCHEDULED_COMPACTION)? else {
        return Ok(0);
    };
    Ok(Revision::parse(&stored)?.0.main)
}

impl Verifier<'_> {
    /// Visits the records of `view` from `start` on, and then verifies their checksums. After an
    /// error, the caller must discard them. `view` may be an earlier state of this store.
    ///
    /// Returns `false` if some were not in the index. They are then either compacted or have a
    /// corrupt key, which [`Verifier::check_view`] distinguishes.
    pub fn export(
        self,
        view: &View,
        start: Revision,
        visit: ExportVisitor<'_>,
    ) -> Result<bool, Error> {
        let epoch = self.0.read().epoch;
        let view = view.with_checked_reads();
        let mut scan = ScanState::default();
        let start = start.plain_key();
        each_record(&view, start.as_ref(), &|_| true, &mut |key, value| {
            if let Ok((revision, tombstone)) = Revision::parse(key)
                && visit(revision, tombstone, value).is_break()
            {
                return Ok(ControlFlow::Break(()));
            }
            self.queue_record(&mut scan, epoch, key, value)?;
            Ok(ControlFlow::Continue(()))
        })?;
        self.verify_queued(&mut scan, epoch)?;
        match scan.corrupt {
            Some(revision) if !self.0.config.serve_corrupt => Err(Error::CorruptRecord(revision)),
            _ => Ok(!scan.has_unknown),
        }
    }

    /// Like [`Verifier::check_image`], for an earlier state of this store.
    pub fn check_view(self, view: &View, should_continue: &dyn Fn() -> bool) -> Result<(), Error> {
        let epoch = self.0.read().epoch;
        match self.compare(&view.with_checked_reads(), epoch, &|_| should_continue())? {
            Some(revision) if !self.0.config.serve_corrupt => Err(Error::CorruptRecord(revision)),
            _ => Ok(()),
        }
    }

    /// Pins the state after the last completed entry, and returns it with its revision.
    pub fn view(self) -> Result<(View, i64), Error> {
        // The entry that is being applied may have advanced the revision already.
        let mut revision = (self.0.current_revision() - 1).max(1);
        let view = self.0.backend().view();
        let start = Revision::new(revision, 0).plain_key();
        view.for_each(Bucket::Key, start.as_ref(), None, &mut |key, _| {
            if let Ok((found, _)) = Revision::parse(key) {
                revision = found.main;
            }
            ControlFlow::Continue(())
        })?;
        let revision = revision.max(compacted_revision(&view)?);
        Ok((view, revision))
    }
}
