//! Record corruption in a member's database file.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use api::RawKv;

const ZERO_PAGE: [u8; 4096] = [0; 4096];

/// The original and corrupted bytes of a record.
#[derive(Clone, Debug, PartialEq)]
struct CorruptedRecord {
    revision: i64,
    original: Vec<u8>,
    corrupted: Vec<u8>,
}

/// The records corrupted on one host. They are remembered even after a repair, because a power
/// failure can bring back corrupted pages.
#[derive(Clone, Debug, Default)]
pub struct Damage {
    corruptions: Vec<CorruptedRecord>,
    /// Since when the member has led a cluster whose quorum waits for a snapshot with these records.
    pub withheld_since: Option<u64>,
}

impl Damage {
    /// Flips a bit in the key or value of every copy of `record` in the file. Returns `false` if
    /// the file has none.
    pub fn inflict(&mut self, file: &Path, record: &RawKv, byte: usize) -> io::Result<bool> {
        let mut key = record.key().to_vec();
        let mut value = record.value().to_vec();
        let byte = byte % (key.len() + value.len()).max(1);
        let Some(changed) = key.iter_mut().chain(&mut value).nth(byte) else {
            return Ok(false);
        };
        *changed ^= 1;
        let pair = record.to_kv();
        let create = pair.create_revision;
        let modified = pair.mod_revision;
        let corrupted = RawKv::encode(&key, create, modified, pair.version, &value, pair.lease);
        let corruption = CorruptedRecord {
            revision: modified,
            original: record.encoded().to_vec(),
            corrupted: corrupted.encoded().to_vec(),
        };
        let found = replace(
            file,
            [(&corruption.original[..], &corruption.corrupted[..])],
        )?;
        if found {
            self.corruptions.push(corruption);
        }
        Ok(found)
    }

    /// Restores every record except those at the revisions in `keep`.
    pub fn restore(&self, file: &Path, keep: &[i64]) -> io::Result<()> {
        if !self.has_happened() || !file.exists() {
            return Ok(());
        }
        let corruptions = self
            .corruptions
            .iter()
            .filter(|corruption| !keep.contains(&corruption.revision));
        replace(
            file,
            corruptions.map(|corruption| (&corruption.corrupted[..], &corruption.original[..])),
        )?;
        Ok(())
    }

    /// Restores every record in a copy of the database.
    pub fn restore_copy(&self, database: &mut [u8]) {
        for corruption in &self.corruptions {
            let offsets: Vec<usize> = find(database, &corruption.corrupted).collect();
            for at in offsets {
                database[at..][..corruption.original.len()].copy_from_slice(&corruption.original);
            }
        }
    }

    /// Adds the corruption of a member whose database this host receives.
    pub fn inherit(&mut self, sender: &Self) {
        for corruption in &sender.corruptions {
            if !self.corruptions.contains(corruption) {
                self.corruptions.push(corruption.clone());
            }
        }
    }

    /// Returns whether these are the bytes of a corrupted record.
    pub fn is_corrupted(&self, record: &[u8]) -> bool {
        self.corruptions
            .iter()
            .any(|corruption| corruption.corrupted == record)
    }

    /// Returns whether a record of this revision was ever corrupted.
    pub fn has_hit(&self, revision: i64) -> bool {
        self.corruptions
            .iter()
            .any(|corruption| corruption.revision == revision)
    }

    /// Returns whether any record was ever corrupted.
    pub fn has_happened(&self) -> bool {
        !self.corruptions.is_empty()
    }
}

/// Returns the offsets at which `needle` occurs.
fn find<'a>(bytes: &'a [u8], needle: &'a [u8]) -> impl Iterator<Item = usize> + 'a {
    let windows = bytes.windows(needle.len()).enumerate();
    windows.filter_map(move |(at, window)| (window == needle).then_some(at))
}

/// Strips the trailing zero pages, which make up most of a database file.
fn used(bytes: &[u8]) -> &[u8] {
    let mut pages = bytes.chunks(ZERO_PAGE.len());
    let last = pages.rposition(|page| page != &ZERO_PAGE[..page.len()]);
    let end = last.map_or(0, |last| (last + 1) * ZERO_PAGE.len());
    &bytes[..end.min(bytes.len())]
}

/// Replaces byte strings in a file, even while it is open elsewhere. Returns whether any were
/// found.
fn replace<'a>(
    path: &Path,
    pairs: impl IntoIterator<Item = (&'a [u8], &'a [u8])>,
) -> io::Result<bool> {
    let bytes = std::fs::read(path)?;
    let file = File::options().write(true).open(path)?;
    let mut found = false;
    for (from, to) in pairs {
        for at in find(used(&bytes), from) {
            file.write_all_at(to, at as u64)?;
            found = true;
        }
    }
    Ok(found)
}
