//! Fuzz body for the host's mount tables and memory limits.

use std::path::Path;

/// Uses the input as the content of every file. Returns whether it has a mount point and a limit.
pub fn run(input: &[u8]) -> bool {
    let content = String::from_utf8_lossy(input);
    let volumes = disk::listed_volumes(&content, Path::new("fstab"));
    assert!(volumes.iter().all(|volume| volume.point.is_absolute()));
    let limit = process::memory_limit(&|_| Some(content.to_string()));
    !volumes.is_empty() && limit.is_some()
}
