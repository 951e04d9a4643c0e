//! Memory budget: the sizes of a member's caches and buffers, derived from one setting.

use std::path::Path;

/// The default budget is this fraction of the memory that the process may use.
const DEFAULT_DIVISOR: u64 = 4;
/// Maximum default budget. Beyond it, the memory serves the member better as page cache.
const MAX_DEFAULT_BYTES: u64 = 1 << 30;
/// Minimum budget. Every share of it holds at least one request of the default maximum size.
const MIN_BYTES: u64 = 64 << 20;
/// Maximum size of the watch event log under the default budget. Unlike the caches, the log is
/// always full, and only a watcher that lags reads more than its end.
const MAX_DEFAULT_EVENT_LOG_BYTES: usize = 16 << 20;

/// The memory for a member's caches and buffers, and its shares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudget {
    bytes: u64,
    /// The smaller of the machine's memory and the limits of the process's cgroups, if known.
    limit: Option<u64>,
    is_default: bool,
}

impl MemoryBudget {
    /// Returns the budget for `--memory-budget-bytes`, where 0 selects the default.
    #[allow(clippy::disallowed_methods)] // these are the kernel's files, not the member's
    pub fn new(configured: u64) -> Self {
        let limit = memory_limit(&|path| std::fs::read_to_string(path).ok());
        Self::within(limit, configured)
    }

    fn within(limit: Option<u64>, configured: u64) -> Self {
        let bytes = match configured {
            0 => (limit.unwrap_or(u64::MAX) / DEFAULT_DIVISOR).min(MAX_DEFAULT_BYTES),
            bytes => bytes,
        };
        let bytes = bytes.max(MIN_BYTES);
        Self {
            bytes,
            limit,
            is_default: configured == 0,
        }
    }

    /// Returns the whole budget in bytes.
    pub fn bytes(self) -> u64 {
        self.bytes
    }

    /// Returns the memory that the process may use, in bytes, if it is known.
    pub fn limit(self) -> Option<u64> {
        self.limit
    }

    /// Returns the maximum size of the value cache.
    pub fn value_cache(self) -> usize {
        self.share(12)
    }

    /// Returns the maximum size of the Raft entries in memory.
    pub fn raft_log(self) -> usize {
        self.share(8)
    }

    /// Returns the maximum size of the entries that wait for the apply thread, outside the log.
    pub fn applying_entries(self) -> usize {
        self.share(2)
    }

    /// Returns the size of the changes that may wait for a database commit.
    pub fn uncommitted_changes(self) -> usize {
        self.share(4)
    }

    /// Returns the size of the watch event log.
    pub fn event_log(self) -> usize {
        if self.is_default {
            self.share(1).min(MAX_DEFAULT_EVENT_LOG_BYTES)
        } else {
            self.share(1)
        }
    }

    /// Returns the size of the largest file that is likely to fit into the page cache.
    pub fn page_cache(self) -> u64 {
        self.limit.map_or(0, |limit| limit - limit / 8)
    }

    fn share(self, thirty_seconds: u64) -> usize {
        usize::try_from((self.bytes / 32).saturating_mul(thirty_seconds)).unwrap_or(usize::MAX)
    }
}

type ReadFile<'a> = &'a dyn Fn(&Path) -> Option<String>;

/// Returns the smallest of the machine's memory and the limits of this process's cgroups.
pub fn memory_limit(read: ReadFile<'_>) -> Option<u64> {
    let cgroups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let limits = cgroups.lines().filter_map(|line| cgroup_limit(line, read));
    limits.chain(machine_memory(read)).min()
}

fn machine_memory(read: ReadFile<'_>) -> Option<u64> {
    let info = read(Path::new("/proc/meminfo"))?;
    let total = info
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = total.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kib.checked_mul(1024)
}

