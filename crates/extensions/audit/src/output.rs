//! The output of the audit log: a rotated file, or a stream.

use std::fs::{File, Metadata};
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::AuditConfig;
use disk::Fs;
use logging::RotatingFile;

use crate::reserve;

/// Size up to which a write to a pipe does not interleave with others, such as the server's log.
const ATOMIC_PIPE_BYTES: usize = 4096;
/// Size from which a write to a file ends with its line. A whole batch may never fit on a small volume.
const FILE_WRITE_BYTES: usize = 64 << 10;
const STDOUT_NAMES: [&str; 3] = ["-", "stdout", "/dev/stdout"];
const STDERR_NAMES: [&str; 2] = ["stderr", "/dev/stderr"];

/// An open audit log.
#[derive(Debug)]
pub struct Output {
    target: Target,
    config: AuditConfig,
    fs: Arc<dyn Fs>,
    /// The directories of the member's data and WAL.
    data_dirs: Vec<PathBuf>,
}

#[derive(Debug)]
enum Target {
    /// A regular file.
    File(RotatingFile),
    /// A regular file behind a symbolic link, which another program may rotate.
    Linked(File),
    /// A standard stream, a pipe or a device.
    Stream(File),
}

impl Target {
    /// Opens the output, and creates a missing file and its directory.
    fn open(config: &AuditConfig, fs: &dyn Fs) -> io::Result<Self> {
        let path = Path::new(&config.output);
        Ok(match config.output.as_str() {
            name if STDOUT_NAMES.contains(&name) => {
                Self::Stream(io::stdout().as_fd().try_clone_to_owned()?.into())
            }
            name if STDERR_NAMES.contains(&name) => {
                Self::Stream(io::stderr().as_fd().try_clone_to_owned()?.into())
            }
            _ if path.metadata().is_ok_and(|found| !found.is_file()) => {
                // Opening a named pipe only for writing would wait for a reader.
                let is_pipe = path.metadata()?.file_type().is_fifo();
                Self::Stream(File::options().append(true).read(is_pipe).open(path)?)
            }
            // The link may lead anywhere, so root does not give its target to the member's user.
            _ if path.is_symlink() => Self::Linked(
                File::options()
                    .append(true)
                    .create(true)
                    .mode(0o600)
                    .open(path)?,
            ),
            _ => {
                // It may be the data directory, which must be private.
                fs.create_dir_all(&disk::parent(path), 0o700)?;
                // This sets the owner of a new file. It fails on an append-only one, which is usable.
                let _ = fs.open(path, disk::OpenOptions::create());
                Self::File(RotatingFile::open(path.into(), config.rotation)?)
            }
        })
    }
}

impl Output {
    /// Fails if [`Self::prepare`] lacks the permissions that it needs. Opens and creates nothing.
    pub fn check(config: &AuditConfig) -> io::Result<()> {
        let name = config.output.as_str();
        if STDOUT_NAMES.contains(&name) || STDERR_NAMES.contains(&name) {
            return Ok(());
        }
        disk::check_writable_file(Path::new(name), disk::check_creatable_dir)
    }

    /// Opens the output, but leaves a new file to the [`Writer`](crate::Writer). A member that waits for
    /// a restore must keep its data directory empty. `fs` determines the owner of new files.
    pub fn prepare(
        config: &AuditConfig,
        fs: Arc<dyn Fs>,
        data_dirs: Vec<PathBuf>,
    ) -> io::Result<Self> {
        let is_new = !Path::new(&config.output).exists();
        let target = Target::open(config, fs.as_ref())?;
        if is_new && matches!(target, Target::File(_)) {
            // An append-only directory keeps the file.
            let _ = std::fs::remove_file(&config.output);
        }
        let config = config.clone();
        Ok(Self {
            target,
            config,
            fs,
            data_dirs,
        })
    }

