//! Lookups of many keys, whose leaves are read from the disk concurrently and without read-ahead.

use crate::bucket::Bucket;
use crate::error::{Error, corrupt};
use crate::format::{ELEMENT_LEN, MAX_DEPTH, PAGE_HEADER_LEN, PageId};
use crate::freelist::Span;
use crate::page::Page;
use crate::space::{NodeRef, Space, View};
use crate::split::MAX_UNSPLIT_ELEMENTS;

/// Maximum number of bytes in a request for adjacent leaves. The kernel may ignore any more.
const MAX_REQUEST_BYTES: usize = 128 << 10;
/// Maximum number of pages that are requested for larger records that may share a leaf with a wanted one.
const MAX_GUESSED_PAGES: u64 = 4;

/// Starts reading the leaves of `keys`, each of which comes with the expected length of its value.
pub(crate) fn request<K: AsRef<[u8]>>(
    bucket: &Bucket<'_>,
    keys: &[(K, usize)],
) -> Result<(), Error> {
    let space = bucket.space();
    let (NodeRef::Page(root), Some((first, _))) = (bucket.root(), keys.first()) else {
        return Ok(());
    };
    let (_, _, height) = descend(space, root, first.as_ref(), MAX_DEPTH)?;
    let mut spans: Vec<Span> = Vec::new();
    for (key, value_len) in keys {
        let bytes = PAGE_HEADER_LEN + ELEMENT_LEN + key.as_ref().len() + value_len;
        let len = bytes.div_ceil(space.page_size()) as u64;
        spans.push(likely_leaf(space, root, height, key.as_ref(), len)?);
    }
    spans.retain(|span| span.start < space.high_water());
    spans.sort_unstable_by_key(|span| span.start);
    let max_pages = (MAX_REQUEST_BYTES / space.page_size()) as u64;
    spans.dedup_by(|next, run| {
        let len = run.len.max(next.end() - run.start);
        let is_joined = next.start <= run.end() && len <= max_pages;
        if is_joined {
            run.len = len;
        }
        is_joined
    });
    for span in spans {
        space.request(span.start, span.len);
    }
    Ok(())
}

/// Returns the pages that the leaf of `key` is likely to take, if that record alone takes `len`.
///
/// Only the leaf has its length, and reading its first page separately would double the disk's
/// operations. But it ends before the next leaf, which a commit usually puts right behind it.
fn likely_leaf(
    space: &Space<'_>,
    root: PageId,
    height: usize,
    key: &[u8],
    len: u64,
) -> Result<Span, Error> {
    let (start, ..) = descend(space, root, key, height.saturating_sub(1))?;
    let parent = space.requested_page(start)?;
    if parent.is_leaf() || parent.count() == 0 {
        return Ok(Span { start, len });
    }
    let index = View::Page(parent).search_child(key)?;
    let start = parent.child(index)?;
    let next = parent.child((index + 1).min(parent.count() - 1))?;
    let distance = next.saturating_sub(start);
    let max_pages = (MAX_REQUEST_BYTES / space.page_size()) as u64;
    let among_equals = (len * MAX_UNSPLIT_ELEMENTS as u64).min(max_pages);
    let longest = among_equals.max(len + MAX_GUESSED_PAGES);
    let is_close = (len..=longest).contains(&distance);
    let len = if is_close { distance } else { len };
    Ok(Span { start, len })
}

/// Returns whether a bucket without uncommitted changes has all of the ascending `keys`. Afterwards the
/// page cache has their leaves.
pub(crate) fn has_all<K: AsRef<[u8]>>(bucket: &Bucket<'_>, keys: &[K]) -> Result<bool, Error> {
    let space = bucket.space();
    let (NodeRef::Page(root), Some(first)) = (bucket.root(), keys.first()) else {
        return leaf_has_all(&space.view(bucket.root())?, keys);
    };
    let (_, _, height) = descend(space, root, first.as_ref(), MAX_DEPTH)?;
    let mut groups = Vec::new();
    let mut rest = keys;
    while let [first, others @ ..] = rest {
        let (leaf, end, _) = descend(space, root, first.as_ref(), height)?;
        let is_in_leaf = |key: &&K| end.is_none_or(|end| key.as_ref() < end);
        let (group, after) = rest.split_at(1 + others.iter().take_while(is_in_leaf).count());
        space.request(leaf, 1);
        groups.push((leaf, group));
        rest = after;
    }
    for (leaf, _) in &groups {
        space.page_with_overflow_requested(*leaf)?;
    }
    for (leaf, group) in groups {
        if !leaf_has_all(&View::Page(space.page(leaf)?), group)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Implements [`crate::ReadTx::key_after_leaf`].
pub(crate) fn key_after_leaf<'a>(bucket: &Bucket<'a>, key: &[u8]) -> Option<&'a [u8]> {
    let NodeRef::Page(mut id) = bucket.root() else {
        return None;
    };
    let mut after = None;
    for _ in 0..MAX_DEPTH {
        let Ok((child, end, 1)) = descend(bucket.space(), id, key, 1) else {
            break;
        };
        id = child;
        after = end.or(after);
    }
    after.filter(|after| *after > key)
}

/// Descends towards `key` until a leaf, but by at most `levels`. Returns that page, the first key
/// after its range, and the number of levels. A page at the last permitted level is not accessed.
fn descend<'a>(
    space: &Space<'a>,
    mut id: PageId,
    key: &[u8],
    levels: usize,
) -> Result<(PageId, Option<&'a [u8]>, usize), Error> {
    let mut end = None;
    for level in 0..levels {
        let page: Page<'a> = space.requested_page(id)?;
        if page.is_leaf() {
            return Ok((id, end, level));
        }
        if page.count() == 0 {
            return Err(corrupt(id, "branch without children"));
        }
        let index = View::Page(page).search_child(key)?;
        if index + 1 < page.count() {
            end = Some(page.key(index + 1)?.0);
        }
        id = page.child(index)?;
    }
    Ok((id, end, levels))
}

/// A branch in place of `leaf` means that the tree is uneven, which no writer produces. Its keys
/// then count as missing.
fn leaf_has_all<K: AsRef<[u8]>>(leaf: &View<'_>, keys: &[K]) -> Result<bool, Error> {
    for key in keys {
        if !leaf.is_leaf() || !leaf.search(key.as_ref())?.1 {
            return Ok(false);
        }
    }
    Ok(true)
}
