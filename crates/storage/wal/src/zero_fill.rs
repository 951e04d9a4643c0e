//! Zero fill: zeros that are written ahead of the log, so that a sync costs one flush.
//!
//! A preallocated extent is marked as unwritten. The first write to each of its blocks changes that
//! mark, so the sync that follows must also commit the file system's journal. Filling many blocks
//! at once leaves one such commit for all of them.
//!
//! The file's content does not change, because unwritten blocks read as zeros too.
//!
//! Filling a whole segment at once would stall the syncs of other members on the same disk. Only
//! ext4 and XFS are filled, because zeros may use up the reservation on other file systems.

use std::ops::Range;

use disk::File;

/// Size of one fill, in bytes. The sync that follows a fill waits for all of it.
const FILL_BYTES: u64 = 256 * 1024;
/// Largest mean size of the appends between two syncs, in bytes, for which the log is filled. A fill
/// doubles the log's write volume, which costs larger appends more time than a second flush.
const MAX_BYTES_PER_SYNC: u64 = 16 * 1024;
/// Least number of syncs per fill, which limits the zeros to `MAX_BYTES_PER_SYNC` for each sync.
const MIN_SYNCS: u64 = FILL_BYTES / MAX_BYTES_PER_SYNC;

/// One write of a fill. The page cache sizes its folios by the write that creates them, and a later
/// append dirties a whole folio.
static ZEROS: [u8; 4096] = [0; 4096];

/// Decides when to fill one segment.
#[derive(Debug)]
pub(crate) struct ZeroFill {
    /// Offset at which the last fill ends.
    filled_to: u64,
    /// End of the log at the last decision.
    decided_at: u64,
    /// Number of syncs since the last decision.
    syncs: u64,
}

impl ZeroFill {
    /// Creates the state of a segment whose records end at `end`.
    pub fn new(end: u64) -> Self {
        Self {
            filled_to: end,
            decided_at: end,
            syncs: 0,
        }
    }

    /// Fills `file` after `end`, the end of its records, if a fill is due. The caller syncs next, so
    /// that the zeros reach the disk before any record that replaces them.
    pub fn before_sync(&mut self, file: &dyn File, end: u64, segment_size: u64) {
        let Some(range) = self.next_fill(end) else {
            return;
        };
        // A shorter segment is on a tight volume, and changes its size as it grows.
        let is_preallocated = file.len().is_ok_and(|len| len >= segment_size);
        if is_preallocated && file.overwrites_in_place() {
            // A failed fill leaves zeros too. The sync reports any error that affects the records.
            let _ = write_zeros(file, range.start..range.end.min(segment_size));
        }
    }

    /// Counts a sync of the log up to `end`, and returns the range to fill before it.
    fn next_fill(&mut self, end: u64) -> Option<Range<u64>> {
        self.syncs += 1;
        if end <= self.filled_to || self.syncs < MIN_SYNCS {
            return None;
        }
        let bytes_per_sync = (end - self.decided_at) / self.syncs;
        *self = Self::new(end);
        if bytes_per_sync > MAX_BYTES_PER_SYNC {
            return None;
        }
        self.filled_to = end + FILL_BYTES;
        Some(end..self.filled_to)
    }
}

fn write_zeros(file: &dyn File, range: Range<u64>) -> std::io::Result<()> {
    let mut offset = range.start;
    while offset < range.end {
        let page_end = (offset + 1).next_multiple_of(ZEROS.len() as u64);
        let len = page_end.min(range.end) - offset;
        file.write_all_at(&ZEROS[..len as usize], offset)?;
        offset += len;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Syncs appends of the given sizes. Returns the bytes of zeros, and the number of syncs that
    /// reach unwritten blocks.
    fn cost(sizes: &[u64]) -> (u64, usize) {
        let mut fill = ZeroFill::new(0);
        let mut end = 0;
        let mut written_to = 0;
        let mut zeros = 0;
        let mut journal_commits = 0;
        for size in sizes {
            end += size;
            journal_commits += usize::from(end > written_to);
            if let Some(range) = fill.next_fill(end) {
                assert_eq!(range.start, end);
                zeros += range.end - range.start;
                written_to = range.end;
            }
        }
        (zeros, journal_commits)
    }

    #[test]
    fn small_appends_rarely_commit_the_journal() {
        for size in [100, 4_500, 15_000] {
            let (_, journal_commits) = cost(&[size; 1_000]);
            assert!(journal_commits < 80, "{journal_commits} at {size} bytes");
        }
    }

    #[test]
    fn large_appends_get_no_zeros_even_between_small_ones() {
        assert_eq!(cost(&[20_000; 100]).0, 0);
        assert_eq!(cost(&[100, 100, 100, 300_000].repeat(100)).0, 0);
    }

    proptest! {
        #[test]
        fn zeros_are_bounded_for_each_sync(
            sizes in prop::collection::vec(prop_oneof![20 => 0..20_000u64, 1 => 0..600_000u64], 0..400),
        ) {
            prop_assert!(cost(&sizes).0 <= sizes.len() as u64 * MAX_BYTES_PER_SYNC);
        }
    }
}
