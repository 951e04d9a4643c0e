//! Position of the database in the Raft log.

use bytes::Bytes;

/// Keys of the `meta` bucket that are written only when a batch is sealed.
pub(crate) const CONSISTENT_INDEX: &[u8] = b"consistent_index";
pub(crate) const TERM: &[u8] = b"term";
/// Key in the `meta` bucket that holds the conf state as JSON.
pub const CONF_STATE: &[u8] = b"confState";
/// Key of the storage version. Written like any other key, but excluded from the Maintenance hash.
pub(crate) const STORAGE_VERSION: &[u8] = b"storageVersion";

/// The last Raft entry whose effects a database state contains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// Index of the entry.
    pub index: u64,
    /// Term of the entry, or 0 if unknown (databases older than 3.5 do not store it).
    pub term: u64,
}

impl Position {
    /// Returns the records for the `meta` bucket, which must be committed together with their data.
    /// Zero values are omitted: readers take index 0 to mean "never saved".
    pub fn records(self) -> impl Iterator<Item = (&'static [u8], Bytes)> {
        [(CONSISTENT_INDEX, self.index), (TERM, self.term)]
            .into_iter()
            .filter(|(_, number)| *number != 0)
            .map(|(key, number)| (key, Bytes::copy_from_slice(&number.to_be_bytes())))
    }

    /// Parses the stored records. Returns `None` if no index was ever saved.
    pub fn parse(index: Option<&[u8]>, term: Option<&[u8]>) -> Option<Self> {
        let number = |bytes: Option<&[u8]>| {
            bytes
                .and_then(|b| b.try_into().ok())
                .map(u64::from_be_bytes)
        };
        let index = number(index).filter(|index| *index != 0)?;
        Some(Self {
            index,
            term: number(term).unwrap_or(0),
        })
    }
}

/// Returns whether this record may only be written together with a batch's position.
pub(crate) fn is_reserved(bucket: crate::Bucket, key: &[u8]) -> bool {
    bucket == crate::Bucket::Meta && (key == CONSISTENT_INDEX || key == TERM || key == CONF_STATE)
}
