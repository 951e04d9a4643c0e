//! Durability of one file's content.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use disk::File;
use primitives::Rng;

/// The largest unit that a disk writes atomically.
pub(super) const SECTOR_BYTES: u64 = 512;
/// The granularity at which the kernel tracks dirty data.
const PAGE_BYTES: u64 = 4096;

/// How much unsynced data survives a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Survival {
    /// Only synced data survives.
    None,
    /// All data survives.
    All,
    /// A random part of the unsynced data survives.
    Some,
}

impl Survival {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        match rng.below(8) {
            0 | 1 => Self::None,
            2 => Self::All,
            _ => Self::Some,
        }
    }

    /// Returns how many of `count` ordered changes reached the disk.
    pub(super) fn prefix(self, count: usize, rng: &mut Rng) -> usize {
        match self {
            Self::None => 0,
            Self::All => count,
            Self::Some => rng.below(count + 1),
        }
    }
}

/// The content of a sector before a write; shorter at the end of the file.
type Sector = Box<[u8]>;
/// By sector number, the content before each write since the sector was last durable, oldest first.
type SectorHistory = BTreeMap<u64, Vec<Sector>>;

/// A change of the file length, and the data that it truncated.
#[derive(Debug)]
struct Resize {
    from: u64,
    cut: Vec<u8>,
    cut_at: u64,
}

/// A file's current content, and the undo information for its unsynced changes.
#[derive(Debug)]
pub(super) struct Pages {
    file: Arc<dyn File>,
    dirty: SectorHistory,
    /// Sectors that a failed sync left unwritten. Only another write to their page makes them dirty
    /// again.
    abandoned: SectorHistory,
    resized: Vec<Resize>,
    /// The file contains only zeros after this offset.
    end: u64,
    /// Writes up to this offset succeed even on a full disk.
    reserved: u64,
}

impl Pages {
    /// Starts tracking a file whose current content is durable.
    pub(super) fn new(file: Arc<dyn File>) -> io::Result<Self> {
        let len = file.len()?;
        Ok(Self {
            file,
            dirty: SectorHistory::new(),
            abandoned: SectorHistory::new(),
            resized: Vec::new(),
            end: len,
            reserved: len,
        })
    }

    pub(super) fn reserved(&self) -> u64 {
        self.reserved
    }

    pub(super) fn write(&mut self, data: &[u8], offset: u64) -> io::Result<()> {
        if data.is_empty() {
            return Ok(());
        }
        let end = offset + data.len() as u64;
        let len = self.file.len()?;
        if end > len {
            self.note_length(len);
        }
        self.redirty(
            offset / PAGE_BYTES * PAGE_BYTES / SECTOR_BYTES,
            end.div_ceil(PAGE_BYTES) * PAGE_BYTES / SECTOR_BYTES,
        );
        let first = offset / SECTOR_BYTES;
        let old = self.read(
            first * SECTOR_BYTES,
            end.div_ceil(SECTOR_BYTES) * SECTOR_BYTES,
        )?;
        for (sector, old) in (first..).zip(old.chunks(SECTOR_BYTES as usize)) {
            self.dirty.entry(sector).or_default().push(old.into());
        }
        self.file.write_all_at(data, offset)?;
        self.end = self.end.max(end);
        self.reserved = self.reserved.max(end);
        Ok(())
    }

    /// Marks the abandoned sectors in `from..to` dirty again. A write dirties its whole page.
    fn redirty(&mut self, from: u64, to: u64) {
        let found: Vec<u64> = self.abandoned.range(from..to).map(|(at, _)| *at).collect();
        for sector in found {
            if let Some(mut older) = self.abandoned.remove(&sector) {
                let newer = self.dirty.entry(sector).or_default();
                older.append(newer);
                *newer = older;
            }
        }
    }

    /// Reads a byte range, padded with zeros beyond the end of the file.
    fn read(&self, from: u64, to: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; (to - from) as usize];
        let mut at = 0;
        while at < bytes.len() {
            match self.file.read_at(&mut bytes[at..], from + at as u64)? {
                0 => break,
                n => at += n,
            }
        }
        Ok(bytes)
    }

    fn note_length(&mut self, from: u64) {
        self.resized.push(Resize {
            from,
            cut: Vec::new(),
            cut_at: from,
        });
    }

    pub(super) fn set_len(&mut self, len: u64) -> io::Result<()> {
        let from = self.file.len()?;
        if len == from {
            return Ok(());
        }
        let cut = if len < self.end {
            self.read(len, self.end.min(from))?
        } else {
            Vec::new()
        };
        self.resized.push(Resize {
            from,
            cut,
            cut_at: len,
        });
        self.file.set_len(len)?;
        self.end = self.end.min(len);
        self.reserved = self.reserved.min(len);
        Ok(())
    }

    pub(super) fn reserve(&mut self, len: u64) -> io::Result<()> {
        if len > self.file.len()? {
            self.set_len(len)?;
        }
        self.reserved = self.reserved.max(len);
        Ok(())
    }

    /// Makes all changes durable, except those that an earlier failed sync abandoned.
    pub(super) fn sync(&mut self) {
        self.dirty.clear();
        self.resized.clear();
    }

    /// Models a failed sync: the kernel marks the dirty pages clean without writing them.
    pub(super) fn abandon_dirty(&mut self) {
        for (sector, mut older) in std::mem::take(&mut self.dirty) {
            self.abandoned.entry(sector).or_default().append(&mut older);
        }
    }

    /// Simulates a power failure.
    pub(super) fn lose(&mut self, survival: Survival, rng: &mut Rng) -> io::Result<()> {
        let dirty = std::mem::take(&mut self.dirty);
        let abandoned = std::mem::take(&mut self.abandoned);
        let len = self.file.len()?;
        for (sector, older) in dirty.into_iter().chain(abandoned) {
            let kept = match survival {
                Survival::All => continue,
                Survival::None => 0,
                Survival::Some => rng.below(older.len() + 1),
            };
            if let Some(old) = older.get(kept) {
                // The file may end within the sector.
                let inside = len.saturating_sub(sector * SECTOR_BYTES).min(SECTOR_BYTES) as usize;
                self.file
                    .write_all_at(&old[..inside], sector * SECTOR_BYTES)?;
            }
        }
        let kept = survival.prefix(self.resized.len(), rng);
        for change in self.resized.drain(kept..).rev() {
            self.file.set_len(change.from)?;
            self.file.write_all_at(&change.cut, change.cut_at)?;
            self.end = self.end.max(change.cut_at + change.cut.len() as u64);
        }
        self.resized.clear();
        let len = self.file.len()?;
        self.end = self.end.min(len);
        self.reserved = self.reserved.min(len);
        Ok(())
    }
}
