//! Mount check for a member that has no record of its backups.
//!
//! If the store is the mount point itself, it is empty while the volume is not mounted, exactly
//! like that of a new cluster.

use std::path::Path;

use crate::Error;

/// Fails if `dir` belongs on a volume that should have been mounted at boot. This can block.
pub fn require_mounted(dir: &Path) -> Result<(), Error> {
    let mut volumes = disk::unmounted_volumes(dir).into_iter();
    let missing = volumes.find(|volume| !volume.is_manual);
    missing.map_or(Ok(()), |volume| Err(Error::Store(volume.to_string())))
}
