//! The reserve: the free space that the log leaves on a volume that it shares with the member's data.
//!
//! A small volume never has the full reserve free. A fraction of the volume would not do either,
//! because the WAL grows to a whole segment on any volume, possibly long after the log has grown.
//! Below the full reserve, the log therefore gets only an eighth of the space that would be free
//! without it.

use std::path::Path;

/// The full reserve in bytes: a WAL segment, and room for commits.
pub(crate) const MAX_BYTES: u64 = 96 << 20;
/// Bytes that stay free for each byte of the log.
const BYTES_PER_LOG_BYTE: u64 = 7;
/// Ratio of a volume's size to its smallest reserve.
const RESERVES_PER_VOLUME: u64 = 16;

/// Returns the reserve beside a log of `log_bytes`.
pub(crate) fn bytes(volume_bytes: u64, log_bytes: u64) -> u64 {
    let for_log = log_bytes.saturating_mul(BYTES_PER_LOG_BYTE);
    for_log
        .max(volume_bytes / RESERVES_PER_VOLUME)
        .min(MAX_BYTES)
}

/// Returns the size of the log at `path` with its old files, as the member or logrotate names them.
pub(crate) fn log_bytes(path: &Path) -> Option<u64> {
    let path = path.canonicalize().ok()?;
    let name = path.file_name()?.to_str()?;
    let stem = path.file_stem()?.to_str()?;
    let extension = name.strip_prefix(stem)?;
    let is_log = |file: &str| {
        file.strip_prefix(stem)
            .is_some_and(|rest| rest.contains(extension))
    };
    let files = path.parent()?.read_dir().ok()?.flatten();
    let logs = files.filter(|file| file.file_name().to_str().is_some_and(is_log));
    let sizes = logs.filter_map(|file| Some(file.metadata().ok()?.len()));
    Some(sizes.fold(0, u64::saturating_add))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_grows_with_the_volume_and_with_the_log() {
        for (volume, log, reserve) in [(64, 0, 4), (80, 10, 70), (128, 32, 96), (8192, 0, 96)] {
            assert_eq!(bytes(volume << 20, log << 20), reserve << 20);
        }
    }

    #[test]
    fn old_files_count_as_a_part_of_the_log() {
        let dir = tempfile::tempdir().unwrap();
        for name in [
            "audit.log",
            "audit-2026-01-01T00-00-00.000.log",
            "audit.log.1.gz",
            "audit.db",
            "etcd.log",
        ] {
            let file = std::fs::File::create_new(dir.path().join(name)).unwrap();
            file.set_len(10).unwrap();
        }
        assert_eq!(log_bytes(&dir.path().join("audit.log")), Some(30));
    }
}
