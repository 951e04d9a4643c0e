//! Upper bounds on the growth of the file, for a caller that enforces a quota.
//!
//! [`Additions`] summarize what a commit will add, and a [`Demand`] bounds the pages that it will
//! allocate. [`Room`] has what the file offers for them. A count of its free pages would not do,
//! because each node needs a *run* of consecutive ones.
//!
//! The bounds follow from the rules in [`crate::split`], and a property test compares them with real
//! commits. They leave out a stored freelist, which alternates between two places.

use std::ops::Add;

use crate::bucket::Bucket;
use crate::changes::{Changes, ROOT_BUCKET};
use crate::error::{Error, corrupt};
use crate::format::{ELEMENT_LEN, MAX_DEPTH, PAGE_HEADER_LEN};
use crate::freelist::Freelist;
use crate::spill::{self, Allocator};

/// The pages for one small change in any place: a path of four levels, each of which may split.
const PAGES_PER_SCATTERED_CHANGE: u64 = 8;
/// The pages that every commit writes: the list of buckets, and one for the caller's bookkeeping.
const PAGES_PER_COMMIT: u64 = 4;
/// The bytes of all branch levels together for each new leaf. Its own entry takes at most 48.
const BRANCH_BYTES_PER_LEAF: u64 = 64;

/// The changes of a commit that may need new pages.
///
/// *Records* are appended to one bucket, which has keys of up to 32 bytes and a fill factor of at least
/// 0.9. *Scattered changes* are small ones in any other place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Additions {
    records: u64,
    /// The size of all records. This and `largest` include the elements' headers.
    bytes: u64,
    largest: u64,
    scattered: u64,
}

impl Additions {
    /// Returns one record, whose key and value together have at most `len` bytes.
    pub fn record(len: usize) -> Self {
        let bytes = (ELEMENT_LEN + len) as u64;
        Self {
            records: 1,
            bytes,
            largest: bytes,
            scattered: 0,
        }
    }

    /// Returns `count` records of unknown sizes, which take `bytes` with their elements' headers.
    pub fn records(count: u64, bytes: u64) -> Self {
        Self {
            records: count,
            bytes,
            largest: bytes,
            scattered: 0,
        }
    }

    /// Returns one scattered change.
    pub fn scattered_change() -> Self {
        Self {
            scattered: 1,
            ..Self::default()
        }
    }

    /// Returns a bound on whichever of the two is added.
    pub fn or(self, other: Self) -> Self {
        Self {
            records: self.records.max(other.records),
            bytes: self.bytes.max(other.bytes),
            scattered: self.scattered.max(other.scattered),
            ..self + other
        }
    }

    /// Returns whether nothing is added.
    pub fn is_empty(self) -> bool {
        self.records == 0 && self.scattered == 0
    }

    /// Returns the size of the records in bytes, without the unused parts of their pages.
    pub fn bytes(self) -> u64 {
        self.bytes
    }

    /// Returns a bound on the pages of the leaves that hold the records.
    ///
    /// A leaf of one page ends only if the next record would fill nine tenths of it. Each record takes
    /// part in two such sums, so it accounts for less than three times its size. A longer leaf wastes
    /// less than a page, and has a record of half a page. In all, no record accounts for more waste
    /// than five times its size, or than two pages and a header.
    pub fn leaf_pages(self, page_size: u64) -> u64 {
        let header = PAGE_HEADER_LEN as u64;
        let waste = if header + 2 * self.largest <= page_size {
            2 * self.bytes
        } else {
            (5 * self.bytes).min(self.records * (2 * page_size + header))
        };
        // The last leaf may be almost empty.
        (self.bytes + waste).div_ceil(page_size) + 1
    }

    /// Returns a bound on the pages of one leaf. Only its first two records can make it longer.
    fn longest_leaf(self, page_size: u64) -> u64 {
        let pair = self.bytes.min(2 * self.largest);
        (PAGE_HEADER_LEN as u64 + pair).div_ceil(page_size)
    }
}

impl Add for Additions {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            records: self.records + other.records,
            bytes: self.bytes + other.bytes,
            largest: self.largest.max(other.largest),
            scattered: self.scattered + other.scattered,
        }
    }
}

impl std::iter::Sum for Additions {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), Add::add)
    }
}

