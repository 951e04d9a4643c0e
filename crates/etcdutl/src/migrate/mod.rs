//! `etcdutl migrate`: changes the storage version of a stopped member.

mod cluster_version;

use std::path::Path;
use std::time::Duration;

use backend::{Bucket, Op};
use bytes::Bytes;
use data_dir::DataDir;
use disk::Fs;
use go_compat::quote;
use membership::{MetaChange, StorageVersionError, Version};
use wal::{LogRecord, Scan, WalSnapshot};

use crate::Error;
use crate::files;

/// Parses a target version of the form `X.Y`. The error is a message for an invalid argument.
pub fn parse_target(text: &str) -> Result<Version, String> {
    let [major, minor] = text.split('.').collect::<Vec<_>>()[..] else {
        let text = quote(text);
        return Err(format!(
            "wrong target version format, expected \"X.Y\", got {text}"
        ));
    };
    let number = |text: &str| {
        text.parse::<u32>()
            .ok()
            .filter(|_| text.bytes().all(|b| b.is_ascii_digit()))
            .ok_or_else(|| {
                let text = quote(text);
                format!("failed to parse target version: strconv.ParseInt: parsing {text}: invalid syntax")
            })
    };
    let version = Version::new(number(major)?, number(minor)?, 0);
    if version < Version::V3_5 {
        return Err(format!(
            "target version {} not supported. Minimal \"3.5\"",
            quote(&version.short())
        ));
    }
    Ok(version)
}

/// Migrates the storage version in `data_dir` to `target`, and lowers the cluster version if it is
/// higher. If the migration fails and `force` is set, only the storage version is changed.
pub fn migrate(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    target: Version,
    force: bool,
    timeout: Option<Duration>,
) -> Result<(), Error> {
    let dirs = DataDir::new(data_dir, wal_dir);
    let fs = dirs.file_system();
    let path = dirs.db();
    files::must_exist(&path)?;
    let mut config = backend::Config::new(&path);
    config.bbolt.lock_timeout = timeout;
    config.bbolt.checks_scan = true;
    files::log_opening(&path, timeout);
    let (backend, _writer) =
        backend::open(fs.clone(), config).map_err(files::cannot_open(&path))?;
    let current = membership::detect_storage_version(&*backend).inspect_err(|_| {
        tracing::error!(
            "failed to detect storage version. Please make sure you are using data dir from etcd v3.5 and older"
        );
    })?;
    let needed = if current == target {
        None
    } else {
        wal_version(fs.as_ref(), &dirs.wal)
            .inspect_err(|error| tracing::error!(%error, "Failed to finalize config"))?
    };
    let plan = plan(current, target, needed).and_then(|steps| {
        let changes = cluster_version::lower(&fs, &dirs, &backend, target, target < current)?;
        Ok((steps, changes))
    });
    let (steps, mut changes) = match plan {
        Ok(plan) => plan,
        Err(error) if force => {
            tracing::info!(%error, "normal migrate failed, trying with force");
            backend.background(vec![force_version(target)]).wait()?;
            backend.close()?;
            return Ok(());
        }
        Err(error) => return Err(error),
    };
    changes.extend(steps.iter().cloned().map(Op::from));
    if !changes.is_empty() {
        backend.background(changes).wait()?;
        backend.close()?;
    }
    if steps.is_empty() {
        tracing::info!("storage-version" = %current.short(), "storage version up-to-date");
    }
    for step in steps {
        tracing::info!("new-storage-version" = %step.version, "updated storage version");
    }
    Ok(())
}

/// Returns the steps from `current` to `target`. `needed` is the lowest version that can replay the
/// WAL.
fn plan(
    current: Version,
    target: Version,
    needed: Option<Version>,
) -> Result<Vec<MetaChange>, Error> {
    if current == target {
        return Ok(Vec::new());
    }
    membership::plan_storage_migration(current, target, Version::RELEASE, needed)
        .map_err(plan_error)
}

/// Adds etcd's prefix to the errors for versions that have no migration plan.
fn plan_error(error: StorageVersionError) -> Error {
    match error {
        StorageVersionError::Unsupported(_) | StorageVersionError::MajorChange => {
            Error::Other(format!("cannot create migration plan: {error}"))
        }
        other => other.into(),
    }
}

/// Returns the operation that sets the storage version without any migration steps.
fn force_version(target: Version) -> Op {
    let bucket = Bucket::Meta;
    let key = Bytes::from_static(b"storageVersion");
    if target < Version::V3_6 {
        tracing::warn!("forcefully cleared storage version");
        return Op::Delete { bucket, key };
    }
    tracing::warn!("storage-version" = %target.short(), "forcefully set storage version");
    let value = Bytes::from(target.to_string());
    Op::Put { bucket, key, value }
}

/// Returns the lowest version that can replay the entries after the last snapshot.
fn wal_version(fs: &dyn Fs, dir: &Path) -> Result<Option<Version>, Error> {
    let snapshots = wal::valid_snapshots(fs, dir).map_err(|error| {
        let operation = match &error {
            wal::Error::Io { path, .. } if path == dir => {
                "[readWALNames] fileutil.ReadDir failed: open "
            }
            _ => "",
        };
        let error = Error::from(error);
        Error::Other(format!(
            "failed to get the lastest snapshot: {operation}{error}"
        ))
    })?;
    let start = snapshots
        .last()
        .map_or(0, |snapshot: &WalSnapshot| snapshot.index);
    let mut scan = Scan::from_index(fs, dir, start)
        .map_err(|error| Error::Other(format!("failed to open wal: {}", Error::from(error))))?;
    let mut needed = None;
    loop {
        match scan.next() {
            Ok(Some(LogRecord::Entry(entry))) if entry.index > start => {
                needed = needed.max(membership::wal_version([&entry]));
            }
            Ok(Some(_)) => {}
            Ok(None) => return Ok(needed),
            Err(error) if error.is_unexpected_eof() => return Ok(needed),
            Err(error) => return Err(Error::Other(format!("failed to read wal: {error}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_must_be_major_dot_minor() {
        assert_eq!(parse_target("3.6"), Ok(Version::V3_6));
        for (text, want) in [
            (
                "3.6.0",
                "wrong target version format, expected \"X.Y\", got \"3.6.0\"",
            ),
            (
                "3",
                "wrong target version format, expected \"X.Y\", got \"3\"",
            ),
            (
                "3.4",
                "target version \"3.4\" not supported. Minimal \"3.5\"",
            ),
            (
                "3.x",
                "failed to parse target version: strconv.ParseInt: parsing \"x\": invalid syntax",
            ),
        ] {
            assert_eq!(parse_target(text).unwrap_err(), want);
        }
    }
}