/// Returns the smallest limit of a cgroup and its ancestors, for a line of `/proc/self/cgroup`. In a
/// container the path may not exist, and the container's cgroup is then the root of the mount.
fn cgroup_limit(line: &str, read: ReadFile<'_>) -> Option<u64> {
    let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
    let (mount, files): (_, &[&str]) = if controllers.is_empty() {
        ("/sys/fs/cgroup", &["memory.max", "memory.high"])
    } else if controllers.split(',').any(|name| name == "memory") {
        (
            "/sys/fs/cgroup/memory",
            &["memory.limit_in_bytes", "memory.stat"],
        )
    } else {
        return None;
    };
    let groups = Path::new(path.trim_start_matches('/')).ancestors();
    let paths = groups.flat_map(|group| {
        let dir = Path::new(mount).join(group);
        files.iter().map(move |file| dir.join(file))
    });
    paths.filter_map(|path| parse_limit(&read(&path)?)).min()
}

/// Parses a file that holds one limit, or the `memory.stat` of cgroup v1. Only the latter shows the
/// limits of ancestors outside a container's mount.
fn parse_limit(content: &str) -> Option<u64> {
    let mut lines = content.lines();
    let inherited = lines.find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
    // An unlimited cgroup has the word "max", which does not parse.
    inherited.unwrap_or(content).trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;
    const MEMINFO: (&str, &str) = (
        "/proc/meminfo",
        "MemTotal:        8388608 kB\nMemFree: 1 kB\n",
    );

    fn limit(files: &[(&str, &str)]) -> Option<u64> {
        memory_limit(&|path| {
            let file = files.iter().find(|(name, _)| Path::new(name) == path)?;
            Some(file.1.to_owned())
        })
    }

    #[test]
    fn limit_of_an_ancestor_cgroup_applies() {
        let files = [
            MEMINFO,
            ("/proc/self/cgroup", "0::/system.slice/etcd.service\n"),
            (
                "/sys/fs/cgroup/system.slice/etcd.service/memory.max",
                "max\n",
            ),
            ("/sys/fs/cgroup/system.slice/memory.max", "2147483648\n"),
        ];
        assert_eq!(limit(&files), Some(2 * GIB));
        assert_eq!(limit(&files[..3]), Some(8 * GIB));
        assert_eq!(limit(&[]), None);
    }

    #[test]
    fn container_with_cgroup_v1_finds_its_limit_at_the_mount_root() {
        let files = [
            MEMINFO,
            (
                "/proc/self/cgroup",
                "5:cpu,cpuacct:/docker/a\n4:memory:/docker/a\n0::/\n",
            ),
            (
                "/sys/fs/cgroup/memory/memory.limit_in_bytes",
                "1073741824\n",
            ),
        ];
        assert_eq!(limit(&files), Some(GIB));
    }

    #[test]
    fn container_with_cgroup_v1_inherits_the_limit_of_a_hidden_ancestor() {
        let files = [
            MEMINFO,
            ("/proc/self/cgroup", "4:memory:/kubepods/pod/a\n"),
            (
                "/sys/fs/cgroup/memory/memory.limit_in_bytes",
                "9223372036854771712\n",
            ),
            (
                "/sys/fs/cgroup/memory/memory.stat",
                "rss 4096\nhierarchical_memory_limit 1073741824\ntotal_rss 4096\n",
            ),
        ];
        assert_eq!(limit(&files), Some(GIB));
    }

    #[test]
    fn default_is_a_quarter_of_the_limit_within_bounds() {
        let budget = |limit, configured| MemoryBudget::within(limit, configured).bytes();
        assert_eq!(budget(Some(GIB), 0), GIB / 4);
        assert_eq!(budget(Some(64 * GIB), 0), GIB);
        assert_eq!(budget(None, 0), GIB);
        assert_eq!(budget(Some(100 << 20), 0), MIN_BYTES);
        assert_eq!(budget(Some(GIB), 8 * GIB), 8 * GIB);
        assert_eq!(budget(Some(GIB), 1), MIN_BYTES);
        assert!(MemoryBudget::within(None, u64::MAX).value_cache() > 0);
    }
}
