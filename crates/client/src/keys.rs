//! Key ranges and shorthand request constructors.

use api::etcdserverpb::range_request::{SortOrder, SortTarget};
use api::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};
use bytes::Bytes;

/// Returns the range end for all keys with `prefix`. For the empty prefix the range must also start
/// at `\0`, which [`prefix_range`] handles.
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    api::namespace::prefix_end(prefix)
}

/// Returns the key and range end for all keys with `prefix`.
pub fn prefix_range(prefix: impl Into<Bytes>) -> (Bytes, Bytes) {
    let prefix = prefix.into();
    let end = prefix_end(&prefix);
    if prefix.is_empty() {
        (Bytes::from_static(b"\0"), end)
    } else {
        (prefix, end)
    }
}

/// Builds a request that reads a key.
pub fn get(key: impl Into<Bytes>) -> RangeRequest {
    RangeRequest {
        key: key.into(),
        ..Default::default()
    }
}

/// Builds a request that reads all keys with `prefix`.
pub fn get_prefix(prefix: impl Into<Bytes>) -> RangeRequest {
    let (key, range_end) = prefix_range(prefix);
    RangeRequest {
        key,
        range_end,
        ..Default::default()
    }
}

/// Builds a request that writes a key.
pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> PutRequest {
    PutRequest {
        key: key.into(),
        value: value.into(),
        ..Default::default()
    }
}

/// Builds a request that deletes a key.
pub fn delete(key: impl Into<Bytes>) -> DeleteRangeRequest {
    DeleteRangeRequest {
        key: key.into(),
        ..Default::default()
    }
}

/// Builds a request that deletes all keys with `prefix`.
pub fn delete_prefix(prefix: impl Into<Bytes>) -> DeleteRangeRequest {
    let (key, range_end) = prefix_range(prefix);
    DeleteRangeRequest {
        key,
        range_end,
        ..Default::default()
    }
}

/// Builds a request for the key with the lowest create revision under `prefix`.
pub(crate) fn get_oldest(prefix: Bytes) -> RangeRequest {
    RangeRequest {
        limit: 1,
        sort_order: SortOrder::Ascend.into(),
        sort_target: SortTarget::Create.into(),
        ..get_prefix(prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_ranges_match_go_client() {
        for (prefix, key, end) in [
            (&b"a"[..], &b"a"[..], &b"b"[..]),
            (b"a\xff", b"a\xff", b"b"),
            (b"\xff\xff", b"\xff\xff", b"\0"),
            (b"", b"\0", b"\0"),
        ] {
            let (got_key, got_end) = prefix_range(prefix);
            assert_eq!((&*got_key, &*got_end), (key, end), "{prefix:?}");
        }
    }
}
