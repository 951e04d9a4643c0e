//! The output of the audit log: a rotated file, or a stream.

use std::fs::{DirBuilder, File};
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{DirBuilderExt as _, FileTypeExt as _};
use std::path::Path;

use config::AuditConfig;
use logging::RotatingFile;

/// Size up to which a write to a pipe does not interleave with others, such as the server's log.
const ATOMIC_PIPE_BYTES: usize = 4096;

/// An open audit log.
#[derive(Debug)]
pub enum Output {
    /// A regular file.
    File(RotatingFile, AuditConfig),
    /// A standard stream, a pipe, a device or a symbolic link, none of which may be renamed.
    Stream(File),
}

impl Output {
    /// Opens the output, but leaves a new file to the [`Writer`](crate::Writer). A member that waits for
    /// a restore must keep its data directory empty.
    pub fn prepare(config: &AuditConfig) -> io::Result<Self> {
        let is_new = !Path::new(&config.output).exists();
        let output = Self::open(config)?;
        if is_new && matches!(output, Self::File(..)) {
            // An append-only directory keeps the file.
            let _ = std::fs::remove_file(&config.output);
        }
        Ok(output)
    }

    /// Creates the file again if it was deleted or moved, and returns whether it was.
    pub(crate) fn recreate_if_missing(&mut self) -> io::Result<bool> {
        match self {
            Self::File(file, config) if !file.is_at_its_path() => *self = Self::open(config)?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Opens the output, and creates a missing file and its directory.
    fn open(config: &AuditConfig) -> io::Result<Self> {
        let path = Path::new(&config.output);
        Ok(Self::Stream(match config.output.as_str() {
            "-" | "stdout" | "/dev/stdout" => io::stdout().as_fd().try_clone_to_owned()?.into(),
            "stderr" | "/dev/stderr" => io::stderr().as_fd().try_clone_to_owned()?.into(),
            _ if path.symlink_metadata().is_ok_and(|found| !found.is_file()) => {
                // Opening a named pipe only for writing would wait for a reader.
                let is_pipe = path.metadata()?.file_type().is_fifo();
                File::options().append(true).read(is_pipe).open(path)?
            }
            _ => {
                if let Some(directory) = path.parent() {
                    // It may be the data directory, which must be private.
                    DirBuilder::new()
                        .recursive(true)
                        .mode(0o700)
                        .create(directory)?;
                }
                let file = RotatingFile::open(path.into(), config.rotation)?;
                return Ok(Self::File(file, config.clone()));
            }
        }))
    }

    /// Returns whether the file ends within a line, as it may after a crash.
    pub(crate) fn has_partial_line(&self) -> bool {
        matches!(self, Self::File(file, _) if file.has_partial_line())
    }

    /// Writes a prefix of `lines`, and returns its length.
    pub(crate) fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        match self {
            Self::File(file, _) => file.write(lines),
            Self::Stream(stream) => {
                let chunk = &lines[..lines.len().min(ATOMIC_PIPE_BYTES)];
                let end = chunk.iter().rposition(|&byte| byte == b'\n');
                stream.write(end.map_or(chunk, |end| &chunk[..=end]))
            }
        }
    }
}
