//! Page usage statistics of a bucket.

use crate::bucket::Bucket;
use crate::error::{Error, corrupt};
use crate::format::{ELEMENT_BUCKET, ELEMENT_LEN, MAX_DEPTH, PAGE_HEADER_LEN};
use crate::space::{NodeRef, View};
use crate::sweep::Sweep;

/// Page usage of a bucket, including its nested buckets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BucketStats {
    /// Branch pages, not counting their overflow.
    pub branches: u64,
    /// Overflow pages of branch pages.
    pub branch_overflow: u64,
    /// Leaf pages, not counting their overflow.
    pub leaves: u64,
    /// Overflow pages of leaf pages.
    pub leaf_overflow: u64,
    /// Keys, including those that name buckets.
    pub keys: u64,
    /// Depth of the tree plus the depth of its deepest nested bucket.
    pub depth: u64,
    /// Bytes allocated to branch pages.
    pub branch_allocated: u64,
    /// Bytes used in branch pages.
    pub branch_used: u64,
    /// Bytes allocated to leaf pages.
    pub leaf_allocated: u64,
    /// Bytes used in leaf pages.
    pub leaf_used: u64,
    /// Buckets, including this one.
    pub buckets: u64,
    /// Inline buckets, which have no page of their own.
    pub inline_buckets: u64,
    /// Bytes used by inline buckets.
    pub inline_used: u64,
}

impl BucketStats {
    /// Adds the statistics of another bucket. The depth becomes the greater of the two.
    pub fn add(&mut self, other: &Self) {
        self.branches += other.branches;
        self.branch_overflow += other.branch_overflow;
        self.leaves += other.leaves;
        self.leaf_overflow += other.leaf_overflow;
        self.keys += other.keys;
        self.depth = self.depth.max(other.depth);
        self.branch_allocated += other.branch_allocated;
        self.branch_used += other.branch_used;
        self.leaf_allocated += other.leaf_allocated;
        self.leaf_used += other.leaf_used;
        self.buckets += other.buckets;
        self.inline_buckets += other.inline_buckets;
        self.inline_used += other.inline_used;
    }
}

impl Bucket<'_> {
    /// Computes statistics by visiting every page of the bucket. Fails if a page is corrupt.
    pub fn stats(&self) -> Result<BucketStats, Error> {
        self.stats_within(MAX_DEPTH, &mut 0, &mut Sweep::default())
    }

    /// Computes statistics for at most `levels` levels of nesting. `seen` counts visited pages; a
    /// count above the file's page count indicates a cycle.
    fn stats_within(
        &self,
        levels: usize,
        seen: &mut u64,
        sweep: &mut Sweep,
    ) -> Result<BucketStats, Error> {
        let mut stats = BucketStats {
            buckets: 1,
            ..BucketStats::default()
        };
        let levels = levels
            .checked_sub(1)
            .ok_or(corrupt(0, "buckets too deep"))?;
        let mut nested = BucketStats::default();
        let mut buffer = Vec::new();
        let mut todo = vec![(self.root(), 1)];
        while let Some((node, depth)) = todo.pop() {
            let view = match node {
                NodeRef::Page(id) => match sweep.copy_of_leaf(self.space(), id, &mut buffer) {
                    Some(leaf) => View::Page(leaf),
                    None => View::Page(sweep.page(self.space(), id)?),
                },
                other => self.space().view(other)?,
            };
            let inline = matches!(node, NodeRef::Inline(_));
            *seen += u64::from(!inline);
            if *seen > self.space().high_water() || depth > MAX_DEPTH {
                return Err(corrupt(view.page_id(), "multiple references"));
            }
            stats.depth = stats.depth.max(depth as u64);
            stats.count_page(&view, inline, self.space().page_size())?;
            if !view.is_leaf() {
                // Unlike `view`, this outlives the buffer's content.
                let branch = self.space().view(node)?;
                // The first child is visited first, which is the direction of the read-ahead.
                for i in (0..branch.count()).rev() {
                    todo.push((branch.child(i)?, depth + 1));
                }
                continue;
            }
            for i in 0..view.count() {
                let element = view.element(i)?;
                if element.flags & ELEMENT_BUCKET != 0 {
                    let inner = Bucket::from_value(*self.space(), element)?;
                    nested.add(&inner.stats_within(levels, seen, sweep)?);
                }
            }
        }
        let depth = stats.depth + nested.depth;
        stats.add(&nested);
        stats.depth = depth;
        Ok(stats)
    }
}

impl BucketStats {
    fn count_page(&mut self, view: &View<'_>, inline: bool, page_size: usize) -> Result<(), Error> {
        let mut used = (PAGE_HEADER_LEN + view.count() * ELEMENT_LEN) as u64;
        for i in 0..view.count() {
            used += if view.is_leaf() {
                let element = view.element(i)?;
                (element.key.len() + element.value.len()) as u64
            } else {
                view.key(i)?.len() as u64
            };
        }
        if view.is_leaf() {
            self.keys += view.count() as u64;
        }
        if inline {
            self.inline_buckets += 1;
            self.inline_used += used;
            return Ok(());
        }
        let allocated = match view {
            View::Page(page) => page.len() as u64,
            // In-memory nodes are only assigned pages at commit.
            View::Node(..) => page_size as u64,
        };
        let overflow = allocated / page_size as u64 - 1;
        if view.is_leaf() {
            self.leaves += 1;
            self.leaf_overflow += overflow;
            self.leaf_allocated += allocated;
            self.leaf_used += used;
        } else {
            self.branches += 1;
            self.branch_overflow += overflow;
            self.branch_allocated += allocated;
            self.branch_used += used;
        }
        Ok(())
    }
}
