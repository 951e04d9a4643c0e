//! The data directory: what must be there before anything is opened (docs/operating/install.md).

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use disk::{Fs, OpenOptions};
use gotext::os_error;
use process::StartError;

/// Where a member's files are.
#[derive(Clone, Debug)]
pub struct DataDir {
    /// `--data-dir`.
    pub root: PathBuf,
    /// `<data-dir>/member`.
    pub member: PathBuf,
    /// `<data-dir>/member/snap`: the database and snapshot files.
    pub snap: PathBuf,
    /// The WAL's own directory: `--wal-dir` or `<data-dir>/member/wal`.
    pub wal: PathBuf,
}

const DIR_MODE: u32 = 0o700;

/// How a member's last line begins when its data cannot be trusted, and that of each later try to start with them.
pub const CONDEMNED: &str = "the data of this member are not those of its cluster";

impl DataDir {
    /// The layout below `root`.
    pub fn new(root: &Path, wal_dir: Option<&Path>) -> Self {
        let member = root.join("member");
        Self {
            root: root.to_path_buf(),
            snap: member.join("snap"),
            wal: wal_dir.map_or_else(|| member.join("wal"), Path::to_path_buf),
            member,
        }
    }

    /// The database file.
    pub fn db(&self) -> PathBuf {
        self.snap.join("db")
    }

    /// Whether there is a database. An empty file is none; etcd 2.x and tools that only read can leave one.
    pub fn has_database(&self, fs: &dyn Fs) -> bool {
        match fs.open(&self.db(), OpenOptions::read()) {
            Ok(file) => file.len().is_ok_and(|length| length > 0),
            // Why it cannot be used is told when that is tried.
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        }
    }

    /// What the directory holds already: `member` or `empty`, the words of etcd's log line.
    pub fn kind(&self, fs: &dyn Fs) -> Result<&'static str, StartError> {
        if !fs.exists(&self.root) {
            return Ok("empty");
        }
        let entries = fs.read_dir(&self.root).map_err(|error| StartError::Fatal {
            message: "failed to list data directory",
            error: path_error("open", &self.root, &error),
        })?;
        let (mut member, mut proxy) = (false, false);
        for entry in entries {
            match entry.name.as_str() {
                // Also a link to a directory on another disk.
                "member" => member = true,
                "proxy" => proxy = true,
                name => tracing::warn!(
                    filename = name,
                    "data-dir" = %self.root.display(),
                    "found invalid file under data directory"
                ),
            }
        }
        match (member, proxy) {
            (true, true) => Err(StartError::Fatal {
                message: "invalid datadir; both member and proxy directories exist",
                error: String::new(),
            }),
            (false, true) => Err(StartError::Panic {
                message: "v2 http proxy has already been deprecated in 3.6".into(),
                error: String::new(),
            }),
            (true, false) => Ok("member"),
            (false, false) => Ok("empty"),
        }
    }

    /// Creates what is missing and proves that the directories can be written.
    pub fn prepare(&self, fs: &dyn Fs) -> Result<(), StartError> {
        touch_dir(fs, &self.root)
            .map_err(|e| StartError::Failed(format!("cannot access data directory: {e}")))?;
        touch_dir(fs, &self.member)
            .map_err(|e| StartError::Failed(format!("cannot access member directory: {e}")))?;
        touch_dir(fs, &self.snap).map_err(|e| StartError::Fatal {
            message: "failed to create snapshot directory",
            error: e,
        })?;
        self.remove_partial_snapshots(fs);
        // A process that was killed may have made or renamed something in them a moment before.
        for dir in [
            &self.snap,
            &self.member,
            &self.root,
            &disk::parent(&self.root),
        ] {
            disk::settle_dir(fs, dir).map_err(|e| {
                StartError::Failed(format!(
                    "cannot sync directory: {}",
                    path_error("fsync", dir, &e)
                ))
            })?;
        }
        Ok(())
    }

    fn verdict(&self) -> PathBuf {
        self.member.join("differs")
    }

    /// Lets no member start from here any more; `reason` is a sentence for whoever tries.
    pub fn condemn(&self, fs: &dyn Fs, reason: &str) -> io::Result<()> {
        let file = fs.open(&self.verdict(), OpenOptions::create())?;
        file.write_all_at(reason.as_bytes(), 0)?;
        file.sync_all()?;
        fs.sync_dir(&self.member)
    }

    /// Refuses a directory whose member shut down because its data is corrupt; with `report_only`, logs a warning.
    pub(crate) fn check_verdict(&self, fs: &dyn Fs, report_only: bool) -> Result<(), StartError> {
        let path = self.verdict();
        if !fs.exists(&path) {
            return Ok(());
        }
        let mut reason = [0; 1024];
        let read = fs
            .open(&path, OpenOptions::read())
            .and_then(|file| file.read_at(&mut reason, 0))
            .unwrap_or_default();
        let reason = String::from_utf8_lossy(&reason[..read]);
        let reason = reason.trim_end();
        if report_only {
            tracing::warn!(reason, "starting on data that was found corrupt");
            return Ok(());
        }
        Err(StartError::Fatal {
            message: CONDEMNED,
            error: format!(
                "{reason}; remove the member and add it again with an empty directory. To start it all the same, remove {}",
                path.display()
            ),
        })
    }

    /// Removes snapshots whose transfer was cut off.
    fn remove_partial_snapshots(&self, fs: &dyn Fs) {
        let Ok(entries) = fs.read_dir(&self.snap) else {
            return;
        };
        for entry in entries.iter().filter(|e| e.name.starts_with("tmp")) {
            if let Err(error) = fs.remove_file(&self.snap.join(&entry.name)) {
                tracing::error!(
                    path = entry.name,
                    %error,
                    "failed to remove temporary file in snapshot directory"
                );
            }
        }
    }
}

