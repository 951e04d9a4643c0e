//! Log file rotation.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

use crate::{Rotation, timestamp};

/// A log file that is renamed to `<name>-<time><extension>` before it would exceed its size limit.
#[derive(Debug)]
pub struct RotatingFile {
    path: PathBuf,
    rotation: Rotation,
    file: File,
    /// An upper bound of the file's size, which saves a system call for each write.
    size: u64,
    has_partial_line: bool,
    cleaning: Arc<AtomicBool>,
}

impl RotatingFile {
    /// Opens the file for appending, and creates it and its directory if necessary.
    pub fn open(path: PathBuf, rotation: Rotation) -> io::Result<Self> {
        if let Some(dir) = path.parent() {
            fs::create_dir_all(dir)?;
        }
        let file = open_append(&path)?;
        let size = file.metadata()?.len();
        let mut last = *b"\n";
        if size > 0 {
            // A log need not be readable.
            let _ = File::open(&path).and_then(|file| file.read_at(&mut last, size - 1));
        }
        Ok(Self {
            path,
            rotation,
            file,
            size,
            has_partial_line: last[0] != b'\n',
            cleaning: Arc::default(),
        })
    }

    /// Returns whether the file ended within a line when it was opened, or after the last
    /// [`Self::write`].
    pub fn has_partial_line(&self) -> bool {
        self.has_partial_line
    }

    /// Returns whether the path still leads to the open file.
    pub fn is_at_its_path(&self) -> bool {
        let id = |found: io::Result<fs::Metadata>| found.ok().map(|it| (it.dev(), it.ino()));
        id(self.path.metadata()).is_some_and(|at| Some(at) == id(self.file.metadata()))
    }

    /// Writes a prefix of `lines`, and returns its length. The file is rotated only between lines.
    pub fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        if !self.has_partial_line {
            self.make_room(lines.len());
        }
        let length = self.file.write(lines)?;
        self.size += length as u64;
        if let Some(&last) = lines[..length].last() {
            self.has_partial_line = last != b'\n';
        }
        Ok(length)
    }

    fn make_room(&mut self, length: usize) {
        let max_size = self.rotation.max_size;
        let is_full = |size: u64| size > 0 && size + length as u64 > max_size;
        if !is_full(self.size) {
            return;
        }
        // Another program may have truncated the file, as logrotate's `copytruncate` does. Rotating
        // it early would delete the oldest file while the others hold less than they should.
        self.size = self.file.metadata().map_or(self.size, |found| found.len());
        if is_full(self.size) {
            // If rotation fails, keep writing to the current file: an oversized log is better than
            // none.
            let _ = self.rotate(Timestamp::now());
        }
    }

    pub(crate) fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        self.make_room(line.len());
        self.file.write_all(line)?;
        self.size += line.len() as u64;
        Ok(())
    }

    fn rotate(&mut self, now: Timestamp) -> io::Result<()> {
        let backups = Backups::of(&self.path, self.rotation);
        // Two rotations within a millisecond must not get the same name.
        let mut at = now;
        while backups.name(at).exists() {
            at += SignedDuration::from_millis(1);
        }
        // If another program has deleted or moved the file, the path leads to nothing or to its
        // empty replacement, which must not take the place of a rotated file.
        if self.is_at_its_path() {
            fs::rename(&self.path, backups.name(at))?;
        }
        if disk::may_change_owners() {
            // Otherwise a member that ran as root for a while could not start as its own user.
            let _ = create_like(&self.path, &self.file);
        }
        self.file = open_append(&self.path)?;
        self.size = self.file.metadata().map_or(0, |found| found.len());
        if self.cleaning.swap(true, Ordering::AcqRel) {
            return Ok(());
        }
        // Compression takes seconds, so it must not run on the writer thread.
        let cleaning = self.cleaning.clone();
        let clean = move || {
            backups.clean(Timestamp::now());
            cleaning.store(false, Ordering::Release);
        };
        thread::Builder::new()
            .name("log-rotate".to_owned())
            .spawn(clean)
            .map(drop)
            .inspect_err(|_| self.cleaning.store(false, Ordering::Release))
    }
}

