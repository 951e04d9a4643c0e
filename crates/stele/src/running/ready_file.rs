//! The ready file (`--ready-file`), which tells another program where the member listens.

use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use bootstrap::StartError;
use go_compat::{Hex, os_error};
use member::Member;

use super::Addresses;

/// Where the report goes. A file exists only while the member is ready: it is removed on drop.
pub(super) enum ReadyFile {
    Stdout,
    File { path: PathBuf, is_written: bool },
}

impl ReadyFile {
    /// Removes the file of an earlier run. Returns `None` if the flag is not set.
    pub fn prepare(flag: &str) -> Result<Option<Self>, StartError> {
        Ok(match flag {
            "" => None,
            "-" => Some(Self::Stdout),
            path => {
                remove_stale(Path::new(path)).map_err(|error| failed(path, &error))?;
                Some(Self::File {
                    path: path.into(),
                    is_written: false,
                })
            }
        })
    }

    /// Fails if the file of `flag` could not be written. Changes nothing.
    pub fn check(flag: &str) -> Result<(), StartError> {
        if matches!(flag, "" | "-") {
            return Ok(());
        }
        let path = Path::new(flag);
        let checked = exists(path).and_then(|_| disk::check_writable_dir(&disk::parent(path)));
        checked.map_err(|error| failed(flag, &error))
    }

    /// Writes the report as one line of JSON.
    pub fn write(
        &mut self,
        name: &str,
        member: &Member,
        urls: &Addresses,
    ) -> Result<(), StartError> {
        let report = serde_json::json!({
            "name": name,
            "pid": std::process::id(),
            "member-id": Hex(member.id).to_string(),
            "cluster-id": Hex(member.cluster_id).to_string(),
            "endpoints": urls.endpoints,
            "listen-client-urls": urls.listen_client_urls,
            "listen-client-http-urls": urls.listen_client_http_urls,
            "listen-peer-urls": urls.listen_peer_urls,
            "listen-metrics-urls": urls.listen_metrics_urls,
            "advertise-client-urls": urls.advertise_client_urls,
            "initial-advertise-peer-urls": urls.initial_advertise_peer_urls,
        });
        let line = format!("{report}\n");
        match self {
            Self::Stdout => {
                let mut stdout = io::stdout().lock();
                let written = stdout.write_all(line.as_bytes());
                written
                    .and_then(|()| stdout.flush())
                    .map_err(|error| failed("-", &error))
            }
            Self::File { path, is_written } => {
                write_atomically(path, &line).map_err(|error| failed(path.display(), &error))?;
                *is_written = true;
                Ok(())
            }
        }
    }
}

impl Drop for ReadyFile {
    fn drop(&mut self) {
        if let Self::File {
            path,
            is_written: true,
        } = self
        {
            // The reader may have removed it.
            let _ = fs::remove_file(path);
        }
    }
}

fn remove_stale(path: &Path) -> io::Result<()> {
    if exists(path)? {
        fs::remove_file(path)?;
    }
    Ok(())
}

/// Returns whether the file of an earlier run exists. Fails if something else does.
fn exists(path: &Path) -> io::Result<bool> {
    match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_file() => Ok(true),
        // The rename would replace a device, a pipe or a link such as `/dev/stdout`.
        Ok(_) => Err(io::Error::other(
            "not a regular file; use '-' for standard output",
        )),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// Readers see either no file or a complete one. Nothing is synced, because the file describes a
/// running process.
fn write_atomically(path: &Path, text: &str) -> io::Result<()> {
    let mut file = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o644))
        .tempfile_in(disk::parent(path))?;
    file.write_all(text.as_bytes())?;
    file.persist(path)
        .map(drop)
        .map_err(|failure| failure.error)
}

fn failed(path: impl std::fmt::Display, error: &io::Error) -> StartError {
    StartError::Fatal {
        message: "failed to write the ready file",
        error: format!("{path}: {}", os_error(error)),
    }
}
