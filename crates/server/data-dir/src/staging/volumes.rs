//! The replacement of a member whose files are on several volumes, behind links or mount points.
//!
//! Those must stay, so the files move one by one, each within its volume. The staged and the kept
//! files still look like two `member` directories, whose parts are links to the volumes.
//!
//! The old WAL leaves first and the new one arrives last, so no start finds a mixture. Meanwhile a
//! *journal* lists the moves. It lies among the segments and has their extension, which keeps etcd
//! too from taking the directory for an empty one.

mod journal;

use std::path::{Path, PathBuf};

use disk::Fs;
use serde::{Deserialize, Serialize};

use self::journal::Journal;
use super::Kept;
use crate::files::{self, create, remove_tree, sync};
use crate::paths::{first_free, follow_links, is_unused, resolve, with_suffix};
use crate::{DataDir, Error, Marker};

/// The end of the name of what is staged on a volume.
const STAGING_SUFFIX: &str = ".staging.tmp";

/// One of a member's directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Part {
    Member,
    Snap,
    Wal,
}

impl Part {
    /// All parts, in the order in which their new files arrive.
    const ALL: [Self; 3] = [Self::Member, Self::Snap, Self::Wal];

    fn name(self) -> &'static str {
        match self {
            Self::Member => "member",
            Self::Snap => "snap",
            Self::Wal => "wal",
        }
    }

    fn of(self, dirs: &DataDir) -> &Path {
        match self {
            Self::Member => &dirs.member,
            Self::Snap => &dirs.snap,
            Self::Wal => &dirs.wal,
        }
    }

    /// Returns whether a rename between it and the directory above may be impossible.
    fn is_volume(self, live: &DataDir) -> bool {
        live.attached_dirs().contains(&self.of(live))
            || (self == Self::Wal && live.has_separate_wal())
    }

    /// Returns whether a start reads this file. A volume can have others, which stay.
    fn has_data_in(self, name: &str) -> bool {
        let is_numbered = |suffix| {
            let stem = name.strip_suffix(suffix);
            stem.is_some_and(|stem| stem.bytes().all(|it| it.is_ascii_hexdigit() || it == b'-'))
        };
        match self {
            Self::Member => Marker::named(name).is_some(),
            Self::Snap => name == "db" || is_numbered(".snap") || is_numbered(".snap.db"),
            Self::Wal => is_numbered(".wal"),
        }
    }

    fn staging(self, live: &DataDir) -> PathBuf {
        with_suffix(&self.of(live).join(self.name()), STAGING_SUFFIX)
    }

    /// Returns an unused name inside the part for its old files.
    fn keeping(self, live: &DataDir, kept: Kept) -> PathBuf {
        if self == Self::Member {
            return kept.name_for(&live.member.join(self.name()));
        }
        // A directory with this prefix does not count as data.
        let name = [wal::SET_ASIDE_PREFIX, self.name(), kept.suffix()].concat();
        first_free(&self.of(live).join(name.replace('.', "-")), '-', is_unused)
    }
}

/// A file with a member's data.
#[derive(Debug, Serialize, Deserialize)]
struct DataFile {
    part: Part,
    name: String,
}

impl DataFile {
    /// Returns the files in `dirs`. The newest segment precedes the others, so that an incomplete
    /// WAL never lacks its end.
    fn list(fs: &dyn Fs, dirs: &DataDir) -> Result<Vec<Self>, Error> {
        let mut all = Vec::new();
        for part in Part::ALL.into_iter().filter(|it| !is_unused(it.of(dirs))) {
            let entries = files::list(fs, part.of(dirs))?.into_iter().rev();
            all.extend(entries.map(|it| Self {
                part,
                name: it.name,
            }));
        }
        all.retain(|file| file.is_valid() && file.is_in(dirs));
        Ok(all)
    }

    fn is_valid(&self) -> bool {
        self.part.has_data_in(&self.name)
    }

    fn path(&self, dirs: &DataDir) -> PathBuf {
        let path = self.part.of(dirs).join(&self.name);
        if path == dirs.db() {
            follow_links(&path)
        } else {
            path
        }
    }

    fn is_in(&self, dirs: &DataDir) -> bool {
        !is_unused(&self.path(dirs))
    }

    fn relocate(&self, fs: &dyn Fs, from: &DataDir, to: &DataDir) -> Result<(), Error> {
        let from = self.path(from);
        let to = self.path(to);
        files::rename(fs, &from, &to)?;
        sync(fs, &disk::parent(&to))?;
        sync(fs, &disk::parent(&from))
    }
}

