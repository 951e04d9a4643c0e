//! Key ranges for `--prefix` and `--from-key`.

/// Returns the key and range end for `--prefix` or `--from-key`. An empty key means the start of
/// the keyspace.
pub fn open_range(mut key: Vec<u8>, is_prefix: bool) -> (Vec<u8>, Vec<u8>) {
    let end = if is_prefix && !key.is_empty() {
        client::prefix_end(&key).into()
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
    fn empty_key_starts_at_the_first_key() {
        assert_eq!(open_range(Vec::new(), true), (vec![0], vec![0]));
        assert_eq!(open_range(b"k".to_vec(), false), (b"k".to_vec(), vec![0]));
    }
}
