//! Memory and thread statistics from `/proc`.

use std::collections::BTreeMap;
use std::fs;

use crate::Table;

/// The memory mappings of the process that share one name.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Mapping {
    /// The mapped file, a kernel label such as `[stack]`, or empty for anonymous memory.
    name: String,
    /// Resident size in bytes.
    resident: u64,
}

/// Returns the resident memory by mapping name, or nothing if `/proc/self/smaps` is unavailable.
fn mappings() -> Vec<Mapping> {
    fs::read_to_string("/proc/self/smaps").map_or_else(|_| Vec::new(), |text| parse(&text))
}

fn parse(smaps: &str) -> Vec<Mapping> {
    let mut sums: BTreeMap<String, u64> = BTreeMap::new();
    let mut current = String::new();
    for line in smaps.lines() {
        let mut words = line.split_whitespace();
        let Some(first) = words.next() else {
            continue;
        };
        if let Some(field) = first.strip_suffix(':') {
            if field == "Rss" {
                let kib: u64 = words.next().and_then(|n| n.parse().ok()).unwrap_or(0);
                *sums.entry(current.clone()).or_default() += kib << 10;
            }
        } else {
            // The name follows the range, permissions, offset, device and inode.
            current = words.skip(4).collect::<Vec<_>>().join(" ");
        }
    }
    sums.into_iter()
        .map(|(name, resident)| Mapping { name, resident })
        .collect()
}

/// Returns a profile of resident memory. File mappings are listed by file. Anonymous memory is
/// attributed to the entries of `known`, each a name and a size in bytes, and the remainder to
/// `other`.
pub fn memory(known: &[(&str, u64)]) -> Vec<u8> {
    let mut table = Table::new("inuse_space", "bytes");
    let mut known = known.to_vec();
    for mapping in mappings() {
        if !mapping.name.is_empty() && mapping.name != "[heap]" {
            table.add(&["process", "mapped", &mapping.name], mapping.resident);
            continue;
        }
        let mut rest = mapping.resident;
        for (name, bytes) in &mut known {
            let part = rest.min(*bytes);
            *bytes -= part;
            rest -= part;
            if part > 0 {
                table.add(&["process", "heap", name], part);
            }
        }
        table.add(&["process", "heap", "other"], rest);
    }
    table.finish()
}

/// Returns the number of threads per name, ignoring numeric suffixes.
pub fn threads() -> Vec<(String, u64)> {
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    let tasks = fs::read_dir("/proc/self/task").into_iter().flatten();
    for task in tasks.flatten() {
        // The read fails if the thread has exited meanwhile.
        if let Ok(name) = fs::read_to_string(task.path().join("comm")) {
            let digits = |c: char| c.is_ascii_digit() || c == '-';
            let name = name.trim().trim_end_matches(digits);
            *counts.entry(name.to_owned()).or_default() += 1;
        }
    }
    counts.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smaps_is_summed_by_name() {
        let text = "\
7f00-7f10 r--p 00000000 08:01 123 /data/member/snap/db\nSize: 8 kB\nRss:  4 kB\nVmFlags: rd mr\n\
7f10-7f20 rw-p 00000000 00:00 0 \nRss: 10 kB\n\
7f20-7f30 r--p 00001000 08:01 123 /data/member/snap/db\nRss: 2 kB\n";
        let mapping = |name: &str, resident| Mapping {
            name: name.to_owned(),
            resident,
        };
        assert_eq!(
            parse(text),
            [
                mapping("", 10 << 10),
                mapping("/data/member/snap/db", 6 << 10)
            ]
        );
        assert!(mappings().iter().any(|mapping| mapping.resident > 0));
        assert!(threads().iter().map(|(_, count)| count).sum::<u64>() > 0);
    }
}
