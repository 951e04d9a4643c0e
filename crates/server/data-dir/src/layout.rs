//! The layout of a data directory (docs/operating/install.md).

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use disk::{Fs, OpenOptions};
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

use crate::Error;
use crate::paths::{follow_links, normalize, resolve, spell_below};

/// The directory that `mkfs` creates at the root of a volume.
pub(crate) const LOST_AND_FOUND: &str = "lost+found";

/// The paths of a member's files.
#[derive(Clone, Debug)]
pub struct DataDir {
    /// `--data-dir`.
    pub root: PathBuf,
    /// `<data-dir>/member`.
    pub member: PathBuf,
    /// `<data-dir>/member/snap`: the database and snapshot files.
    pub snap: PathBuf,
    /// The WAL directory: `--wal-dir` or `<data-dir>/member/wal`. If it lies in the data
    /// directory, it starts with `root`, however the flags spell the two.
    pub wal: PathBuf,
}

impl DataDir {
    /// Returns the layout below `root`.
    pub fn new(root: &Path, wal_dir: Option<&Path>) -> Self {
        let root = normalize(root);
        let member = root.join("member");
        let wal = match wal_dir.map(normalize) {
            Some(dir) => spell_below(&root, &dir).unwrap_or(dir),
            None => member.join("wal"),
        };
        Self {
            snap: member.join("snap"),
            root,
            member,
            wal,
        }
    }

    /// Like [`Self::new`], for a tool that replaces the files. If `member/wal` is a link to `wal_dir`,
    /// the tool must keep that link, because the member may start without the flag.
    pub fn for_replacement(root: &Path, wal_dir: Option<&Path>) -> Self {
        let named = Self::new(root, wal_dir);
        let usual = Self::new(root, None);
        let is_link_target = usual.wal.is_symlink() && resolve(&usual.wal) == resolve(&named.wal);
        if is_link_target { usual } else { named }
    }

    /// Returns the path of the database file.
    pub fn db(&self) -> PathBuf {
        self.snap.join("db")
    }

    /// Returns the path of the database that a leader has sent with its snapshot at `index`.
    pub fn received_db(&self, index: u64) -> PathBuf {
        self.snap.join(format!("{index:016x}.snap.db"))
    }

    /// Returns the path of the `.snap` file of a snapshot that the WAL records.
    pub fn snap_file(&self, at: &wal::WalSnapshot) -> PathBuf {
        self.snap.join(wal::snap::file_name(at.term, at.index))
    }

    /// Returns the directory of the certificates that `--auto-tls` and `--peer-auto-tls` generate.
    pub fn fixtures(&self) -> PathBuf {
        self.root.join("fixtures")
    }

    /// Returns whether the WAL stays where it is when `member` is moved.
    pub fn has_separate_wal(&self) -> bool {
        !self.wal.starts_with(&self.member)
    }

    /// Returns those of `member` and the directories in it that are links or mount points. A tool
    /// that replaced `member` as a whole would take their data off its volume.
    pub fn attached_dirs(&self) -> Vec<&Path> {
        let mut dirs = vec![self.member.as_path(), &self.snap, &self.wal];
        dirs.retain(|dir| dir.starts_with(&self.member) && is_attached(dir));
        dirs
    }

    /// Returns the absolute path of the database if `db` is a link into an existing directory.
    pub fn linked_db(&self) -> Option<PathBuf> {
        let target = self.db().is_symlink().then(|| follow_links(&self.db()))?;
        disk::parent(&target).is_dir().then(|| resolve(&target))
    }

    /// Returns whether a directory next to the root would have the root's owner and volume. That
    /// holds too if the root does not exist yet.
    pub fn is_like_its_parent(&self) -> bool {
        let owner = |dir: &Path| dir.metadata().ok().map(|found| found.uid());
        let is_like =
            || owner(&self.root) == owner(&self.root.join("..")) && !is_attached(&self.root);
        !self.root.exists() || is_like()
    }

