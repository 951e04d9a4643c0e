//! Records of the database file that change though nobody writes them.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use api::RawKv;

/// A page with nothing in it.
const EMPTY: [u8; 4096] = [0; 4096];

/// A record as it was stored, and what became of it.
#[derive(Debug)]
struct Spot {
    revision: i64,
    right: Vec<u8>,
    wrong: Vec<u8>,
}

/// What was changed on a computer. What it was remains known: a power failure can bring back pages as they were in between.
#[derive(Debug, Default)]
pub struct Damage {
    spots: Vec<Spot>,
}

impl Damage {
    /// Changes a byte of a record's key or value, wherever the record stands in the file. `false` if it does not.
    pub fn inflict(&mut self, file: &Path, record: &RawKv, byte: usize) -> io::Result<bool> {
        let (mut key, mut value) = (record.key().to_vec(), record.value().to_vec());
        let byte = byte % (key.len() + value.len()).max(1);
        let Some(changed) = key.iter_mut().chain(&mut value).nth(byte) else {
            return Ok(false);
        };
        *changed ^= 1;
        let pair = record.to_kv();
        let (create, modified) = (pair.create_revision, pair.mod_revision);
        let wrong = RawKv::encode(&key, create, modified, pair.version, &value, pair.lease);
        let spot = Spot {
            revision: modified,
            right: record.encoded().to_vec(),
            wrong: wrong.encoded().to_vec(),
        };
        let found = replace(file, [(&spot.right[..], &spot.wrong[..])])?;
        if found {
            self.spots.push(spot);
        }
        Ok(found)
    }

    /// Restores every record but those of the revisions to `keep`.
    pub fn mend(&self, file: &Path, keep: &[i64]) -> io::Result<()> {
        if !self.has_happened() || !file.exists() {
            return Ok(());
        }
        let spots = self
            .spots
            .iter()
            .filter(|spot| !keep.contains(&spot.revision));
        replace(file, spots.map(|spot| (&spot.wrong[..], &spot.right[..])))?;
        Ok(())
    }

    /// Whether a record of this revision was ever changed.
    pub fn has_hit(&self, revision: i64) -> bool {
        self.spots.iter().any(|spot| spot.revision == revision)
    }

    /// Whether there was ever any.
    pub fn has_happened(&self) -> bool {
        !self.spots.is_empty()
    }
}

/// Where some bytes stand.
fn find<'a>(text: &'a [u8], wanted: &'a [u8]) -> impl Iterator<Item = usize> + 'a {
    let windows = text.windows(wanted.len()).enumerate();
    windows.filter_map(move |(at, window)| (window == wanted).then_some(at))
}

/// A database without the room that it has at its end, which is most of it.
fn used(text: &[u8]) -> &[u8] {
    let mut pages = text.chunks(EMPTY.len());
    let last = pages.rposition(|page| page != &EMPTY[..page.len()]);
    let end = last.map_or(0, |last| (last + 1) * EMPTY.len());
    &text[..end.min(text.len())]
}

/// Replaces bytes by others in a file, behind the back of who has it open; whether any were found.
fn replace<'a>(
    path: &Path,
    pairs: impl IntoIterator<Item = (&'a [u8], &'a [u8])>,
) -> io::Result<bool> {
    let text = std::fs::read(path)?;
    let file = File::options().write(true).open(path)?;
    let mut found = false;
    for (from, to) in pairs {
        for at in find(used(&text), from) {
            file.write_all_at(to, at as u64)?;
            found = true;
        }
    }
    Ok(found)
}
