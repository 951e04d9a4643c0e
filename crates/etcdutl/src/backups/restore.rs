//! `etcdutl backup restore`: writes a snapshot file or a data directory. Neither appears under its
//! name before it is complete.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use backup::read::{Leases, Moment, Restored};
use backup::write::Marker;
use backup::{History, Target};
use data_dir::OtherFiles;
use disk::{File, Fs, LockKind, OpenOptions};

use super::Backups;
use crate::restore::Filled;
use crate::restore::rewrite::NewRevision;
use crate::{Bump, Error, Progress, Restore, bump, clock, snapshot_file};

/// What a restore has written.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The restored moment.
    pub moment: Moment,
    /// The restored database.
    pub restored: Restored,
    /// The bump of a data directory, or the advisable one for a snapshot.
    pub bump: u64,
    /// The later changes without a revision that the database lacks.
    pub left_out: Vec<String>,
}

/// A file that is removed unless it is published.
struct PartialFile<'f> {
    fs: &'f dyn Fs,
    path: Option<PathBuf>,
}

impl Drop for PartialFile<'_> {
    fn drop(&mut self) {
        if let Some(path) = &self.path
            && let Err(error) = self.fs.remove_file(path)
        {
            tracing::warn!(path = %path.display(), %error, "failed to remove an unfinished restore");
        }
    }
}

fn bump_past(highest: i64, restored: &Restored) -> u64 {
    bump::REVISION_MARGIN + (highest - restored.revision).max(0) as u64
}

/// Fails if a rename to `path` would replace a special file, or the database of a running member.
fn check_replaceable(path: &Path) -> Result<(), Error> {
    let is_locked = |file: Arc<dyn File>| {
        let locked = file.try_lock(LockKind::FlockShared);
        locked.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
    };
    let problem = if std::fs::metadata(path).is_ok_and(|found| !found.is_file()) {
        "is not a regular file"
    } else if disk::RealFs
        .open(path, OpenOptions::read())
        .is_ok_and(is_locked)
    {
        "is locked by another process; is etcd running on it?"
    } else {
        return Ok(());
    };
    Err(Error::Other(format!("{} {problem}", path.display())))
}

