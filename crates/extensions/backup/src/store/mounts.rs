//! Mount check for a member that has no record of its backups.
//!
//! If the store is the mount point itself, it is empty while the volume is not mounted, exactly
//! like that of a new cluster. Only `/etc/fstab` shows the difference.

use std::path::{Path, PathBuf};

use crate::Error;

/// Fails if `/etc/fstab` puts `dir` on a volume that is not mounted. This can block.
pub fn require_mounted(dir: &Path) -> Result<(), Error> {
    let read = |path| std::fs::read(path).map(|text| String::from_utf8_lossy(&text).into_owned());
    let [Ok(listed), Ok(mounted)] = ["/etc/fstab", "/proc/self/mounts"].map(read) else {
        return Ok(());
    };
    let resolved = dir.ancestors().find_map(|ancestor| {
        Some(
            ancestor
                .canonicalize()
                .ok()?
                .join(dir.strip_prefix(ancestor).ok()?),
        )
    });
    let Some(dir) = resolved else { return Ok(()) };
    let expected = mount_point(&listed, &dir);
    match &expected {
        Some(point) if expected > mount_point(&mounted, &dir) => Err(Error::Store(format!(
            "{} is not mounted; mount it, or remove it from /etc/fstab",
            point.display()
        ))),
        _ => Ok(()),
    }
}

/// Returns the innermost mount point of `dir` other than the root, from a table in fstab format.
pub fn mount_point(table: &str, dir: &Path) -> Option<PathBuf> {
    let points = table.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        let source = fields.next()?;
        let point = fields.next()?;
        let mut options = fields.nth(1).unwrap_or_default().split(',');
        let is_active = !source.starts_with('#') && options.all(|option| option != "noauto");
        is_active.then(|| PathBuf::from(point.replace(r"\040", " ")))
    });
    points
        .filter(|point| point.parent().is_some() && dir.starts_with(point))
        .max()
}
