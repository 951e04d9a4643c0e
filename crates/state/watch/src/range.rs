//! The key range of a watcher.

use api::KeyRange;
use bytes::Bytes;

/// Returns the range of a create request, or `None` if it is empty. An empty key stands for the
/// smallest key.
///
/// The keys are copied, because slices of the request would keep its receive buffer alive as long as
/// the watcher.
pub(crate) fn watched_range(key: &[u8], range_end: &[u8]) -> Option<KeyRange> {
    let key = if key.is_empty() { b"\0" } else { key };
    let range = KeyRange::new(
        Bytes::copy_from_slice(key),
        Bytes::copy_from_slice(range_end),
    );
    (!range.is_empty()).then_some(range)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(key: &'static str, end: &'static str) -> Option<KeyRange> {
        watched_range(key.as_bytes(), end.as_bytes())
    }

    #[test]
    fn ranges_follow_the_conventions_of_requests() {
        let single = range("b", "").unwrap();
        assert!(single.contains(b"b") && !single.contains(b"b0") && !single.contains(b"a"));
        let span = range("b", "d").unwrap();
        assert!(span.contains(b"b") && span.contains(b"c\xff") && !span.contains(b"d"));
        let open = range("b", "\0").unwrap();
        assert!(open.contains(b"b") && open.contains(b"\xff\xff") && !open.contains(b"a"));
        assert!(range("", "\0").unwrap().contains(b"\0"));
        assert!(range("", "").unwrap().contains(b"\0"));
        assert_eq!(range("b", "b"), None);
        assert_eq!(range("b", "a"), None);
        // One zero byte means no upper bound, but two are an ordinary key below "b".
        assert_eq!(range("b", "\0\0"), None);
    }
}
