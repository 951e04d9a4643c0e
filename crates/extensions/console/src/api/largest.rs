//! The children of a prefix by size. The index has them by name, so each page scans them all.

use std::cmp::Reverse;

use mvcc::{Child, KeyRanges, Page, Store};

/// Number of children that are taken from the index at a time.
const BATCH_LEN: usize = 10_000;
/// Maximum number of batches in a scan.
const MAX_BATCHES: usize = 25;
/// A page ends once its names have this many bytes.
const MAX_PAGE_BYTES: usize = 1 << 20;

/// The position of a child: the largest first, and equal ones by name.
fn rank(child: &Child) -> (Reverse<u64>, &[u8]) {
    (Reverse(child.usage.live_bytes), &child.name)
}

/// Lists up to `limit` children of `prefix` by size, after the cursor `from`, which is empty or the
/// `next` of the previous page. Also returns whether there are too many children to compare all.
pub(super) fn children(
    store: &Store,
    visible: &KeyRanges,
    prefix: &[u8],
    from: &[u8],
    limit: usize,
) -> (Page, bool) {
    let cursor = from.split_first_chunk();
    let after = cursor.map(|(bytes, name)| (Reverse(u64::from_be_bytes(*bytes)), name));
    let mut page = Page::default();
    let mut has_more = false;
    let mut unread = Some(bytes::Bytes::new());
    for _ in 0..MAX_BATCHES {
        let Some(start) = unread else { break };
        let batch = store.browser().children(visible, prefix, &start, BATCH_LEN);
        page.total = batch.total;
        unread = batch.next;
        let found = batch.children.into_iter();
        page.children
            .extend(found.filter(|child| Some(rank(child)) > after));
        page.children.sort_unstable_by(|a, b| rank(a).cmp(&rank(b)));
        let mut name_bytes = 0;
        let kept = page.children.iter().take(limit).take_while(|child| {
            let fits = name_bytes < MAX_PAGE_BYTES;
            name_bytes += child.name.len();
            fits
        });
        let kept = kept.count();
        has_more |= kept < page.children.len();
        page.children.truncate(kept);
    }
    let last = page.children.last().filter(|_| has_more);
    page.next = last.map(|last| {
        let bytes = last.usage.live_bytes.to_be_bytes();
        [&bytes[..], &last.name].concat().into()
    });
    (page, unread.is_some())
}
