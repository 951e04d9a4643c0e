//! The parsed form of a key-value pair.

use bytes::Bytes;

/// One revision of a key. See [`crate::RawKv`] for the form in which it is stored and sent.
///
/// Its encoding is canonical (fields in number order, zero values omitted). The hashes that members
/// compare depend on this.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct KeyValue {
    /// The key; never empty in a stored record.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The revision at which the key was created; 0 in a tombstone.
    #[prost(int64, tag = "2")]
    pub create_revision: i64,
    /// The revision of the change that this record describes.
    #[prost(int64, tag = "3")]
    pub mod_revision: i64,
    /// The number of puts since the key was created, starting at 1; 0 in a tombstone.
    #[prost(int64, tag = "4")]
    pub version: i64,
    /// The stored value.
    #[prost(bytes = "bytes", tag = "5")]
    pub value: Bytes,
    /// Lease the key is attached to; 0 means none.
    #[prost(int64, tag = "6")]
    pub lease: i64,
}