    /// Opens the path again if the file was deleted or moved, and returns whether it was.
    pub(crate) fn recreate_if_missing(&mut self) -> io::Result<bool> {
        let id = |found: io::Result<Metadata>| found.ok().map(|it| (it.dev(), it.ino()));
        let is_missing = match &self.target {
            Target::File(file) => !file.is_at_its_path(),
            Target::Linked(file) => {
                id(std::fs::metadata(&self.config.output)) != id(file.metadata())
            }
            Target::Stream(_) => false,
        };
        if is_missing {
            self.target = Target::open(&self.config, self.fs.as_ref())?;
        }
        Ok(is_missing)
    }

    /// Returns whether the file ends within a line, as it may after a crash.
    pub(crate) fn has_partial_line(&self) -> bool {
        matches!(&self.target, Target::File(file) if file.has_partial_line())
    }

    /// Fails if `bytes` more would take the last space of a data volume. A full disk stops the
    /// member, and on XFS prevents its next start.
    fn check_space(&self, bytes: u64) -> io::Result<()> {
        if matches!(self.target, Target::Stream(_)) {
            return Ok(());
        }
        let path = Path::new(&self.config.output);
        let device = |path: &Path| self.fs.id(path).ok().map(|id| id.device);
        let free = match self.fs.free_space(path) {
            // The file has just been deleted, and the retry creates it again.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(error),
            free => free.unwrap_or(u64::MAX),
        };
        let left = free.saturating_sub(bytes);
        let is_shared = || self.data_dirs.iter().any(|dir| device(dir) == device(path));
        if left >= reserve::MAX_BYTES || !is_shared() {
            return Ok(());
        }
        let volume_bytes = disk::volume_bytes(path).unwrap_or(u64::MAX);
        let log_bytes = reserve::log_bytes(path).unwrap_or(u64::MAX);
        if left < reserve::bytes(volume_bytes, log_bytes.saturating_add(bytes)) {
            let text = "the remaining space of the volume is reserved for the member's data";
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        Ok(())
    }

    /// Writes a prefix of `lines`, and returns its length.
    pub(crate) fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        let line_end = (FILE_WRITE_BYTES..lines.len()).find(|at| lines[*at] == b'\n');
        let lines = line_end.map_or(lines, |end| &lines[..=end]);
        self.check_space(lines.len() as u64)?;
        match &mut self.target {
            Target::File(file) => file.write(lines),
            Target::Linked(file) => file.write(lines),
            Target::Stream(stream) => {
                let chunk = &lines[..lines.len().min(ATOMIC_PIPE_BYTES)];
                let end = chunk.iter().rposition(|&byte| byte == b'\n');
                stream.write(end.map_or(chunk, |end| &chunk[..=end]))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use disk::testing::RecordingFs;

    use super::*;

    #[test]
    fn the_log_leaves_the_last_space_only_of_a_data_volume() {
        let dir = tempfile::tempdir().unwrap();
        let config = AuditConfig {
            output: dir.path().join("audit.log").display().to_string(),
            records_reads: false,
            excluded_users: Vec::new(),
            rotation: logging::Rotation {
                max_size: 1 << 20,
                max_age_days: 0,
                max_backups: 1,
                local_time: false,
                compress: false,
            },
        };
        let fs = Arc::new(RecordingFs::new(dir.path()).unwrap());
        let mut output = Output {
            target: Target::open(&config, &disk::RealFs).unwrap(),
            config,
            fs: Arc::<RecordingFs>::clone(&fs),
            data_dirs: vec![dir.path().to_owned()],
        };
        fs.set_free_space(reserve::MAX_BYTES + 2);
        assert_eq!(output.write(b"a\n").unwrap(), 2);
        fs.set_free_space(30);
        let error = output.write(b"ab\n").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        output.data_dirs = vec![dir.path().join("not mounted")];
        assert_eq!(output.write(b"ab\n").unwrap(), 3);
    }
}
