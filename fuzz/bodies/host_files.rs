//! Fuzz body for the host's mount tables and memory limits.

use std::path::Path;

/// Uses the input as the content of every file. Returns whether it has a mount point and a limit.
pub fn run(input: &[u8]) -> bool {
    let content = String::from_utf8_lossy(input);
    let dir = Path::new("/mnt/etcd backups/cluster");
    let point = backup::store::mount_point(&content, dir);
    assert!(point.iter().all(|point| dir.starts_with(point)));
    let limit = process::memory_limit(&|_| Some(content.to_string()));
    point.is_some() && limit.is_some()
}