/// Bounds on the allocations of one commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    /// The number of allocations.
    pub nodes: u64,
    /// Their pages.
    pub pages: u64,
    /// The pages of the longest one.
    pub longest: u64,
}

/// The end of a bucket, which every append rewrites.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tail {
    last_leaf: Additions,
    branch_levels: u64,
}

impl Bucket<'_> {
    /// Returns the end of this bucket. It reads one page of each level.
    pub fn tail(&self) -> Result<Tail, Error> {
        let mut view = self.space().view(self.root())?;
        for branch_levels in 0..MAX_DEPTH as u64 {
            if view.is_leaf() {
                let record = |index| {
                    let element = view.element(index)?;
                    Ok(Additions::record(element.key.len() + element.value.len()))
                };
                let last_leaf = (0..view.count()).map(record).sum::<Result<_, Error>>()?;
                return Ok(Tail {
                    last_leaf,
                    branch_levels,
                });
            }
            let last = view.count().checked_sub(1);
            let last = last.ok_or(corrupt(view.page_id(), "branch without children"))?;
            view = self.space().view(view.child(last)?)?;
        }
        Err(corrupt(0, "tree too deep"))
    }
}

/// The free runs of one length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FreeRuns {
    /// The length of each.
    pub pages: u64,
    /// Their number.
    pub count: u64,
}

/// What a committed state of the file offers to the next commit.
#[derive(Clone, Debug)]
pub struct Room {
    /// The page size in bytes.
    pub page_size: u64,
    /// See [`crate::Db::free_runs`].
    pub free: Vec<FreeRuns>,
    /// The end of the bucket to which records are appended.
    pub tail: Tail,
}

impl Room {
    /// Returns what a commit of `additions` allocates at most.
    pub fn demand(&self, additions: Additions) -> Demand {
        let all = additions + self.tail.last_leaf;
        let leaf_pages = all.leaf_pages(self.page_size);
        // Every leaf but the last has at least two records.
        let leaves = leaf_pages.min(all.records / 2 + 1);
        // The last branch of each level is rewritten and may split, and a new root may be added.
        let path = 2 * self.tail.branch_levels + 1;
        let branches = path + (leaves * BRANCH_BYTES_PER_LEAF).div_ceil(self.page_size);
        let single_pages = branches + PAGES_PER_COMMIT + all.scattered * PAGES_PER_SCATTERED_CHANGE;
        Demand {
            nodes: leaves + single_pages,
            pages: leaf_pages + single_pages,
            longest: all.longest_leaf(self.page_size),
        }
    }

    /// Returns the most bytes by which `demand` grows the file.
    ///
    /// The file grows only once no free run holds the longest node. By then, every run has given all
    /// but `longest - 1` of its pages. It has also served one node for each `longest` of them.
    pub fn growth(&self, demand: Demand) -> u64 {
        let longest = demand.longest.max(1);
        let mut pages = demand.pages;
        let mut nodes = demand.nodes;
        for runs in self.free.iter().filter(|runs| runs.pages >= longest) {
            pages = pages.saturating_sub(runs.count * (runs.pages - longest + 1));
            nodes = nodes.saturating_sub(runs.count * (runs.pages / longest));
        }
        pages.min(nodes * longest) * self.page_size
    }
}

/// Plans the deletion of `keys` as a commit would, but writes nothing.
pub(crate) fn demand_of_deletions<K: AsRef<[u8]>>(
    mut changes: Changes,
    bucket: &[u8],
    keys: &[K],
    fill_percent: f64,
) -> Result<Demand, Error> {
    let page_size = changes.space().page_size();
    let id = changes.bucket(ROOT_BUCKET, bucket)?;
    let id = id.ok_or(Error::BucketNotFound)?;
    changes.buckets[id].fill_percent = fill_percent;
    for key in keys {
        changes.remove_element(id, key.as_ref())?;
    }
    spill::rebalance(&mut changes, page_size)?;
    let mut allocator = Allocator {
        freelist: &mut Freelist::default(),
        high_water: changes.space().high_water(),
        allocated: Vec::new(),
    };
    spill::spill(&mut changes, &mut allocator, page_size, &mut Vec::new())?;
    let lengths = || allocator.allocated.iter().map(|span| span.len);
    Ok(Demand {
        nodes: allocator.allocated.len() as u64,
        pages: lengths().sum(),
        longest: lengths().max().unwrap_or(0),
    })
}
