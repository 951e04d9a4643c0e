//! Verification of database images. The receiver of a snapshot trusts every record in it, so
//! corruption must be detected before the transfer ends.

use std::ops::ControlFlow;
use std::sync::Arc;

use backend::{Bucket, SnapshotImage, View};

use crate::corrupt::MAX_CORRUPT_RECORDS;
use crate::index::Stamp;
use crate::{CorruptList, Error, Revision, Store, record};

/// Number of records verified per acquisition of the index lock.
const RECORDS_PER_LOCK: usize = 16;

/// A scan releases its mapped memory to the system after reading this many bytes.
pub(crate) const MAX_MAPPED_BYTES: usize = 64 << 20;

/// Called with the length of each record before it is checked. Returning `false` cancels the scan.
type ShouldContinue<'w> = &'w dyn Fn(usize) -> bool;

/// Called with the key and value of each record.
type RecordVisitor<'v, 'f> = dyn FnMut(&[u8], &'v [u8]) -> Result<ControlFlow<()>, Error> + 'f;

/// Calls `visit` for each record from `start` on, until it breaks or fails. Fails with
/// [`Error::Closed`] when `should_continue` returns `false`.
pub(crate) fn each_record<'v>(
    view: &'v View,
    start: &[u8],
    should_continue: ShouldContinue<'_>,
    visit: &mut RecordVisitor<'v, '_>,
) -> Result<(), Error> {
    let mut result = Ok(());
    let mut mapped = 0;
    view.for_each(Bucket::Key, start, None, &mut |key, value| {
        mapped += value.len();
        if mapped >= MAX_MAPPED_BYTES {
            mapped = 0;
            view.release_memory();
        }
        let flow = if should_continue(key.len() + value.len()) {
            visit(key, value)
        } else {
            Err(Error::Closed)
        };
        flow.unwrap_or_else(|error| {
            result = Err(error);
            ControlFlow::Break(())
        })
    })?;
    result
}

/// A scanned record that has not been compared with the index yet.
struct PendingRecord<'v> {
    revision: Revision,
    tombstone: bool,
    key: &'v [u8],
    checksum: u32,
}

/// The state of a scan that compares records with the index.
#[derive(Default)]
pub(crate) struct ScanState<'v> {
    pending: Vec<PendingRecord<'v>>,
    /// Number of records that match the index.
    pub matched: usize,
    /// The revision of the last scanned record.
    pub last: Revision,
    /// Whether the scan found a compacted record that is not in the index. A compaction may be
    /// about to delete it.
    pub has_unknown: bool,
    /// The first corrupt record. Later ones are registered too.
    pub corrupt: Option<Revision>,
}

/// A point-in-time copy of the database.
#[derive(Debug)]
pub struct Image {
    /// The contents of the database file, which another thread may send during the verification.
    pub bytes: Arc<SnapshotImage>,
    /// The epoch of the index that describes the image's records.
    epoch: u64,
}

/// Reads the raw records of a store, and compares them with its index.
#[derive(Clone, Copy, Debug)]
pub struct Verifier<'s>(pub(crate) &'s Store);

