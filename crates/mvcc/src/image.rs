//! Copies of the database that go to others, who would take everything in them for what was stored.

use std::ops::ControlFlow;

use backend::{Bucket, SnapshotImage, View};

use crate::index::Stamp;
use crate::{Error, Revision, Store, record};

/// Records looked up per hold of the index lock.
const CHECKED: usize = 16;

/// So much of the file is mapped before the system gets the memory back.
pub(crate) const MAPPED: usize = 64 << 20;

/// Hears the length of each record before it is looked at; false ends the look.
type Wanted<'w> = &'w dyn Fn(usize) -> bool;

/// What is done with the key and the bytes of a record.
type Look<'v, 'f> = dyn FnMut(&[u8], &'v [u8]) -> Result<ControlFlow<()>, Error> + 'f;

/// Calls `look` for the records from `start` on, until it breaks or fails. Fails with [`Error::Closed`] once it is not `wanted`
/// any more.
pub(crate) fn each_record<'v>(
    view: &'v View,
    start: &[u8],
    wanted: Wanted<'_>,
    look: &mut Look<'v, '_>,
) -> Result<(), Error> {
    let (mut result, mut mapped) = (Ok(()), 0);
    view.for_each(Bucket::Key, start, None, &mut |key, value| {
        mapped += value.len();
        if mapped >= MAPPED {
            mapped = 0;
            view.release_memory();
        }
        let looked = if wanted(key.len() + value.len()) {
            look(key, value)
        } else {
            Err(Error::Closed)
        };
        looked.unwrap_or_else(|error| {
            result = Err(error);
            ControlFlow::Break(())
        })
    })?;
    result
}

/// A record of an image that waits to be compared with the index.
struct Found<'v> {
    revision: Revision,
    tombstone: bool,
    key: &'v [u8],
    checksum: u32,
}

/// What was seen of an image so far.
#[derive(Default)]
pub(crate) struct Seen<'v> {
    waiting: Vec<Found<'v>>,
    /// Records that the index knows, too.
    pub known: usize,
    /// The last record.
    pub last: Revision,
    /// There was a compacted record that the index does not know. A compaction may be about to delete it.
    pub has_unknown: bool,
    /// The first corrupt record. All of them are registered.
    pub corrupt: Option<Revision>,
}

/// A copy of the database as it was at one moment.
#[derive(Debug)]
pub struct Image {
    /// Its bytes.
    pub bytes: SnapshotImage,
    /// Of the index that knows its records.
    epoch: u64,
}

impl Store {
    /// The present image of the database, which nobody has looked into yet.
    pub fn image(&self) -> Result<Image, Error> {
        let epoch = self.read().epoch;
        let bytes = self.backend().snapshot()?;
        Ok(Image { bytes, epoch })
    }

    /// An image of the database with only sound records: [`Store::check_image`].
    pub fn sound_image(&self) -> Result<SnapshotImage, Error> {
        let image = self.image()?;
        self.check_image(&image, &|_| true)?;
        Ok(image.bytes)
    }

    /// Whether every record of an image that a reader can see is as it was written, or was at the start. Takes as long as
    /// reading them all takes.
    ///
    /// Fails with [`Error::Altered`] if disk or memory has changed one, and with [`Error::Closed`] if that cannot be told any
    /// more: the store has other content by now, or the answer is not `wanted`, which hears the length of each record.
    pub fn check_image(&self, image: &Image, wanted: Wanted<'_>) -> Result<(), Error> {
        let content = image.bytes.view()?.with_checked_reads();
        if self.is_all(&content, image.epoch, wanted)? {
            return Ok(());
        }
        match self.compare(&content, image.epoch, wanted)? {
            Some(revision) if !self.config.serve_corrupt => Err(Error::Altered(revision)),
            _ => Ok(()),
        }
    }

