//! The destination of a restore: which directories it needs, where their content is staged, and
//! whether they are free.

use std::path::{Path, PathBuf};

use disk::Fs;

use super::Kept;
use crate::layout::LOST_AND_FOUND;
use crate::paths::{resolve, with_suffix};
use crate::{DataDir, Error, files};

/// The suffix of staging directories. Only a restore creates or removes them.
const SUFFIX: &str = ".restoring";
/// Name of the tree to publish, inside a staging directory.
const CONTENT: &str = "new";

/// What to do about files next to `member` that neither a member nor a tool has left there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtherFiles {
    /// They suggest a wrong path, as in etcd.
    Reject,
    /// They stay, like backups, logs or certificates.
    Allow,
}

/// A directory that the restore fills: the snapshot directory or the WAL directory.
#[derive(Debug)]
pub(super) struct Target {
    pub dir: PathBuf,
    /// The outermost directory up to the one that the user named that does not exist yet. A rename
    /// creates it. `None` if the files move into the existing `dir`.
    pub missing: Option<PathBuf>,
    /// The staging directory. It lies next to `missing`, or inside `dir` if that exists: an
    /// existing directory may be a mount point, or its parent may not be writable.
    pub staging: PathBuf,
    /// Every place where an earlier run may have staged, whichever directories existed then.
    pub possible_stagings: Vec<PathBuf>,
}

impl Target {
    fn new(fs: &dyn Fs, dir: &Path, root: &Path) -> Self {
        // The directory that the user has named.
        let base = if dir.starts_with(root) { root } else { dir };
        let chain = dir.ancestors().take_while(|it| it.starts_with(base));
        let missing = chain.clone().take_while(|it| !fs.exists(it)).last();
        let inner = dir.join("files");
        let places = chain.filter(|it| it.file_name().is_some()).chain([&*inner]);
        Self {
            dir: dir.to_owned(),
            missing: missing.map(Path::to_owned),
            staging: with_suffix(missing.unwrap_or(&inner), SUFFIX),
            possible_stagings: places.map(|it| with_suffix(it, SUFFIX)).collect(),
        }
    }

    /// Returns where the files are written.
    pub fn staged(&self) -> PathBuf {
        let renamed = self.missing.as_ref().unwrap_or(&self.dir);
        let mut staged = self.staging.join(CONTENT);
        staged.extend(self.dir.components().skip(renamed.components().count()));
        staged
    }

    /// Returns the renames that publish the files, the database last.
    pub fn renames(&self, fs: &dyn Fs) -> Result<Vec<(PathBuf, PathBuf)>, Error> {
        let content = self.staging.join(CONTENT);
        if let Some(missing) = &self.missing {
            return Ok(vec![(content, missing.clone())]);
        }
        let mut files = files::list(fs, &content)?;
        files.sort_by_key(|file| file.name == "db");
        let paths = |name: &str| (content.join(name), self.dir.join(name));
        Ok(files.iter().map(|file| paths(&file.name)).collect())
    }
}

/// Where a restored member's files go.
#[derive(Debug)]
pub(super) struct Destination {
    pub dirs: DataDir,
    other_files: OtherFiles,
    pub snap: Target,
    pub wal: Target,
}

impl Destination {
    pub fn new(fs: &dyn Fs, dirs: &DataDir, other_files: OtherFiles) -> Self {
        Self {
            dirs: dirs.clone(),
            other_files,
            snap: Target::new(fs, &dirs.snap, &dirs.root),
            wal: Target::new(fs, &dirs.wal, &dirs.root),
        }
    }

    pub fn possible_stagings(&self) -> impl Iterator<Item = &PathBuf> {
        let of_snap = self.snap.possible_stagings.iter();
        of_snap.chain(&self.wal.possible_stagings)
    }

    /// Fails unless both directories are missing or hold no data. `leftovers` are files of an
    /// interrupted restore, which the caller will remove.
    pub fn check_free(&self, fs: &dyn Fs, leftovers: &[PathBuf]) -> Result<(), Error> {
        let dirs = &self.dirs;
        let markers = dirs.markers(fs).into_iter().flatten();
        let mut ignored = vec![dirs.fixtures(), dirs.replacement_dir()];
        ignored.extend(markers.map(|marker| dirs.marker(marker)));
        ignored.extend(self.possible_stagings().chain(leftovers).cloned());
        let ignored: Vec<PathBuf> = ignored.iter().map(|path| resolve(path)).collect();
        let is_free = |dir: &Path| !fs.exists(dir) || self.holds_no_data(dir, &ignored);
        let checked = match self.other_files {
            OtherFiles::Reject => &dirs.root,
            OtherFiles::Allow => &dirs.member,
        };
        if !is_free(checked) {
            return Err(Error::DataDirInUse(dirs.root.clone()));
        }
        if !is_free(&dirs.wal) {
            return Err(Error::WalDirExists(dirs.wal.clone()));
        }
        if resolve(&dirs.snap).starts_with(resolve(&dirs.wal)) {
            return Err(Error::DatabaseInWalDir(dirs.wal.clone()));
        }
        Ok(())
    }

    /// Whether `dir` holds only leftovers, `ignored` paths, and equally empty directories of the
    /// layout.
    fn holds_no_data(&self, dir: &Path, ignored: &[PathBuf]) -> bool {
        // `Fs::read_dir` would hide names that are not UTF-8.
        let Ok(mut entries) = std::fs::read_dir(dir) else {
            return false;
        };
        let default = DataDir::new(&self.dirs.root, None);
        let needed =
            [&default.member, &default.snap, &default.wal, &self.dirs.wal].map(|dir| resolve(dir));
        entries.all(|entry| {
            let Ok(path) = entry.map(|entry| entry.path()) else {
                return false;
            };
            let resolved = resolve(&path);
            if needed.iter().any(|dir| dir.starts_with(&resolved)) {
                return self.holds_no_data(&path, ignored);
            }
            ignored.contains(&resolved) || self.is_leftover(&path)
        })
    }

    /// Whether the file system, a member or a tool has left `path`, and no start reads it.
    fn is_leftover(&self, path: &Path) -> bool {
        let own = [&self.dirs.member, &self.dirs.wal];
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_temporary = path.extension().is_some_and(|end| end == "tmp");
        let is_kept = wal::is_set_aside(&name)
            || Kept::is_name_for(&self.dirs.member.join("member"), path)
            || own.iter().any(|dir| Kept::is_name_for(dir, path));
        name == crate::prepare::PROBE
            || (is_temporary && own.iter().any(|dir| path.starts_with(dir)))
            || (path.is_dir() && (is_kept || name == LOST_AND_FOUND))
    }
}