/// Creates a file with the owner of `previous`. Exclusive creation follows no symbolic link.
fn create_like(path: &Path, previous: &File) -> io::Result<()> {
    let owner = previous.metadata()?;
    let file = OpenOptions::new()
        .append(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    fchown(file, Some(owner.uid()), Some(owner.gid()))
}

fn open_append(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)
}

/// The rotated files of one log.
#[derive(Clone, Debug)]
struct Backups {
    dir: PathBuf,
    /// File name up to and including the dash before the time.
    prefix: String,
    /// Extension with its dot.
    suffix: String,
    rotation: Rotation,
    zone: TimeZone,
}

impl Backups {
    fn of(path: &Path, rotation: Rotation) -> Self {
        let text = |part: Option<&std::ffi::OsStr>| {
            part.unwrap_or_default().to_string_lossy().into_owned()
        };
        Self {
            dir: path.parent().map_or_default(Path::to_path_buf),
            prefix: format!("{}-", text(path.file_stem())),
            suffix: path
                .extension()
                .map_or_default(|e| format!(".{}", text(Some(e)))),
            rotation,
            zone: if rotation.local_time {
                TimeZone::system()
            } else {
                TimeZone::UTC
            },
        }
    }

    fn name(&self, now: Timestamp) -> PathBuf {
        let stamp = timestamp::file_stamp(now, &self.zone);
        self.dir
            .join(format!("{}{stamp}{}", self.prefix, self.suffix))
    }

    /// Returns the timestamps and paths of the rotated files, newest first.
    fn list(&self) -> Vec<(String, PathBuf)> {
        const STAMP_LEN: usize = "2006-01-02T15-04-05.000".len();
        let stamp = |path: &Path| {
            let name = path.file_name()?.to_str()?;
            let rest = name.strip_prefix(&self.prefix)?;
            let rest = rest.strip_suffix(".gz").unwrap_or(rest);
            let stamp = rest.strip_suffix(&self.suffix)?;
            (stamp.len() == STAMP_LEN && stamp.as_bytes()[10] == b'T').then(|| stamp.to_owned())
        };
        let dir = if self.dir.as_os_str().is_empty() {
            Path::new(".")
        } else {
            &self.dir
        };
        let paths = fs::read_dir(dir)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path());
        let mut found: Vec<_> = paths
            .filter_map(|path| Some((stamp(&path)?, path)))
            .collect();
        found.sort_unstable_by(|a, b| b.cmp(a));
        found
    }

    /// Deletes files beyond the age and count limits and compresses the rest. Failures are retried
    /// at the next rotation.
    fn clean(&self, now: Timestamp) {
        let Rotation {
            max_age_days,
            max_backups,
            compress,
            ..
        } = self.rotation;
        let age = SignedDuration::from_hours(24 * max_age_days.min(100_000) as i64);
        // Timestamps in this format sort chronologically.
        let oldest = now
            .checked_sub(age)
            .map(|t| timestamp::file_stamp(t, &self.zone));
        for (at, (stamp, path)) in self.list().into_iter().enumerate() {
            let too_many = max_backups > 0 && at >= max_backups;
            let too_old = max_age_days > 0 && oldest.as_ref().is_ok_and(|oldest| stamp < *oldest);
            let _ = if too_many || too_old {
                remove(&path)
            } else if compress && path.extension().is_none_or(|e| e != "gz") {
                compress_file(&path)
            } else {
                Ok(())
            };
        }
    }
}

/// Deletes a file, freeing its space gradually. Old logs can be large and may share a disk with the
/// data.
fn remove(path: &Path) -> io::Result<()> {
    disk::Fs::remove_file(&disk::RealFs, path)
}

