//! Records of the `key` bucket, which are encoded key-value pairs.
//!
//! The encoding is canonical (fields in numeric order, minimal varints, no zero fields), because
//! members compare hashes over it. One allocation serves as the bucket record, the cached value,
//! the event and the response payload.

use api::RawKv;
use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};

use crate::Error;

fn number_len(number: i64) -> usize {
    if number == 0 {
        0
    } else {
        1 + encoded_len_varint(number as u64)
    }
}

fn push_number(out: &mut Vec<u8>, tag: u8, number: i64) {
    if number != 0 {
        out.push(tag);
        encode_varint(number as u64, out);
    }
}

fn bytes_len(bytes: &[u8]) -> usize {
    if bytes.is_empty() {
        0
    } else {
        1 + encoded_len_varint(bytes.len() as u64) + bytes.len()
    }
}

fn push_bytes(out: &mut Vec<u8>, tag: u8, bytes: &[u8]) {
    if !bytes.is_empty() {
        out.push(tag);
        encode_varint(bytes.len() as u64, out);
        out.extend_from_slice(bytes);
    }
}

const KEY: u8 = 0x0a;
const CREATE: u8 = 0x10;
const MOD: u8 = 0x18;
const VERSION: u8 = 0x20;
const VALUE: u8 = 0x2a;
const LEASE: u8 = 0x30;

/// An encoded record and a slice of its key.
pub(crate) struct Encoded {
    /// The whole pair.
    pub kv: RawKv,
    /// The key, sharing the pair's memory.
    pub key: Bytes,
}

/// Returns the length of a put without value and lease.
pub(crate) fn bare_len(key: &[u8], create: i64, modified: i64, version: i64) -> usize {
    bytes_len(key) + number_len(create) + number_len(modified) + number_len(version)
}

/// Encodes a put into an allocation of the exact size.
pub(crate) fn encode_put(fields: Parsed<'_>, modified: i64, value: &[u8]) -> Encoded {
    let kv = encode_pair(fields, modified, value);
    let key_end = bytes_len(fields.key);
    let key = kv.encoded().slice(key_end - fields.key.len()..key_end);
    Encoded { kv, key }
}

/// Like [`encode_put`] without the key, whose shared reference costs a second allocation.
pub(crate) fn encode_pair(fields: Parsed<'_>, modified: i64, value: &[u8]) -> RawKv {
    let Parsed {
        key,
        create,
        version,
        lease,
    } = fields;
    let size = bare_len(key, create, modified, version) + bytes_len(value) + number_len(lease);
    let mut out = Vec::with_capacity(size);
    push_bytes(&mut out, KEY, key);
    push_number(&mut out, CREATE, create);
    push_number(&mut out, MOD, modified);
    push_number(&mut out, VERSION, version);
    push_bytes(&mut out, VALUE, value);
    push_number(&mut out, LEASE, lease);
    debug_assert_eq!(out.len(), size, "the size was computed exactly");
    RawKv::from_encoded(out.into())
}

/// Encodes the pair of a deletion's event: the key and the mod revision.
pub(crate) fn encode_delete(key: &[u8], modified: i64) -> Encoded {
    encode_put(
        Parsed {
            key,
            ..Parsed::default()
        },
        modified,
        b"",
    )
}

/// Returns the length of a key's tombstone. It holds only the key, and so is a prefix of the pair
/// of [`encode_delete`].
pub(crate) fn tombstone_len(key: &[u8]) -> usize {
    bytes_len(key)
}

/// The fields of a stored record that the index needs, parsed without allocating.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Parsed<'a> {
    /// The user's key.
    pub key: &'a [u8],
    /// The create revision; 0 in a tombstone.
    pub create: i64,
    /// The version; 0 in a tombstone.
    pub version: i64,
    /// The ID of the attached lease, or 0.
    pub lease: i64,
}

