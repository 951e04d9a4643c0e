//! The replacement of a member whose files are on several volumes, behind links or mount points.
//!
//! Those must stay, so the files move one by one, each within its volume. The staged and the kept
//! files still look like two `member` directories, whose parts are links to the volumes.
//!
//! The old WAL leaves first and the new one arrives last, so no start finds a mixture. Meanwhile a
//! *journal* lists the moves. It lies among the segments and has their extension, which keeps etcd
//! too from taking the directory for an empty one.

use std::path::{Path, PathBuf};

use disk::Fs;
use serde::{Deserialize, Serialize};

use super::Kept;
use crate::files::{self, create, remove_tree, sync};
use crate::markers::to_json;
use crate::paths::{first_free, follow_links, is_unused, resolve, with_suffix};
use crate::{DataDir, Error, Marker};

/// Maximum size of a journal in bytes.
const MAX_JOURNAL_BYTES: u64 = 16 << 20;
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
        for part in Part::ALL {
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

/// The moves of a replacement.
#[derive(Debug, Serialize, Deserialize)]
struct Journal {
    /// The name of the kept `member` directory in the data directory.
    kept: PathBuf,
    old: Vec<DataFile>,
    new: Vec<DataFile>,
}

impl Journal {
    /// Returns `None` for a torn journal, which no move has followed.
    fn read(fs: &dyn Fs, live: &DataDir) -> Result<Option<Self>, Error> {
        let path = live.replacement_journal();
        let json = files::read(fs, &path, MAX_JOURNAL_BYTES).map_err(Error::file("read", &path))?;
        Ok(serde_json::from_slice(&json).ok().filter(|it: &Self| {
            Kept::is_name_for(&live.member, &live.root.join(&it.kept))
                && it.old.iter().chain(&it.new).all(DataFile::is_valid)
        }))
    }

    fn execute(&self, fs: &dyn Fs, live: &DataDir) -> Result<(), Error> {
        let path = live.replacement_journal();
        files::write(fs, &path, &to_json(self)).map_err(Error::file("write", &path))?;
        sync(fs, &live.wal)?;
        let kept = layout(live, &live.root, &self.kept);
        for file in self.old.iter().rev() {
            file.relocate(fs, live, &kept)?;
        }
        self.publish(fs, live)
    }

    fn publish(&self, fs: &dyn Fs, live: &DataDir) -> Result<(), Error> {
        let staged = staged(live);
        let mut waiting = self.new.iter().filter(|file| file.is_in(&staged));
        waiting.try_for_each(|file| file.relocate(fs, &staged, live))
    }

    /// Returns whether a new segment has arrived, on which etcd may have run since.
    fn is_committed(&self, live: &DataDir) -> bool {
        let staged = staged(live);
        self.new
            .iter()
            .any(|file| file.part == Part::Wal && !file.is_in(&staged))
    }

    fn roll_back(&self, fs: &dyn Fs, live: &DataDir) -> Result<(), Error> {
        let staged = staged(live);
        let kept = layout(live, &live.root, &self.kept);
        for file in self.new.iter().rev().filter(|file| !file.is_in(&staged)) {
            file.relocate(fs, live, &staged)?;
        }
        let mut moved = self.old.iter().filter(|file| file.is_in(&kept));
        moved.try_for_each(|file| file.relocate(fs, &kept, live))
    }
}

/// Returns the layout of `live` for the `member` directory `name` in `root`, with the WAL inside.
fn layout(live: &DataDir, root: &Path, name: &Path) -> DataDir {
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
    // `member` keeps its inode, so nothing else would show that the data has changed.
    staged.end_backup_history(fs)?;
    if let Some(db) = live.linked_db().filter(|_| fs.exists(&staged.db())) {
        let copy = with_suffix(&db, STAGING_SUFFIX);
        files::copy(fs, &staged.db(), &copy)?;
        files::remove(fs, &staged.db())?;
        files::link(fs, &copy, &staged.db())?;
    }
    for part in Part::ALL {
        create(fs, part.of(live))?;
        sync(fs, part.of(&staged))?;
    }
    let journal = Journal {
        kept: reason
            .name_for(&live.member)
            .file_name()
            .unwrap_or_default()
            .into(),
        old: DataFile::list(fs, live)?,
        new: DataFile::list(fs, &staged)?,
    };
    let kept = layout(live, &live.root, &journal.kept);
    create_mirror(fs, live, &kept, |part| part.keeping(live, reason))?;
    if let Some(db) = live.linked_db().filter(|db| fs.exists(db)) {
        files::link(fs, &reason.name_for(&db), &kept.db())?;
    }
    let executed = journal.execute(fs, live);
    if !journal.is_committed(live) {
        // If this fails too, the journal stays for the next run.
        let _ = settle(fs, live);
        remove_unused_mirror(fs, &kept);
        executed?;
    }
    settle(fs, live)?;
    let links = [kept.member.clone(), kept.snap.clone(), kept.db(), kept.wal];
    let places = links.iter().filter_map(|link| link.read_link().ok());
    Ok([kept.member].into_iter().chain(places).collect())
}

/// Completes or undoes the moves in the journal, and removes it.
pub(super) fn settle(fs: &dyn Fs, live: &DataDir) -> Result<(), Error> {
    match Journal::read(fs, live)? {
        Some(journal) if journal.is_committed(live) => journal.publish(fs, live)?,
        Some(journal) => {
            journal.roll_back(fs, live)?;
            remove_unused_mirror(fs, &layout(live, &live.root, &journal.kept));
        }
        None => {}
    }
    files::remove(fs, &live.replacement_journal())?;
    sync(fs, &live.wal)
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
