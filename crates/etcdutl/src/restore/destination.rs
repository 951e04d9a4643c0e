//! The destination of a restore: which directories it needs, where their content is staged, and
//! whether they are free.

use std::path::{Component, Path, PathBuf};

use disk::Fs;

use crate::Error;
use crate::files::Layout;

/// The suffix of staging directories. Only a restore creates or removes them.
const SUFFIX: &str = ".restoring";

/// The directory that `mkfs` creates at the root of a volume.
const LOST_AND_FOUND: &str = "lost+found";

/// A directory that the restore fills: the snapshot directory or the WAL directory.
#[derive(Debug)]
pub(super) struct Target {
    pub dir: PathBuf,
    /// The directory that the user named: `dir` or one of its ancestors.
    pub base: PathBuf,
}

impl Target {
    /// The outermost directory from `base` down to `dir` that does not exist yet.
    pub fn first_missing(&self, fs: &dyn Fs) -> Option<&Path> {
        self.chain().take_while(|dir| !fs.exists(dir)).last()
    }

    /// The staging directory. It lies next to the first missing directory, or inside `dir` if that
    /// exists: an existing directory may be a mount point, or its parent may not be writable.
    pub fn staging(&self, fs: &dyn Fs) -> PathBuf {
        self.first_missing(fs)
            .map_or_else(|| self.inner_staging(), with_suffix)
    }

    /// Every place where an earlier run may have staged, whichever directories existed then.
    pub fn possible_stagings(&self) -> impl Iterator<Item = PathBuf> {
        let named = self.chain().filter(|dir| dir.file_name().is_some());
        named.map(with_suffix).chain([self.inner_staging()])
    }

    fn inner_staging(&self) -> PathBuf {
        with_suffix(&self.dir.join("files"))
    }

    /// `dir` and its ancestors up to `base`.
    fn chain(&self) -> impl Iterator<Item = &Path> {
        let ancestors = self.dir.ancestors();
        ancestors.take_while(|dir| dir.starts_with(&self.base))
    }
}

/// Where a restored member's files go.
#[derive(Debug)]
pub(super) struct Destination {
    /// The paths as the user gave them, for messages.
    pub given: Layout,
    pub snap: Target,
    pub wal: Target,
}

impl Destination {
    pub fn new(data_dir: &Path, wal_dir: Option<&Path>) -> Self {
        let given = Layout::new(data_dir, wal_dir);
        // Removes a trailing slash.
        let data: PathBuf = data_dir.components().collect();
        let in_data_dir = |rest: &Path| Target {
            dir: data.join(rest).components().collect(),
            base: data.clone(),
        };
        let wal = if let Ok(rest) = resolve(&given.wal).strip_prefix(resolve(&data)) {
            in_data_dir(rest)
        } else if let Some(dir) = wal_dir {
            let dir: PathBuf = dir.components().collect();
            let base = dir.clone();
            Target { dir, base }
        } else {
            // `member` is a link to another disk.
            in_data_dir(Path::new("member/wal"))
        };
        let snap = in_data_dir(Path::new("member/snap"));
        Self { given, snap, wal }
    }

    pub fn possible_stagings(&self) -> impl Iterator<Item = PathBuf> {
        let snap = self.snap.possible_stagings();
        snap.chain(self.wal.possible_stagings())
    }

    /// Fails unless both directories are missing or hold no data. `leftovers` are files of an
    /// interrupted restore, which the caller will remove.
    pub fn check_free(&self, fs: &dyn Fs, leftovers: &[PathBuf]) -> Result<(), Error> {
        let ignored = self.possible_stagings().chain(leftovers.iter().cloned());
        // A member with `--auto-join` that waits for this restore may have reserved an ID.
        let marker = self.snap.base.join("member/auto-join");
        let ignored: Vec<PathBuf> = ignored.chain([marker]).map(|path| resolve(&path)).collect();
        let default_wal = self.snap.base.join("member/wal");
        let needed = [&self.snap.dir, &self.wal.dir, &default_wal].map(|dir| resolve(dir));
        let is_free = |dir: &Path| !fs.exists(dir) || holds_no_data(dir, &needed, &ignored);
        if !is_free(&self.snap.base) {
            return Err(Error::DataDirInUse(self.given.root.clone()));
        }
        if !is_free(&self.wal.base) {
            return Err(Error::WalDirExists(self.given.wal.clone()));
        }
        if resolve(&self.snap.dir).starts_with(resolve(&self.wal.dir)) {
            return Err(Error::Other(format!(
                "wal-dir {} must not contain the member's database; use a directory of its own",
                go_compat::quote(&self.given.wal.display().to_string())
            )));
        }
        Ok(())
    }
}

/// Whether `dir` holds only `lost+found`, data that was set aside, `ignored` paths, and equally
/// empty directories that lead to a `needed` one.
fn holds_no_data(dir: &Path, needed: &[PathBuf], ignored: &[PathBuf]) -> bool {
    // `Fs::read_dir` would hide names that are not UTF-8.
    let Ok(mut entries) = std::fs::read_dir(dir) else {
        return false;
    };
    entries.all(|entry| {
        let Ok(path) = entry.map(|entry| entry.path()) else {
            return false;
        };
        let resolved = resolve(&path);
        let is_needed = needed.iter().any(|dir| dir.starts_with(&resolved));
        ignored.contains(&resolved)
            || (path.ends_with(LOST_AND_FOUND) && path.is_dir())
            || (path.is_dir()
                && path
                    .file_name()
                    .is_some_and(|name| wal::is_set_aside(&name.to_string_lossy())))
            || (is_needed && holds_no_data(&path, needed, ignored))
    })
}

/// An absolute path without links, for comparisons. The path need not exist.
fn resolve(path: &Path) -> PathBuf {
    let mut resolved = std::env::current_dir().unwrap_or_default();
    for component in path.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir => drop(resolved.pop()),
            name => resolved.push(name),
        }
        resolved = resolved.canonicalize().unwrap_or(resolved);
    }
    resolved
}

fn with_suffix(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(SUFFIX);
    PathBuf::from(name)
}