fn compress_file(path: &Path) -> io::Result<()> {
    let name = |extra: &str| {
        let mut name = path.as_os_str().to_owned();
        name.push(extra);
        PathBuf::from(name)
    };
    let partial = name(".gz.tmp");
    let target = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&partial)?;
    let mut encoder = GzEncoder::new(target, Compression::default());
    let done = io::copy(&mut File::open(path)?, &mut encoder).and_then(|_| encoder.finish());
    match done {
        Ok(_) => {
            fs::rename(&partial, name(".gz"))?;
            fs::remove_file(path)
        }
        Err(error) => {
            let _ = fs::remove_file(&partial);
            Err(error)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::time::Duration;

    use super::*;

    const PLAIN: Rotation = Rotation {
        max_size: 100,
        max_age_days: 0,
        max_backups: 0,
        local_time: false,
        compress: false,
    };

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<String> = fs::read_dir(dir)
            .unwrap()
            .map(|e| e.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    #[test]
    fn full_file_is_rotated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("etcd.log");
        let mut log = RotatingFile::open(path.clone(), PLAIN).unwrap();
        log.write_line(&[b'a'; 60]).unwrap();
        log.write_line(&[b'b'; 60]).unwrap();
        log.write_line(&[b'c'; 40]).unwrap();
        let names = names(dir.path());
        assert_eq!(names.len(), 2, "{names:?}");
        assert!(
            names[0].starts_with("etcd-2") && names[0].contains(".log"),
            "{names:?}"
        );
        assert_eq!(fs::read(dir.path().join(&names[0])).unwrap(), [b'a'; 60]);
        assert_eq!(fs::read(&path).unwrap().len(), 100);
        // A reopened file accounts for its existing size.
        drop(log);
        let mut log = RotatingFile::open(path.clone(), PLAIN).unwrap();
        log.write_line(b"d").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"d");
    }

    #[test]
    fn truncated_file_is_rotated_by_its_real_size() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("etcd.log");
        let mut log = RotatingFile::open(path.clone(), PLAIN).unwrap();
        log.write_line(&[b'a'; 90]).unwrap();
        File::create(&path).unwrap();
        log.write_line(&[b'b'; 5]).unwrap();
        log.write_line(&[b'c'; 90]).unwrap();
        assert_eq!(names(dir.path()), ["etcd.log"]);
        log.write_line(&[b'd'; 10]).unwrap();
        assert_eq!(names(dir.path()).len(), 2);
        assert_eq!(fs::read(&path).unwrap(), [b'd'; 10]);
    }

    #[test]
    fn replacement_of_a_moved_file_is_used_and_not_rotated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("etcd.log");
        let mut log = RotatingFile::open(path.clone(), PLAIN).unwrap();
        log.write_line(&[b'a'; 90]).unwrap();
        fs::rename(&path, dir.path().join("etcd.log.1")).unwrap();
        File::create(&path).unwrap();
        log.write_line(&[b'b'; 20]).unwrap();
        assert_eq!(names(dir.path()), ["etcd.log", "etcd.log.1"]);
        assert_eq!(fs::read(&path).unwrap(), [b'b'; 20]);
    }

    #[test]
    fn old_files_are_deleted_and_the_rest_compressed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("etcd.log");
        let now: Timestamp = "2026-11-20T12:00:00Z".parse().unwrap();
        let rotation = Rotation {
            max_age_days: 3,
            max_backups: 2,
            compress: true,
            ..PLAIN
        };
        let backups = Backups::of(&path, rotation);
        for hours in [1, 2, 30, 100] {
            let at = now - Duration::from_secs(hours * 3600);
            fs::write(backups.name(at), vec![b'x'; 1000]).unwrap();
        }
        fs::write(dir.path().join("etcd-other.log"), "kept").unwrap();
        fs::write(&path, "current").unwrap();
        backups.clean(now);
        assert_eq!(
            names(dir.path()),
            [
                "etcd-2026-11-20T10-00-00.000.log.gz",
                "etcd-2026-11-20T11-00-00.000.log.gz",
                "etcd-other.log",
                "etcd.log"
            ]
        );
        let file = File::open(dir.path().join("etcd-2026-11-20T10-00-00.000.log.gz")).unwrap();
        let mut text = Vec::new();
        flate2::read::GzDecoder::new(file)
            .read_to_end(&mut text)
            .unwrap();
        assert_eq!(text, vec![b'x'; 1000]);
        backups.clean(now + Duration::from_hours(96));
        assert_eq!(names(dir.path()), ["etcd-other.log", "etcd.log"]);
    }
}
