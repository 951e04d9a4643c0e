//! Key ranges for `--prefix` and `--from-key`.

/// Returns the range end that covers all keys with this prefix.
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end;
        }
    }
    // There is no upper bound; `\0` means the end of the keyspace.
    b"\0".to_vec()
}

/// Returns the key and range end for `--prefix` or `--from-key`. An empty key means the start of
/// the keyspace.
pub fn open_range(mut key: Vec<u8>, is_prefix: bool) -> (Vec<u8>, Vec<u8>) {
    let end = if is_prefix && !key.is_empty() {
        prefix_end(&key)
    } else {
        b"\0".to_vec()
    };
    if key.is_empty() {
        key.push(0);
    }
    (key, end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_range_ends() {
        for (prefix, end) in [
            (&b"a"[..], &b"b"[..]),
            (b"a\xff", b"b"),
            (b"\xff\xff", b"\0"),
            (b"", b"\0"),
        ] {
            assert_eq!(prefix_end(prefix), end);
        }
        assert_eq!(open_range(Vec::new(), true), (vec![0], vec![0]));
        assert_eq!(open_range(b"k".to_vec(), false), (b"k".to_vec(), vec![0]));
    }
}
