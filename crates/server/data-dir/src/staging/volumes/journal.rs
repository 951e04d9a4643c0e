//! The journal of a replacement: one byte for its phase, and then the lists of files as JSON.
//!
//! Old and new files share names, so only the phase tells which of them the member's directories
//! hold. That a file is missing in one place never counts as proof that it has reached another.

use std::path::PathBuf;

use disk::{Fs, OpenOptions};
use serde::{Deserialize, Serialize};

use super::{DataFile, Part, create_mirror, layout, remove_unused_mirror, staged};
use crate::files::{self, sync};
use crate::markers::to_json;
use crate::{DataDir, Error, Kept};

/// Maximum size of a journal in bytes.
const MAX_JOURNAL_BYTES: u64 = 16 << 20;

/// What the member's directories hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Phase {
    /// All old files. The kept directory is empty, and may be incomplete.
    Unchanged = b'0',
    /// Some of the old files, and no new one.
    Leaving = b'1',
    /// Some of the new files, and no old one.
    Arriving = b'2',
}

impl Phase {
    const ALL: [Self; 3] = [Self::Unchanged, Self::Leaving, Self::Arriving];

    /// Overwrites a single byte, which a crash cannot tear.
    fn record(self, fs: &dyn Fs, live: &DataDir) -> Result<(), Error> {
        let path = live.replacement_journal();
        let written = fs.open(&path, OpenOptions::write()).and_then(|file| {
            file.write_all_at(&[self as u8], 0)?;
            file.sync_data()
        });
        written.map_err(Error::file("write", &path))
    }
}

/// The moves of a replacement.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Journal {
    /// The name of the kept `member` directory in the data directory.
    kept: PathBuf,
    old: Vec<DataFile>,
    new: Vec<DataFile>,
}

impl Journal {
    pub fn plan(fs: &dyn Fs, live: &DataDir, reason: Kept) -> Result<Self, Error> {
        let kept = reason.name_for(&live.member);
        Ok(Self {
            kept: kept.file_name().unwrap_or_default().into(),
            old: DataFile::list(fs, live)?,
            new: DataFile::list(fs, &staged(live))?,
        })
    }

    /// Returns `None` for a torn journal, which no change has followed.
    pub fn read(fs: &dyn Fs, live: &DataDir) -> Result<Option<(Self, Phase)>, Error> {
        let path = live.replacement_journal();
        let bytes =
            files::read(fs, &path, MAX_JOURNAL_BYTES).map_err(Error::file("read", &path))?;
        let Some((first, json)) = bytes.split_first() else {
            return Ok(None);
        };
        let phase = Phase::ALL.into_iter().find(|it| *it as u8 == *first);
        let journal = serde_json::from_slice(json).ok().filter(|it: &Self| {
            Kept::is_name_for(&live.member, &live.root.join(&it.kept))
                && it.old.iter().chain(&it.new).all(DataFile::is_valid)
        });
        if journal.is_none() && matches!(phase, Some(Phase::Leaving | Phase::Arriving)) {
            return Err(Error::CannotSettle(path));
        }
        Ok(journal.zip(phase))
    }

    pub fn execute(&self, fs: &dyn Fs, live: &DataDir, reason: Kept) -> Result<(), Error> {
        let path = live.replacement_journal();
        let bytes = [vec![Phase::Unchanged as u8], to_json(self)].concat();
        files::write(fs, &path, &bytes).map_err(Error::file("write", &path))?;
        sync(fs, &live.wal)?;
        let kept = layout(live, &live.root, &self.kept);
        create_mirror(fs, live, &kept, |part| part.keeping(live, reason))?;
        if let Some(db) = live.linked_db().filter(|db| fs.exists(db)) {
            files::link(fs, &reason.name_for(&db), &kept.db())?;
        }
        Phase::Leaving.record(fs, live)?;
        for file in self.old.iter().rev() {
            file.relocate(fs, live, &kept)?;
        }
        Phase::Arriving.record(fs, live)?;
        bring_in(fs, &self.new, &staged(live), live)
    }

    /// Completes the moves and returns the kept directory, or else undoes them.
    pub fn settle(
        &self,
        fs: &dyn Fs,
        live: &DataDir,
        phase: Phase,
    ) -> Result<Option<DataDir>, Error> {
        let kept = layout(live, &live.root, &self.kept);
        if phase == Phase::Arriving {
            if self.is_committed(fs, live)? {
                bring_in(fs, &self.new, &staged(live), live)?;
                return Ok(Some(kept));
            }
            require(&self.old, &kept, |file| file.is_in(&kept))?;
            self.discard_arrived(fs, live)?;
            Phase::Leaving.record(fs, live)?;
        }
        if phase != Phase::Unchanged {
            // A failed start of etcd leaves an empty database, which must not pass for the old one.
            require(&self.old, &kept, |file| {
                disk::parent(&file.path(&kept)).is_dir()
            })?;
            bring_in(fs, &self.old, &kept, live)?;
            Phase::Unchanged.record(fs, live)?;
        }
        remove_unused_mirror(fs, &kept);
        Ok(None)
    }

    /// Returns whether all new files have arrived, or a segment on which etcd may have run since.
    fn is_committed(&self, fs: &dyn Fs, live: &DataDir) -> Result<bool, Error> {
        let has_segment = DataFile::list(fs, live)?
            .iter()
            .any(|it| it.part == Part::Wal);
        Ok(has_segment || self.new.iter().all(|file| file.is_in(live)))
    }

    /// Removes the new files. No member has used them, and the tool builds them again.
    fn discard_arrived(&self, fs: &dyn Fs, live: &DataDir) -> Result<(), Error> {
        for file in self.new.iter().filter(|file| file.is_in(live)) {
            let path = file.path(live);
            files::remove(fs, &path)?;
            sync(fs, &disk::parent(&path))?;
        }
        Ok(())
    }
}

/// Moves the files that are still in `from`. Moves nothing unless all others are in `live`.
fn bring_in(fs: &dyn Fs, all: &[DataFile], from: &DataDir, live: &DataDir) -> Result<(), Error> {
    require(all, from, |file| file.is_in(from) || file.is_in(live))?;
    let mut waiting = all.iter().filter(|file| file.is_in(from));
    waiting.try_for_each(|file| file.relocate(fs, from, live))
}

/// Fails with the path in `dirs` of the first file that is not found.
fn require(
    all: &[DataFile],
    dirs: &DataDir,
    is_found: impl Fn(&DataFile) -> bool,
) -> Result<(), Error> {
    let missing = all.iter().find(|file| !is_found(file));
    missing.map_or(Ok(()), |file| Err(Error::CannotSettle(file.path(dirs))))
}