impl Backups<'_> {
    /// Writes a snapshot, as `etcdctl snapshot save` does.
    pub fn restore_snapshot(
        &mut self,
        target: Target,
        leases: Leases,
        path: &Path,
    ) -> Result<Outcome, Error> {
        let at = self.select(&[target])?;
        let moment = self.moment(at, target)?;
        check_replaceable(path)?;
        let fs = disk::for_file(path);
        let mut name = path.as_os_str().to_owned();
        name.push(".part");
        let part = PathBuf::from(name);
        let file = fs
            .open(&part, OpenOptions::create())
            .map_err(Error::file("open", &part))?;
        // Other errors are ignored: some network file systems cannot lock.
        let locked = file.try_lock(LockKind::FlockExclusive);
        let is_held = locked.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock);
        if is_held || file.id().ok() != fs.id(&part).ok() {
            return Err(Error::Other(format!(
                "another restore to {} is running",
                path.display()
            )));
        }
        let mut partial = PartialFile {
            fs: fs.as_ref(),
            path: Some(part.clone()),
        };
        let mut outcome = self.write_database(at, moment, leases, &file, &part, Bump::By(0))?;
        // The bump of a snapshot is only advice, so it must not depend on reading other histories.
        let highest = History::highest_revision(self.reader.store.as_ref());
        self.interrupt.check()?;
        let highest = highest.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to list the other histories; the advised --bump-revision may be too low");
            super::ends(&self.histories[at]).1.revision
        });
        outcome.bump = bump_past(highest, &outcome.restored);
        let digest = self.hash(file.as_ref(), &part, outcome.restored.bytes)?;
        let written = file.write_all_at(&digest, outcome.restored.bytes);
        written
            .and_then(|()| file.sync_all())
            .map_err(Error::file("write", &part))?;
        self.interrupt.check()?;
        // A member may have started meanwhile.
        check_replaceable(path)?;
        fs.rename(&part, path)
            .map_err(Error::file("rename", path))?;
        partial.path = None;
        let dir = disk::parent(path);
        disk::sync_dir_if_supported(fs.as_ref(), &dir).map_err(Error::file("sync", &dir))?;
        // The lock on the file would keep the reader out.
        drop(file);
        crate::restrictions::warn_of_restored_alarms(path);
        if outcome.moment.manifest().encrypted {
            tracing::warn!("the snapshot file is not encrypted, unlike the backup");
        }
        Ok(outcome)
    }

    /// Writes the data directory that `options` describe. Their snapshot and bump are not used.
    pub fn restore_data_dir(
        &mut self,
        target: Target,
        leases: Leases,
        options: &Restore,
        other_files: OtherFiles,
        bump: Bump,
    ) -> Result<Outcome, Error> {
        let at = self.select(&[target])?;
        let moment = self.moment(at, target)?;
        let dirs = options.dirs();
        let fs = dirs.file_system_to_create();
        let log = wal::Options::for_tools();
        let interrupt = self.interrupt;
        let history = self.histories[at].id;
        let marker = self.marker(at, &moment);
        options.run_with(&fs, log, other_files, interrupt, |path| {
            let outcome = self.create_database(at, moment, leases, fs.as_ref(), path, bump)?;
            let Restored {
                revision,
                fingerprint,
                ..
            } = outcome.restored;
            let old_term = outcome.moment.manifest().end.term;
            let term = bump::term(bump::add(revision, outcome.bump)?, old_term);
            let filled = Filled {
                is_verified: true,
                revision: NewRevision::after(revision, outcome.bump)?,
                term,
                token_suffix: format!("/{history}/{fingerprint}/{}/{term}", outcome.bump),
                backup_history: Some(marker),
            };
            Ok((filled, outcome))
        })
    }

    /// Writes the unchanged database of `target` to `path`, and returns the marker that goes with it.
    pub(crate) fn restore_database(
        &mut self,
        target: Target,
        fs: &dyn Fs,
        path: &Path,
    ) -> Result<Marker, Error> {
        let at = self.select(&[target])?;
        let moment = self.moment(at, target)?;
        let marker = self.marker(at, &moment);
        self.create_database(at, moment, Leases::Keep, fs, path, Bump::By(0))?;
        Ok(marker)
    }

    /// Returns the `backup-history` marker of a directory that is restored from `moment`.
    fn marker(&self, at: usize, moment: &Moment) -> Marker {
        let mut marker = Marker::restored_from(&self.url, moment.manifest());
        marker.saved_at = Some(super::ends(&self.histories[at]).1.time);
        // Going back to a moment before the encryption began does not turn it off. If the end cannot
        // be read now, the member reads it before it writes plaintext.
        let end = self.histories[at].is_encrypted(self.reader.store.as_ref());
        marker.is_encrypted |= matches!(end, Ok(Some(true)));
        marker
    }

    /// Like [`Self::write_database`], but creates and syncs the file.
    fn create_database(
        &mut self,
        at: usize,
        moment: Moment,
        leases: Leases,
        fs: &dyn Fs,
        path: &Path,
        bump: Bump,
    ) -> Result<Outcome, Error> {
        let file = fs
            .open(path, OpenOptions::create())
            .map_err(Error::file("open", path))?;
        let outcome = self.write_database(at, moment, leases, &file, path, bump)?;
        file.sync_all().map_err(Error::file("sync", path))?;
        Ok(outcome)
    }

    /// Writes the database of `moment`. If its full copy is corrupt, an earlier one is used.
    fn write_database(
        &mut self,
        at: usize,
        mut moment: Moment,
        leases: Leases,
        file: &Arc<dyn File>,
        path: &Path,
        bump: Bump,
    ) -> Result<Outcome, Error> {
        let restored = loop {
            file.set_len(0).map_err(Error::file("truncate", path))?;
            let restore = |progress: backup::read::Progress<'_>| {
                self.reader.restore(&moment, leases, file, progress)
            };
            match self.track("restoring", moment.bytes(), restore) {
                Ok(restored) => break restored,
                Err(backup::Error::Output(reason)) => {
                    return Err(Error::Other(format!("write {}: {reason}", path.display())));
                }
                Err(error) => moment = self.avoid(at, moment.target(), error)?,
            }
        };
        let bump = match bump {
            Bump::By(bump) => bump,
            Bump::Automatic => {
                let highest = History::highest_revision(self.reader.store.as_ref());
                self.interrupt.check()?;
                let problem = "without --bump-revision, the revisions of all histories are needed";
                let highest =
                    highest.map_err(|error| Error::Other(format!("{problem}: {error}")))?;
                bump.amount(restored.revision, highest, clock::now())?
            }
        };
        Ok(Outcome {
            left_out: self.left_out(at, &moment)?,
            moment,
            restored,
            bump,
        })
    }

    /// Returns the SHA-256 of the first `len` bytes of `file`.
    fn hash(&self, file: &dyn File, path: &Path, len: u64) -> Result<[u8; 32], Error> {
        let progress = Progress::new(self.interrupt, "hashing", len);
        snapshot_file::digest(file, path, len, |done| progress.reached(done))
    }
}