/// Parses a stored record. Unknown fields are skipped, and the last occurrence of a field wins.
pub fn parse(record: &[u8]) -> Result<Parsed<'_>, Error> {
    parse_with_value(record).map(|(parsed, _)| parsed)
}

/// Like [`parse`], but also returns the value.
pub(crate) fn parse_with_value(mut rest: &[u8]) -> Result<(Parsed<'_>, &[u8]), Error> {
    let mut parsed = Parsed::default();
    let mut value = &rest[..0];
    while !rest.is_empty() {
        let tag = varint(&mut rest)?;
        match (tag >> 3, tag & 7) {
            (1, 2) => parsed.key = length_delimited(&mut rest)?,
            (2, 0) => parsed.create = varint(&mut rest)? as i64,
            (4, 0) => parsed.version = varint(&mut rest)? as i64,
            (5, 2) => value = length_delimited(&mut rest)?,
            (6, 0) => parsed.lease = varint(&mut rest)? as i64,
            (1 | 2 | 4 | 6 | 0, _) => return Err(MALFORMED),
            (_, 0) => drop(varint(&mut rest)?),
            (_, 1) => skip(&mut rest, 8)?,
            (_, 2) => drop(length_delimited(&mut rest)?),
            (_, 5) => skip(&mut rest, 4)?,
            _ => return Err(MALFORMED),
        }
    }
    Ok((parsed, value))
}

const MALFORMED: Error = Error::Malformed("record is not a valid key-value pair");

fn varint(rest: &mut &[u8]) -> Result<u64, Error> {
    decode_varint(rest).map_err(|_| MALFORMED)
}

fn length_delimited<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], Error> {
    let len = usize::try_from(varint(rest)?).map_err(|_| MALFORMED)?;
    let (bytes, after) = rest.split_at_checked(len).ok_or(MALFORMED)?;
    *rest = after;
    Ok(bytes)
}

fn skip(rest: &mut &[u8], len: usize) -> Result<(), Error> {
    *rest = rest.get(len..).ok_or(MALFORMED)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use api::mvccpb::KeyValue;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn first_put_of_an_empty_store_has_etcds_bytes() {
        let fields = Parsed {
            key: b"key1",
            create: 2,
            version: 1,
            lease: 0,
        };
        let put = encode_put(fields, 2, b"val1");
        assert_eq!(
            put.kv.encoded()[..],
            *b"\x0a\x04key1\x10\x02\x18\x02\x20\x01\x2a\x04val1"
        );
        assert_eq!(put.key, "key1");
    }

    #[test]
    fn a_tombstone_holds_the_key_only() {
        let event = encode_delete(b"key1", 7);
        let tombstone = &event.kv.encoded()[..tombstone_len(b"key1")];
        assert_eq!(tombstone, b"\x0a\x04key1");
        assert_eq!(event.kv.mod_revision(), 7);
        assert_eq!(event.key, "key1");
    }

    #[test]
    fn an_empty_record_is_the_empty_key() {
        assert_eq!(parse(b"").unwrap(), Parsed::default());
    }

    proptest! {
        #[test]
        fn encoding_matches_protobuf(
            key in proptest::collection::vec(any::<u8>(), 0..200),
            value in proptest::collection::vec(any::<u8>(), 0..200),
            create in any::<i64>(), modified in any::<i64>(), version in 0..300_i64, lease in any::<i64>(),
        ) {
            let kv = KeyValue {
                key: Bytes::from(key.clone()), create_revision: create, mod_revision: modified, version,
                value: Bytes::from(value.clone()), lease,
            };
            let expected = Parsed { key: &key, create, version, lease };
            let put = encode_put(expected, modified, &value);
            prop_assert_eq!(&put.kv, &RawKv::from(&kv));
            prop_assert_eq!(&put.key[..], &key[..]);
            prop_assert_eq!(parse(put.kv.encoded()).unwrap(), expected);
            prop_assert_eq!(parse_with_value(put.kv.encoded()).unwrap().1, &value[..]);
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            let _ = parse(&bytes);
        }
    }
}
