//! The blocks that ext4 reserves for root, which `statvfs` counts as free but not as available.
//!
//! They count only if the kernel confirms every condition. Too low a figure makes a member save space
//! early, whereas too high a figure lets it fill its volume.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{StatVfs, major, minor};

/// The unit of `st_blocks`, in bytes.
const SECTOR_BYTES: u64 = 512;

/// Returns a lower bound of the bytes that this process can allocate, if `path` is on ext4 and the
/// reserved blocks are this process's.
pub(crate) fn free_bytes_for_root(path: &Path, stats: &StatVfs) -> Option<u64> {
    // The type of `EXT4_SUPER_MAGIC` differs between C libraries.
    if !is_root() || rustix::fs::statfs(path).ok()?.f_type != 0xEF53 {
        return None;
    }
    let device = path.metadata().ok()?.dev();
    let link = format!("/sys/dev/block/{}:{}", major(device), minor(device));
    let target = fs::read_link(link).ok()?;
    let name = target.file_name()?.to_str()?;
    let options = fs::read_to_string(format!("/proc/fs/ext4/{name}/options")).ok()?;
    let internal = fs::read_to_string(format!("/sys/fs/ext4/{name}/reserved_clusters")).ok()?;
    let volume = Volume {
        options: &options,
        free_bytes: stats.f_bfree.saturating_mul(stats.f_frsize),
        internal_clusters: internal.trim().parse().ok()?,
        cluster_bytes: max_cluster_bytes(path, device, stats.f_frsize)?,
    };
    volume.free_bytes_for_root()
}

struct Volume<'a> {
    /// The mount options, one per line, including the defaults from the superblock.
    options: &'a str,
    free_bytes: u64,
    /// Free clusters that ext4 keeps for its own metadata, even from root.
    internal_clusters: u64,
    cluster_bytes: u64,
}

impl Volume<'_> {
    fn free_bytes_for_root(&self) -> Option<u64> {
        let is_for_root = self.options.lines().any(|option| option == "resuid=0");
        let internal = self.internal_clusters.saturating_mul(self.cluster_bytes);
        is_for_root.then_some(self.free_bytes.saturating_sub(internal))
    }
}

/// Returns whether this process is root, and not only that of a user namespace.
fn is_root() -> bool {
    let is_identity = |map: String| map.split_whitespace().eq(["0", "0", "4294967295"]);
    rustix::process::geteuid().is_root()
        && fs::read_to_string("/proc/self/uid_map").is_ok_and(is_identity)
}

/// Returns an upper bound of the unit of allocation, which has many blocks with `bigalloc`. The kernel
/// does not report it, but whatever has a block has a whole cluster, and most directories have one.
fn max_cluster_bytes(path: &Path, device: u64, block_bytes: u64) -> Option<u64> {
    let allocated = |found: Metadata| found.blocks().saturating_mul(SECTOR_BYTES);
    path.ancestors()
        .filter_map(|ancestor| ancestor.metadata().ok())
        .filter(|found| found.dev() == device)
        .map(allocated)
        .filter(|bytes| *bytes >= block_bytes)
        .min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_may_use_neither_internal_clusters_nor_the_reserve_of_another_user() {
        for (options, cluster_bytes, expected) in [
            ("rw\nresuid=0\nresgid=0\n", 4 << 10, Some(284 << 20)),
            ("rw\nresuid=0\nresgid=0\n", 64 << 10, Some(44 << 20)),
            ("rw\nresuid=0\nresgid=0\n", 1 << 20, Some(0)),
            ("rw\nresuid=1000\nresgid=0\n", 4 << 10, None),
        ] {
            let volume = Volume {
                options,
                free_bytes: 300 << 20,
                internal_clusters: 4096,
                cluster_bytes,
            };
            assert_eq!(volume.free_bytes_for_root(), expected);
        }
    }
}