    /// Returns the same layout below another root. A separate WAL keeps its place.
    #[must_use]
    pub fn moved_to(&self, root: &Path) -> Self {
        let mut moved = Self::new(root, None);
        moved.wal = match self.wal.strip_prefix(&self.member) {
            Ok(rest) => moved.member.join(rest),
            Err(_) => self.wal.clone(),
        };
        moved
    }

    /// Returns whether a database exists. An empty file does not count; etcd 2.x and read-only
    /// tools can leave one.
    pub fn has_database(&self, fs: &dyn Fs) -> bool {
        match fs.open(&self.db(), OpenOptions::read()) {
            Ok(file) => file.len().is_ok_and(|length| length > 0),
            // Other errors are reported when the database is opened.
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        }
    }

    /// Returns whether there is a WAL.
    pub fn has_log(&self, fs: &dyn Fs) -> bool {
        wal::exists(fs, &self.wal)
    }

    /// Returns whether the root is itself a `member` directory, which the user gave by mistake.
    pub fn is_member_dir(&self) -> bool {
        let parts = ["snap", "wal"].map(|name| self.root.join(name));
        !self.member.exists() && parts.iter().any(|dir| dir.is_dir() && *dir != self.wal)
    }

    /// Returns the data directories directly below the root, one of which the user may have meant.
    pub fn nested_data_dirs(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(&self.root).into_iter().flatten();
        let mut dirs: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
        dirs.retain(|dir| Self::new(dir, None).snap.is_dir() && *dir != self.replacement_dir());
        dirs.sort_unstable();
        dirs
    }

    /// Returns the data directory in which a replacement for `member` is built.
    pub(crate) fn replacement_dir(&self) -> PathBuf {
        self.root.join("member.staging")
    }

    /// Returns the file that exists while a replacement moves files one by one.
    pub(crate) fn replacement_journal(&self) -> PathBuf {
        self.wal.join("unfinished-replacement.wal")
    }

    /// Fails if a tool has replaced only some of the files.
    pub fn require_settled(&self, fs: &dyn Fs) -> Result<(), Error> {
        if fs.exists(&self.replacement_journal()) {
            return Err(Error::HalfReplaced(self.root.clone()));
        }
        Ok(())
    }
}

/// Returns whether a directory is a link or a mount point.
fn is_attached(dir: &Path) -> bool {
    let device = |dir: &Path| dir.metadata().ok().map(|found| found.dev());
    // A bind mount can have its parent's device. Linux reports it from 5.8 on.
    let is_mount_root = statx(CWD, dir, AtFlags::empty(), StatxFlags::empty())
        .is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT));
    dir.is_dir() && (dir.is_symlink() || is_mount_root || device(dir) != device(&dir.join("..")))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn every_spelling_gives_the_same_paths() {
        for text in [
            "/no/x",
            "/no/x/",
            "/no//x//",
            "/no/x/.",
            "/no/y/../x",
            "/no/x/y/..",
        ] {
            let path = Path::new(text);
            assert_eq!(DataDir::new(path, None).root.as_os_str(), "/no/x");
            let dirs = DataDir::new(Path::new("data"), Some(path));
            assert_eq!(dirs.wal.as_os_str(), "/no/x");
        }
        let beside = DataDir::new(Path::new("."), Some(Path::new("../log")));
        assert!(!beside.wal.starts_with(&beside.root));
    }

    #[test]
    fn a_wal_inside_the_member_directory_is_recognized_through_links() {
        let home = tempfile::tempdir().unwrap();
        let [data, link, disk] = ["data", "link", "disk"].map(|name| home.path().join(name));
        std::fs::create_dir(&data).unwrap();
        std::fs::create_dir(&disk).unwrap();
        symlink(&data, &link).unwrap();
        symlink(&disk, data.join("member")).unwrap();
        let dirs = DataDir::new(&link, Some(&data.join("member/wal/")));
        assert_eq!(dirs.wal, link.join("member/wal"));
        let through_link = data.join("member/../log");
        assert_eq!(DataDir::new(&through_link, None).root, through_link);
    }
}