/// Makes sure a directory is there and can be written, as etcd does: by writing a file into it.
fn touch_dir(fs: &dyn Fs, dir: &Path) -> Result<(), String> {
    match std::fs::metadata(dir) {
        Ok(metadata) => {
            let mode = metadata.permissions().mode() & 0o777;
            if mode != DIR_MODE {
                let error = format!(
                    "directory {:?} exist, but the permission is \"{}\". The recommended permission \
                     is \"-rwx------\" to prevent possible unprivileged access to the data",
                    dir.display().to_string(),
                    mode_text(mode)
                );
                tracing::warn!(%error, "check file permission");
            }
        }
        Err(_) => {
            disk::create_dir_durably(fs, dir, DIR_MODE)
                .map_err(|e| path_error("mkdir", dir, &e))?;
        }
    }
    let probe = dir.join(".touch");
    fs.open(
        &probe,
        OpenOptions {
            truncate: true,
            ..OpenOptions::create()
        },
    )
    .map_err(|e| path_error("open", &probe, &e))?;
    fs.remove_file(&probe)
        .map_err(|e| path_error("remove", &probe, &e))
}

/// `drwxr-xr-x`, as `ls` and Go print a directory's mode.
fn mode_text(mode: u32) -> String {
    let mut text = String::from("d");
    for shift in [6, 3, 0] {
        for (bit, letter) in [(4, 'r'), (2, 'w'), (1, 'x')] {
            text.push(if mode >> shift & bit != 0 {
                letter
            } else {
                '-'
            });
        }
    }
    text
}

/// An I/O error in the words etcd's logs have for it: operation, path, cause.
fn path_error(operation: &str, path: &Path, error: &io::Error) -> String {
    format!("{operation} {}: {}", path.display(), os_error(error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use disk::RealFs;

    #[test]
    fn a_condemned_directory_is_refused_with_the_reason_and_a_way_out() {
        let home = tempfile::tempdir().unwrap();
        let dir = DataDir::new(&home.path().join("data"), None);
        dir.prepare(&RealFs).unwrap();
        dir.check_verdict(&RealFs, false).unwrap();
        dir.condemn(&RealFs, "it is wrong").unwrap();
        let refusal = dir.check_verdict(&RealFs, false).unwrap_err().to_string();
        assert!(
            refusal.contains("cluster: it is wrong; remove"),
            "{refusal}"
        );
        dir.check_verdict(&RealFs, true).unwrap();
        std::fs::remove_file(dir.member.join("differs")).unwrap();
        dir.check_verdict(&RealFs, false).unwrap();
    }

    #[test]
    fn a_new_directory_is_made_for_the_owner_alone() {
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::new(&temp.path().join("m1.etcd"), None);
        assert_eq!(dir.kind(&RealFs).unwrap(), "empty");
        dir.prepare(&RealFs).unwrap();
        assert_eq!(dir.kind(&RealFs).unwrap(), "member");
        let mode = std::fs::metadata(&dir.snap).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
        assert!(!dir.root.join(".touch").exists());
    }

    #[test]
    fn a_member_on_another_disk_may_be_linked_to() {
        let temp = tempfile::tempdir().unwrap();
        let (root, disk) = (temp.path().join("m1.etcd"), temp.path().join("disk"));
        std::fs::create_dir_all(&disk).unwrap();
        std::fs::create_dir_all(&root).unwrap();
        std::os::unix::fs::symlink(&disk, root.join("member")).unwrap();
        let dir = DataDir::new(&root, None);
        assert_eq!(dir.kind(&RealFs).unwrap(), "member");
        dir.prepare(&RealFs).unwrap();
        assert!(disk.join("snap").is_dir());
    }

    #[test]
    fn leftovers_of_a_cut_off_transfer_go_and_other_files_stay() {
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::new(temp.path(), None);
        dir.prepare(&RealFs).unwrap();
        std::fs::create_dir_all(dir.snap.join("keep")).unwrap();
        RealFs
            .open(&dir.snap.join("tmp123"), OpenOptions::create())
            .unwrap();
        dir.prepare(&RealFs).unwrap();
        assert!(!dir.snap.join("tmp123").exists() && dir.snap.join("keep").exists());
    }

    #[test]
    fn errors_read_as_the_operating_system_puts_them() {
        let error = io::Error::from_raw_os_error(libc::EACCES);
        assert_eq!(
            path_error("open", Path::new("/x/.touch"), &error),
            "open /x/.touch: permission denied"
        );
        assert_eq!(mode_text(0o755), "drwxr-xr-x");
    }
}
