//! Listings that the index does not have: the children of a prefix by size, and only the live ones.

use std::cmp::Reverse;

use bytes::Bytes;
use mvcc::{Child, KeyRanges, Page, Store};

/// Number of children that are taken from the index at a time.
const BATCH_LEN: usize = 10_000;
/// Maximum number of batches in a scan.
const MAX_BATCHES: usize = 25;
/// Maximum number of pages that one search for live children reads.
const MAX_SEARCHED_PAGES: usize = 100;
/// A page ends once its names have this many bytes.
const MAX_PAGE_BYTES: usize = 1 << 20;

/// The position of a child: the largest first, and equal ones by name.
fn rank(child: &Child) -> (Reverse<u64>, &[u8]) {
    (Reverse(child.usage.live_bytes), &child.name)
}

/// Lists up to `limit` children of `prefix` by size, after the cursor `from`, which is empty or the
/// `next` of the previous page. Each page scans them all. Also returns whether there are too many
/// for that.
pub(super) fn by_size(
    store: &Store,
    visible: &KeyRanges,
    prefix: &[u8],
    from: &[u8],
    limit: usize,
    is_wanted: impl Fn(&Child) -> bool,
) -> (Page, bool) {
    let cursor = from.split_first_chunk();
    let after = cursor.map(|(bytes, name)| (Reverse(u64::from_be_bytes(*bytes)), name));
    let mut page = Page::default();
    let mut has_more = false;
    let mut unread = Some(Bytes::new());
    for _ in 0..MAX_BATCHES {
        let Some(start) = unread else { break };
        let batch = store.browser().children(visible, prefix, &start, BATCH_LEN);
        page.total = batch.total;
        unread = batch.next;
        let found = batch.children.into_iter().filter(&is_wanted);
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

/// Lists about `limit` children of `prefix` that have live keys, starting at the key `from`. Among
/// very many deleted children, the page ends early and may be empty.
pub(super) fn live(
    store: &Store,
    visible: &KeyRanges,
    prefix: &[u8],
    from: &[u8],
    limit: usize,
) -> Page {
    let mut page = Page {
        next: Some(Bytes::copy_from_slice(from)),
        ..Page::default()
    };
    for _ in 0..MAX_SEARCHED_PAGES {
        let Some(start) = &page.next else { break };
        let batch = store.browser().children(visible, prefix, start, limit);
        page.total = batch.total;
        page.next = batch.next;
        let found = batch.children.into_iter();
        page.children.extend(found.filter(is_live));
        let name_bytes: usize = page.children.iter().map(|child| child.name.len()).sum();
        if page.children.len() >= limit || name_bytes >= MAX_PAGE_BYTES {
            break;
        }
    }
    page
}

pub(super) fn is_live(child: &Child) -> bool {
    child.usage.keys > 0
}
