//! Lease records. In the `lease` bucket, the key is the ID (8 bytes, big-endian) and the value is a
//! `leasepb.Lease`.

use api::leasepb;
use bytes::Bytes;
use prost::Message;

/// Returns the bucket key of a lease.
pub(crate) fn key(id: i64) -> [u8; 8] {
    id.to_be_bytes()
}

/// Encodes a lease record. TTLs are in seconds.
pub(crate) fn encode(id: i64, ttl: i64, remaining_ttl: i64) -> Bytes {
    leasepb::Lease {
        id,
        ttl,
        remaining_ttl,
    }
    .encode_to_vec()
    .into()
}

/// Decodes a record as (ID, TTL, remaining TTL). Returns `None` if it is malformed or its ID does
/// not match the key.
pub(crate) fn decode(key: &[u8], value: &[u8]) -> Option<(i64, i64, i64)> {
    let lease = leasepb::Lease::decode(value).ok()?;
    if key != self::key(lease.id) || lease.id == 0 {
        return None;
    }
    Some((lease.id, lease.ttl, lease.remaining_ttl))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_etcds_bytes() {
        // As written by `etcdctl lease grant` for ID 0x1234 and 60 s: fields 1 and 2, but not 3.
        assert_eq!(&encode(0x1234, 60, 0)[..], [0x08, 0xb4, 0x24, 0x10, 0x3c]);
        assert_eq!(&encode(1, 60, 7)[..], [0x08, 0x01, 0x10, 0x3c, 0x18, 0x07]);
        assert_eq!(key(-2), [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xfe]);
    }

    #[test]
    fn rejects_malformed_records() {
        let value = encode(5, 60, 0);
        assert_eq!(decode(&key(5), &value), Some((5, 60, 0)));
        assert_eq!(decode(&key(6), &value), None);
        assert_eq!(decode(b"", &value), None);
        assert_eq!(decode(&key(5), &[0x08]), None);
        assert_eq!(decode(&key(0), b""), None);
    }
}