    /// Whether an image has exactly the records that the index knows. That is the rule, and found out without holding up anybody
    /// who needs the index.
    fn is_all(&self, image: &View, epoch: u64, wanted: Wanted<'_>) -> Result<bool, Error> {
        let (mut found, mut last) = (0_u64, Revision::default());
        let mut is_readable = true;
        each_record(image, b"", wanted, &mut |key, value| {
            let Ok((revision, _)) = Revision::parse(key) else {
                is_readable = false;
                return Ok(ControlFlow::Break(()));
            };
            last = revision;
            let stamp = Stamp::new(last, crc32c::crc32c(value));
            found = found.wrapping_add(stamp.digest());
            Ok(ControlFlow::Continue(()))
        })?;
        let mut known = 0_u64;
        self.each_entry(epoch, &mut |entry| {
            known = known.wrapping_add(entry.digest_until(last));
        })?;
        Ok(is_readable && found == known)
    }

    /// Compares the records of an image with the index one by one, which tolerates those that a compaction has yet to delete.
    /// Registers every corrupt record and returns the first.
    fn compare(
        &self,
        image: &View,
        epoch: u64,
        wanted: Wanted<'_>,
    ) -> Result<Option<Revision>, Error> {
        let mut seen = Seen::default();
        each_record(image, b"", wanted, &mut |key, value| {
            self.see(&mut seen, epoch, key, value)?;
            Ok(ControlFlow::Continue(()))
        })?;
        self.look_up(&mut seen, epoch)?;
        let mut indexed = 0;
        self.each_entry(epoch, &mut |entry| indexed += entry.len_until(seen.last))?;
        if seen.known >= indexed {
            return Ok(seen.corrupt);
        }
        let missing = self.find_missing(image, epoch, seen.last)?;
        Ok(seen.corrupt.or(missing))
    }

    /// Looks up every indexed change up to `last` in the image, registers those without an intact record, and returns one.
    fn find_missing(
        &self,
        image: &View,
        epoch: u64,
        last: Revision,
    ) -> Result<Option<Revision>, Error> {
        let mut missing = None;
        self.each_entry(epoch, &mut |entry| {
            for (change, tombstone) in entry.changes() {
                let position = change.revision().key(tombstone);
                let stored = || image.get(Bucket::Key, position.as_ref()).ok().flatten();
                let is_intact = |stored: bytes::Bytes| crc32c::crc32c(&stored) == change.sum;
                if change.revision() <= last && !stored().is_some_and(is_intact) {
                    self.suspect(epoch, position.as_ref());
                    missing = Some(change.revision());
                }
            }
        })?;
        Ok(missing)
    }

    /// Takes in a record. Records are compared with the index in batches.
    pub(crate) fn see<'v>(
        &self,
        seen: &mut Seen<'v>,
        epoch: u64,
        position: &[u8],
        value: &'v [u8],
    ) -> Result<(), Error> {
        let (Ok((revision, tombstone)), Ok(parsed)) =
            (Revision::parse(position), record::parse(value))
        else {
            self.suspect(epoch, position);
            let revision = Revision::parse(position).map_or(seen.last, |(revision, _)| revision);
            seen.corrupt = seen.corrupt.or(Some(revision));
            return Ok(());
        };
        seen.last = revision;
        seen.waiting.push(Found {
            revision,
            tombstone,
            key: parsed.key,
            checksum: crc32c::crc32c(value),
        });
        if seen.waiting.len() == CHECKED {
            self.look_up(seen, epoch)?;
        }
        Ok(())
    }

    /// Compares the waiting records with the index. Fails with [`Error::Closed`] if the content has been replaced.
    pub(crate) fn look_up(&self, seen: &mut Seen<'_>, epoch: u64) -> Result<(), Error> {
        let state = self.read();
        if state.epoch != epoch || state.frozen.is_some() {
            return Err(Error::Closed);
        }
        let mut corrupt = Vec::new();
        for found in seen.waiting.drain(..) {
            let entry = state.tree.get(found.key);
            match entry.and_then(|entry| entry.sum_of(found.revision, found.tombstone)) {
                Some(checksum) if checksum == found.checksum => seen.known += 1,
                None if found.revision.main <= state.compacted => seen.has_unknown = true,
                _ => corrupt.push(found),
            }
        }
        drop(state);
        for found in corrupt {
            self.suspect(epoch, found.revision.key(found.tombstone).as_ref());
            seen.corrupt = seen.corrupt.or(Some(found.revision));
        }
        Ok(())
    }
}
