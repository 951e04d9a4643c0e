//! Revisions and their encoding as keys of the `key` bucket.

use crate::Error;

/// Identifies one change by its transaction and its index within that transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision {
    /// The store's revision after the transaction.
    pub main: i64,
    /// The index of the change within its transaction.
    pub sub: i64,
}

/// Length of an encoded revision in bytes. A tombstone's key is one byte longer.
pub(crate) const REVISION_LEN: usize = 17;
const SEPARATOR: u8 = b'_';
const TOMBSTONE: u8 = b't';

/// A key of the `key` bucket: big-endian `main`, `_`, big-endian `sub`, and `t` for a tombstone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RevisionKey {
    bytes: [u8; REVISION_LEN + 1],
    len: u8,
}

impl AsRef<[u8]> for RevisionKey {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }
}

impl Revision {
    /// Returns the point after all changes of transaction `main`.
    pub(crate) const fn end_of(main: i64) -> Self {
        Self {
            main,
            sub: i64::MAX,
        }
    }

    /// Returns the last transaction that is complete at this point.
    pub(crate) const fn last_complete(self) -> i64 {
        if self.sub == i64::MAX {
            self.main
        } else {
            self.main - 1
        }
    }

    /// Creates the revision of change `sub` in transaction `main`.
    pub const fn new(main: i64, sub: i64) -> Self {
        Self { main, sub }
    }

    /// Returns the bucket key under which the change is stored.
    pub fn key(self, tombstone: bool) -> RevisionKey {
        let mut bytes = [0; REVISION_LEN + 1];
        bytes[..8].copy_from_slice(&self.main.to_be_bytes());
        bytes[8] = SEPARATOR;
        bytes[9..REVISION_LEN].copy_from_slice(&self.sub.to_be_bytes());
        bytes[REVISION_LEN] = TOMBSTONE;
        RevisionKey {
            bytes,
            len: (REVISION_LEN + usize::from(tombstone)) as u8,
        }
    }

    /// Returns the bucket key without a tombstone mark: that of a put, and the form in which the
    /// `meta` bucket stores a revision.
    pub fn plain_key(self) -> RevisionKey {
        self.key(false)
    }

    /// Returns the bucket key of a deletion.
    pub fn tombstone_key(self) -> RevisionKey {
        self.key(true)
    }

    /// Parses a bucket key. The flag is true for a tombstone.
    pub fn parse(key: &[u8]) -> Result<(Self, bool), Error> {
        let tombstone = match key.len() {
            REVISION_LEN => false,
            18 if key[REVISION_LEN] == TOMBSTONE => true,
            18 => return Err(Error::Malformed("invalid tombstone marker in bucket key")),
            _ => return Err(Error::Malformed("invalid revision length")),
        };
        let number = |at: usize| key[at..at + 8].try_into().map_or(-1, i64::from_be_bytes);
        let revision = Self {
            main: number(0),
            sub: number(9),
        };
        if key[8] != SEPARATOR {
            return Err(Error::Malformed("invalid separator in bucket key"));
        }
        if revision.main < 0 || revision.sub < 0 {
            return Err(Error::Malformed("negative revision"));
        }
        if revision.sub > u32::MAX.into() {
            return Err(Error::Malformed("sub-revision out of range"));
        }
        Ok((revision, tombstone))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_etcds_bytes() {
        let first = Revision::new(2, 0);
        assert_eq!(
            first.plain_key().as_ref(),
            b"\0\0\0\0\0\0\0\x02_\0\0\0\0\0\0\0\0"
        );
        assert_eq!(
            first.tombstone_key().as_ref(),
            b"\0\0\0\0\0\0\0\x02_\0\0\0\0\0\0\0\0t"
        );
        assert_eq!(
            Revision::parse(first.tombstone_key().as_ref()).unwrap(),
            (first, true)
        );
        assert_eq!(
            Revision::parse(first.plain_key().as_ref()).unwrap(),
            (first, false)
        );
    }

    #[test]
    fn rejects_malformed_keys() {
        for key in [&b""[..], b"x", &[0; 17], &[0; 18], &[0xff; 17], &[0; 19]] {
            assert!(Revision::parse(key).is_err(), "{key:?}");
        }
    }

    #[test]
    fn rejects_revisions_out_of_range() {
        let key =
            |main: i64, sub: i64| [&main.to_be_bytes()[..], b"_", &sub.to_be_bytes()].concat();
        for (main, sub) in [(-1, 0), (1, -1), (1, 1 << 32)] {
            assert!(Revision::parse(&key(main, sub)).is_err(), "{main} {sub}");
        }
        assert!(Revision::parse(&key(0, u32::MAX.into())).is_ok());
    }
}
