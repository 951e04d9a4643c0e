//! Splitting: divides the elements of a node among pages.
//!
//! The file must not reach a quota sooner than etcd's, so the parts are those of Go's bbolt, or take
//! fewer pages. Large values share leaves too. With a leaf each, a deletion would rewrite no neighbor,
//! but those rewrites are what joins short free runs and merges the small leaves between large values.

use crate::format::{MAX_ELEMENTS, PAGE_HEADER_LEN};

/// Go's bbolt does not split a node of this many elements, however large they are.
pub(crate) const MAX_UNSPLIT_ELEMENTS: usize = 4;

/// The end index of a part, and its size in bytes with the page header.
pub(crate) type Part = (usize, usize);

/// The elements of one node.
pub(crate) struct Splitter {
    /// For each index and for the end, the bytes of all earlier elements.
    offsets: Vec<usize>,
    page_size: usize,
}

impl Splitter {
    /// Takes the size of each element, with its header.
    pub(crate) fn new(sizes: impl ExactSizeIterator<Item = usize>, page_size: usize) -> Self {
        let mut offsets = Vec::with_capacity(sizes.len() + 1);
        let mut offset = 0;
        offsets.push(offset);
        for size in sizes {
            offset += size;
            offsets.push(offset);
        }
        Self { offsets, page_size }
    }

    fn count(&self) -> usize {
        self.offsets.len() - 1
    }

    /// Returns the size of a node with the elements from `start` to `end`.
    fn bytes(&self, start: usize, end: usize) -> usize {
        PAGE_HEADER_LEN + self.offsets[end] - self.offsets[start]
    }

    /// Returns whether the node needs no split.
    pub(crate) fn fits_a_page(&self) -> bool {
        self.end_within(0, self.page_size) == self.count()
    }

    /// Returns the end of the longest part from `start` that takes at most `limit` bytes.
    fn end_within(&self, start: usize, limit: usize) -> usize {
        let last_offset = self.offsets[start] + limit.saturating_sub(PAGE_HEADER_LEN);
        let end = self.offsets.partition_point(|it| *it <= last_offset) - 1;
        end.min(start + MAX_ELEMENTS)
    }

    /// Returns the end of the part from `start` that fills the fraction `fill` of a page. It has at
    /// least two elements, and takes the whole remainder if that fits into a page.
    fn filled_end(&self, start: usize, fill: f64) -> usize {
        let count = self.count();
        if self.end_within(start, self.page_size) == count {
            return count;
        }
        let limit = (self.page_size as f64 * fill.clamp(0.1, 1.0)) as usize;
        self.end_within(start, limit).max(start + 2).min(count)
    }

    /// Builds the parts, given the end of the part that begins at an index.
    fn parts(&self, end_of: impl Fn(usize) -> usize) -> Vec<Part> {
        let mut parts = Vec::new();
        let mut start = 0;
        loop {
            let end = end_of(start);
            parts.push((end, self.bytes(start, end)));
            if end == self.count() {
                return parts;
            }
            start = end;
        }
    }

    /// Splits a branch. No part has a single child, on which Go's bbolt panics.
    pub(crate) fn branch(&self, fill: f64) -> Vec<Part> {
        self.parts(|start| {
            let end = self.filled_end(start, fill);
            let strands_a_child = end + 1 == self.count();
            match (strands_a_child, end - start) {
                (false, _) => end,
                (true, 3..) => end - 1,
                (true, _) => self.count(),
            }
        })
    }

    /// Splits a leaf that has only grown.
    pub(crate) fn grown_leaf(&self, fill: f64) -> Vec<Part> {
        self.parts(|start| self.filled_end(start, fill))
    }

    /// Splits a leaf that has lost elements, or was merged from several.
    ///
    /// Go's bbolt merges in a random order, and ends with leaves of one page or of two to four elements.
    /// This takes the fewest pages that such leaves allow.
    pub(crate) fn shrunk_leaf(&self) -> Vec<Part> {
        let count = self.count();
        if self.fits_a_page() || count == 1 {
            return self.parts(|_| count);
        }
        // For each start, the fewest pages of the remaining elements, and the end of their first part.
        let mut best: Vec<Option<(usize, usize)>> = vec![None; count + 1];
        best[count] = Some((0, count));
        for start in (0..count).rev() {
            let with_rest = |end: usize| {
                let (rest, _) = best[end]?;
                Some((self.bytes(start, end).div_ceil(self.page_size) + rest, end))
            };
            let choice = self.possible_ends(start).filter_map(with_rest).min();
            best[start] = choice;
        }
        self.parts(|start| best[start].map_or(count, |(_, end)| end))
    }