impl Verifier<'_> {
    /// Returns an unverified image of the current database.
    pub fn image(self) -> Result<Image, Error> {
        let epoch = self.0.read().epoch;
        let bytes = Arc::new(self.0.backend().snapshot()?);
        Ok(Image { bytes, epoch })
    }

    /// Runs [`Verifier::check_image`] on an image of the current database.
    pub fn check_database(self, should_continue: ShouldContinue<'_>) -> Result<(), Error> {
        self.check_image(&self.image()?, should_continue)
    }

    /// Returns an image of the current database, and a list that includes all its corrupt records.
    /// `prepare` completes that list just before the image is taken.
    ///
    /// Fails with [`Error::CorruptRecord`] if the list might not match the image, because records were
    /// found, repaired or compacted meanwhile, or because there are too many.
    pub fn image_with_corrupt_records(
        self,
        prepare: impl FnOnce(&mut CorruptList),
    ) -> Result<(Arc<SnapshotImage>, CorruptList), Error> {
        let changes = self.0.corruption().changes();
        let mut list = self.0.corruption().review()?;
        prepare(&mut list);
        let image = self.image()?;
        // A compaction deletes records without updating the registry. The receiver would index a
        // listed record that the image no longer has.
        self.0.corruption().review()?;
        if let Some(gone) = list
            .records
            .iter()
            .find(|record| !self.0.corruption().contains(record))
        {
            return Err(Error::CorruptRecord(gone.revision().unwrap_or_default()));
        }
        let checked = self.check_image(&image, &|_| true);
        let is_complete =
            self.0.corruption().changes() == changes && list.records.len() < MAX_CORRUPT_RECORDS;
        match checked {
            Err(Error::CorruptRecord(_)) if is_complete => {}
            checked => checked?,
        }
        Ok((image.bytes, list))
    }

    /// Verifies that every readable record of the image is unchanged since it was written or loaded
    /// at startup. This reads all records.
    ///
    /// Fails with [`Error::CorruptRecord`] if a record is corrupt. Fails with [`Error::Closed`] if
    /// the store's database has been replaced, or if `should_continue`, which is called with the
    /// length of each record, returns `false`.
    pub fn check_image(
        self,
        image: &Image,
        should_continue: ShouldContinue<'_>,
    ) -> Result<(), Error> {
        let content = image.bytes.view()?.with_checked_reads();
        if self.matches_index(&content, image.epoch, should_continue)? {
            return Ok(());
        }
        match self.compare(&content, image.epoch, should_continue)? {
            Some(revision) if !self.0.config.serve_corrupt => Err(Error::CorruptRecord(revision)),
            _ => Ok(()),
        }
    }

    /// Returns whether the image has exactly the records that are in the index. This is the common
    /// case, and comparing digests detects it without blocking other users of the index.
    fn matches_index(
        self,
        image: &View,
        epoch: u64,
        should_continue: ShouldContinue<'_>,
    ) -> Result<bool, Error> {
        let mut scanned = 0_u64;
        let mut last = Revision::default();
        let mut is_readable = true;
        each_record(image, b"", should_continue, &mut |key, value| {
            let Ok((revision, _)) = Revision::parse(key) else {
                is_readable = false;
                return Ok(ControlFlow::Break(()));
            };
            last = revision;
            let stamp = Stamp::new(last, crc32c::crc32c(value));
            scanned = scanned.wrapping_add(stamp.digest());
            Ok(ControlFlow::Continue(()))
        })?;
        let mut indexed = 0_u64;
        self.0.each_entry(epoch, &mut |entry| {
            indexed = indexed.wrapping_add(entry.digest_until(last));
        })?;
        Ok(is_readable && scanned == indexed)
    }

    /// Compares the records of an image with the index one by one, which tolerates those that a compaction has yet to delete.
    /// Registers every corrupt record and returns the first.
    pub(crate) fn compare(
        self,
        image: &View,
        epoch: u64,
        should_continue: ShouldContinue<'_>,
    ) -> Result<Option<Revision>, Error> {
        let mut scan = ScanState::default();
        each_record(image, b"", should_continue, &mut |key, value| {
            self.queue_record(&mut scan, epoch, key, value)?;
            Ok(ControlFlow::Continue(()))
        })?;
        self.verify_queued(&mut scan, epoch)?;
        let mut indexed = 0;
        self.0
            .each_entry(epoch, &mut |entry| indexed += entry.len_until(scan.last))?;
        if scan.matched >= indexed {
            return Ok(scan.corrupt);
        }
        let missing = self.find_missing(image, epoch, scan.last)?;
        Ok(scan.corrupt.or(missing))
    }

    /// Looks up every indexed change up to `last` in the image, registers those without an intact record, and returns one.
    fn find_missing(
        self,
        image: &View,
        epoch: u64,
        last: Revision,
    ) -> Result<Option<Revision>, Error> {
        let mut missing = None;
        self.0.each_entry(epoch, &mut |entry| {
            for (change, tombstone) in entry.changes() {
                let position = change.revision().key(tombstone);
                let stored = || image.get(Bucket::Key, position.as_ref()).ok().flatten();
                let is_intact = |stored: bytes::Bytes| crc32c::crc32c(&stored) == change.checksum;
                if change.revision() <= last && !stored().is_some_and(is_intact) {
                    self.0.corruption().suspect(epoch, position.as_ref());
                    missing = Some(change.revision());
                }
            }
        })?;
        Ok(missing)
    }

    /// Queues a record for verification. Records are compared with the index in batches.
    pub(crate) fn queue_record<'v>(
        self,
        scan: &mut ScanState<'v>,
        epoch: u64,
        position: &[u8],
        value: &'v [u8],
    ) -> Result<(), Error> {
        let (Ok((revision, tombstone)), Ok(parsed)) =
            (Revision::parse(position), record::parse(value))
        else {
            self.0.corruption().suspect(epoch, position);
            let revision = Revision::parse(position).map_or(scan.last, |(revision, _)| revision);
            scan.corrupt = scan.corrupt.or(Some(revision));
            return Ok(());
        };
        scan.last = revision;
        scan.pending.push(PendingRecord {
            revision,
            tombstone,
            key: parsed.key,
            checksum: crc32c::crc32c(value),
        });
        if scan.pending.len() == RECORDS_PER_LOCK {
            self.verify_queued(scan, epoch)?;
        }
        Ok(())
    }

    /// Compares the queued records with the index. Fails with [`Error::Closed`] if the database has
    /// been replaced.
    pub(crate) fn verify_queued(self, scan: &mut ScanState<'_>, epoch: u64) -> Result<(), Error> {
        let state = self.0.read();
        if state.epoch != epoch || state.frozen.is_some() {
            return Err(Error::Closed);
        }
        let mut corrupt = Vec::new();
        for record in scan.pending.drain(..) {
            let entry = state.tree.get(record.key);
            match entry.and_then(|entry| entry.checksum_of(record.revision, record.tombstone)) {
                Some(checksum) if checksum == record.checksum => scan.matched += 1,
                None if record.revision.main <= state.compacted => scan.has_unknown = true,
                _ => corrupt.push(record),
            }
        }
        drop(state);
        for record in corrupt {
            self.0
                .corruption()
                .suspect(epoch, record.revision.key(record.tombstone).as_ref());
            scan.corrupt = scan.corrupt.or(Some(record.revision));
        }
        Ok(())
    }
}
