//! The CRC-32C of many small pieces, such as the keys and values of a database.

/// Size of the buffer in bytes. It stays in the CPU's first-level cache.
const BUFFER_BYTES: usize = 16 << 10;

/// A running CRC-32C.
///
/// The CPU computes a CRC three times as fast in three lanes, which needs a piece of some kilobytes.
/// Copying smaller pieces together costs less than that gains.
#[derive(Clone, Debug, Default)]
pub struct Crc32c {
    /// The CRC of the bytes before `buffer`.
    crc: u32,
    buffer: Vec<u8>,
}

impl Crc32c {
    /// Appends bytes.
    #[inline]
    pub fn append(&mut self, bytes: &[u8]) {
        if bytes.len() > BUFFER_BYTES / 2 {
            return self.update(|crc| crc32c::crc32c_append(crc, bytes));
        }
        if self.buffer.len() + bytes.len() > BUFFER_BYTES {
            self.update(|crc| crc);
        }
        self.buffer.extend_from_slice(bytes);
    }

    /// Replaces the CRC of the bytes so far by the result of `extend`.
    pub fn update(&mut self, extend: impl FnOnce(u32) -> u32) {
        self.crc = extend(self.value());
        self.buffer.clear();
    }

    /// Returns the CRC of the bytes so far.
    pub fn value(&self) -> u32 {
        crc32c::crc32c_append(self.crc, &self.buffer)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn equals_the_crc_of_the_joined_pieces(pieces in vec((any::<u8>(), prop_oneof![0..40_usize, 0..BUFFER_BYTES]), 0..20)) {
            let pieces: Vec<_> = pieces.into_iter().map(|(byte, len)| vec![byte; len]).collect();
            let mut crc = Crc32c::default();
            for piece in &pieces {
                crc.append(piece);
            }
            prop_assert_eq!(crc.value(), crc32c::crc32c(&pieces.concat()));
        }
    }
}
