//! The index's compact representation of a change.

use crate::{KeyMeta, Revision};

/// The revision, checksum and size of a change. Packing it into 20 bytes keeps an entry at 96.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C, packed(4))]
pub(crate) struct Stamp {
    main: i64,
    sub: u32,
    /// CRC-32C of the record, computed when it was written or first read.
    pub checksum: u32,
    /// Length of the record in bytes.
    size: u32,
}

impl Stamp {
    pub fn new(revision: Revision, checksum: u32) -> Self {
        Self {
            main: revision.main,
            // No transaction can hold 2³² changes, and `Revision::parse` rejects such
            // sub-revisions.
            sub: revision.sub as u32,
            checksum,
            size: 0,
        }
    }

    pub fn with_size(self, bytes: usize) -> Self {
        let size = u32::try_from(bytes).unwrap_or(u32::MAX);
        Self { size, ..self }
    }

    pub fn size(self) -> u64 {
        self.size.into()
    }

    pub fn revision(self) -> Revision {
        Revision::new(self.main, self.sub.into())
    }

    /// Returns a hash of the revision and checksum. The sum of such hashes identifies a set of
    /// records regardless of their order.
    pub fn digest(self) -> u64 {
        let record = u64::from(self.sub) << 32 | u64::from(self.checksum);
        mix(mix(self.main as u64) ^ record)
    }
}

/// The position, checksum and size of a pair's record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Location(pub(crate) Stamp);

impl Location {
    pub(crate) fn of(meta: KeyMeta) -> Self {
        Self(Stamp::new(meta.modified, meta.checksum).with_size(meta.size as usize))
    }

    /// Returns the encoded length of the pair.
    pub fn size(self) -> usize {
        self.0.size() as usize
    }
}

/// The SplitMix64 mixing function.
fn mix(number: u64) -> u64 {
    let mut z = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Members of different releases compare these digests during an upgrade.
    #[test]
    fn digest_is_that_of_released_members() {
        let stamp = Stamp::new(Revision::new(7, 3), 0x1234_5678);
        assert_eq!(stamp.digest(), 0x5c38_c38d_d02b_12f5);
    }
}