/// Returns the layout of `live` for the `member` directory `name` in `root`, with the WAL inside.
pub(super) fn layout(live: &DataDir, root: &Path, name: &Path) -> DataDir {
    let member = root.join(name);
    let wal = live
        .wal
        .strip_prefix(&live.member)
        .unwrap_or(Path::new("wal"));
    DataDir {
        root: root.to_owned(),
        snap: member.join("snap"),
        wal: member.join(wal),
        member,
    }
}

/// Returns the layout of the staged files.
pub(super) fn staged(live: &DataDir) -> DataDir {
    layout(live, &live.replacement_dir(), Path::new("member"))
}

/// Creates the directories of `mirror`. Where `live` has a volume, it gets a link to a `place` there.
fn create_mirror(
    fs: &dyn Fs,
    live: &DataDir,
    mirror: &DataDir,
    place: impl Fn(Part) -> PathBuf,
) -> Result<(), Error> {
    for part in Part::ALL {
        if part.is_volume(live) {
            let place = place(part);
            create(fs, &place)?;
            files::link(fs, &resolve(&place), part.of(mirror))?;
        } else {
            create(fs, part.of(mirror))?;
        }
    }
    Ok(())
}

/// Creates the [`staged`] directories.
pub(super) fn stage(fs: &dyn Fs, live: &DataDir) -> Result<(), Error> {
    remove_staged(fs, live)?;
    create_mirror(fs, live, &staged(live), |part| part.staging(live))
}

/// Removes what is staged on the volumes.
pub(super) fn remove_staged(fs: &dyn Fs, live: &DataDir) -> Result<(), Error> {
    let db = live.linked_db().map(|db| with_suffix(&db, STAGING_SUFFIX));
    if let Some(db) = db.filter(|db| fs.exists(db)) {
        files::remove(fs, &db)?;
    }
    Part::ALL
        .iter()
        .try_for_each(|part| remove_tree(fs, &part.staging(live)))
}

/// Swaps the staged files in. Returns the kept `member` directory, followed by the places on the
/// volumes that it links to.
pub(super) fn swap(fs: &dyn Fs, live: &DataDir, reason: Kept) -> Result<Vec<PathBuf>, Error> {
    let staged = staged(live);
    if reason != Kept::Undone {
        // `member` keeps its inode, so nothing else would show that the data has changed.
        staged.end_backup_history(fs)?;
    }
    if let Some(db) = live.linked_db()
        && fs.exists(&staged.db())
    {
        let copy = with_suffix(&db, STAGING_SUFFIX);
        files::copy(fs, &staged.db(), &copy)?;
        files::remove(fs, &staged.db())?;
        files::link(fs, &copy, &staged.db())?;
    }
    for part in Part::ALL {
        create(fs, part.of(live))?;
        sync(fs, part.of(&staged))?;
    }
    let executed = Journal::plan(fs, live, reason)?.execute(fs, live, reason);
    // If this fails, the journal stays for the next run.
    match settle(fs, live) {
        Ok(Some(kept)) => Ok(kept),
        Ok(None) => executed.and(Err(Error::HalfReplaced(live.root.clone()))),
        Err(error) => executed.and(Err(error)),
    }
}

/// Completes or undoes the moves in the journal, and removes it. If they are complete, returns what
/// [`swap`] does.
pub(super) fn settle(fs: &dyn Fs, live: &DataDir) -> Result<Option<Vec<PathBuf>>, Error> {
    let kept = match Journal::read(fs, live)? {
        Some((journal, phase)) => journal.settle(fs, live, phase)?,
        None => None,
    };
    files::remove(fs, &live.replacement_journal())?;
    sync(fs, &live.wal)?;
    Ok(kept.map(|kept| {
        let links = [kept.member.clone(), kept.snap.clone(), kept.db(), kept.wal];
        let places = links.iter().filter_map(|link| link.read_link().ok());
        [kept.member].into_iter().chain(places).collect()
    }))
}

/// Copies the files that a start reads.
pub(super) fn copy_data(fs: &dyn Fs, from: &DataDir, to: &DataDir) -> Result<(), Error> {
    let copy = |file: &DataFile| files::copy(fs, &file.path(from), &file.path(to));
    DataFile::list(fs, from)?.iter().try_for_each(copy)
}

/// Removes links and empty directories, which an operator could mistake for the old data. They do
/// no other harm, so errors are ignored.
fn remove_unused_mirror(fs: &dyn Fs, kept: &DataDir) {
    for path in [&kept.db(), &kept.wal, &kept.snap, &kept.member] {
        let _ = std::fs::remove_dir(follow_links(path));
        if path.is_symlink() && !fs.exists(path) {
            let _ = fs.remove_file(path);
        }
    }
}

#[cfg(test)]
mod tests;