    /// Returns where a leaf from `start` may end in [`Self::shrunk_leaf`].
    fn possible_ends(&self, start: usize) -> impl Iterator<Item = usize> {
        let full_page = self.end_within(start, self.page_size);
        // One element less avoids a last leaf with a single one.
        let one_page = [full_page.saturating_sub(1), full_page];
        let few = start + 2..=self.count().min(start + MAX_UNSPLIT_ELEMENTS);
        // As in Go's bbolt, every leaf that results from a merge has at least two elements.
        few.chain(one_page).filter(move |end| *end > start + 1)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PAGE: usize = 4096;

    fn lens(sizes: &[usize], split: impl Fn(&Splitter) -> Vec<Part>) -> Vec<usize> {
        let mut start = 0;
        let mut lens = Vec::new();
        for (end, bytes) in split(&Splitter::new(sizes.iter().copied(), PAGE)) {
            let expected = PAGE_HEADER_LEN + sizes[start..end].iter().sum::<usize>();
            assert_eq!(bytes, expected);
            lens.push(end - start);
            start = end;
        }
        assert_eq!(start, sizes.len());
        lens
    }

    fn grown(sizes: &[usize], fill: f64) -> Vec<usize> {
        lens(sizes, |it| it.grown_leaf(fill))
    }

    fn shrunk(sizes: &[usize]) -> Vec<usize> {
        lens(sizes, Splitter::shrunk_leaf)
    }

    fn branch(sizes: &[usize], fill: f64) -> Vec<usize> {
        lens(sizes, |it| it.branch(fill))
    }

    fn pages(mut sizes: &[usize], lens: &[usize]) -> usize {
        let pages_of = |len: &usize| {
            let part = sizes.split_off(..*len).unwrap();
            (PAGE_HEADER_LEN + part.iter().sum::<usize>()).div_ceil(PAGE)
        };
        lens.iter().map(pages_of).sum()
    }

    /// A model of the leaves that etcd makes of one node.
    fn etcd(mut sizes: &[usize]) -> Vec<usize> {
        let bytes = |part: &[usize]| PAGE_HEADER_LEN + part.iter().sum::<usize>();
        let mut lens = Vec::new();
        while sizes.len() > MAX_UNSPLIT_ELEMENTS && bytes(sizes) >= PAGE {
            let is_full = |len: &usize| bytes(&sizes[..=*len]) > PAGE * 9 / 10;
            let longest = sizes.len() - 3;
            let len = (2..longest).find(is_full).unwrap_or(longest);
            lens.push(len);
            sizes = &sizes[len..];
        }
        lens.push(sizes.len());
        lens
    }

    #[test]
    fn node_that_fits_a_page_is_not_split() {
        assert_eq!(grown(&[], 0.5), [0]);
        assert_eq!(shrunk(&[]), [0]);
        assert_eq!(grown(&[1020; 4], 0.1), [4]);
    }

    #[test]
    fn split_respects_fill_percent_until_remainder_fits() {
        assert_eq!(grown(&[102; 41], 0.5), [19, 22]);
        assert_eq!(grown(&[102; 100], 0.9), [35, 35, 30]);
        assert_eq!(branch(&[102; 100], 1.0), [40, 40, 20]);
    }

    #[test]
    fn large_elements_share_their_leaves() {
        for size in [12_200, 15_000, 1_000_000] {
            assert_eq!(grown(&[size; 4], 0.5), [2, 2]);
            assert_eq!(shrunk(&[size; 3]), [3]);
        }
        assert_eq!(grown(&[5_000; 5], 0.5), [2, 2, 1]);
        assert_eq!(grown(&[15_000, 300, 300, 15_000], 0.5), [2, 2]);
    }

    #[test]
    fn merged_elements_just_above_half_a_page_share_their_pages() {
        assert_eq!(shrunk(&[2_150; 9]), [3, 3, 3]);
    }

    #[test]
    fn no_branch_is_left_with_one_child() {
        assert_eq!(branch(&[2_000; 5], 0.5), [2, 3]);
        assert_eq!(branch(&[1_000; 7], 1.0), [4, 3]);
        assert_eq!(branch(&[1_360; 4], 1.0), [2, 2]);
        assert_eq!(branch(&[30_000; 3], 0.5), [3]);
        assert_eq!(branch(&[30_000; 2], 0.5), [2]);
    }

    /// Draws the sizes of a pattern that repeats, in which a bad choice cannot average out.
    fn repeated_sizes() -> impl Strategy<Value = Vec<usize>> {
        let size = prop_oneof![20..1_000_usize, 1_000..20_000_usize];
        prop::collection::vec(size, 1..6).prop_map(|pattern| pattern.repeat(60))
    }

    proptest! {
        #[test]
        fn appended_leaves_are_those_of_etcd(sizes in repeated_sizes()) {
            let ours = grown(&sizes, 0.9);
            let theirs = etcd(&sizes);
            // The last two leaves may differ, because etcd leaves at least three elements in its last one.
            prop_assert!(ours.starts_with(&theirs[..theirs.len().saturating_sub(2)]));
        }

        #[test]
        fn merged_leaves_stay_within_a_tenth_of_etcds(sizes in repeated_sizes(), group in 2..9_usize) {
            let ours = pages(&sizes, &shrunk(&sizes));
            let merged = sizes.chunks(group * 3).map(|node| pages(node, &etcd(node)));
            prop_assert!(9 * (ours - 1) <= 10 * merged.sum::<usize>());
        }
    }
}
