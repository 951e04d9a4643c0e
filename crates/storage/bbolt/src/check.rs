//! Consistency check.

use std::fmt;

use crate::error::Error;
use crate::format::{
    BUCKET_HEADER_LEN, BucketHeader, ELEMENT_BUCKET, FLAG_FREELIST, MAX_DEPTH, Meta, NO_FREELIST,
    PAGE_HEADER_LEN, PageId, u64_at,
};
use crate::page::Page;
use crate::space::Space;
use crate::sweep::Sweep;
use crate::walk::PageSet;

/// Maximum number of findings reported. A file with more is beyond repair, and the list must stay
/// printable.
const MAX_FINDINGS: usize = 10_000;

/// One inconsistency in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckError {
    /// ID of the affected page.
    pub page: u64,
    message: String,
}

impl fmt::Display for CheckError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for CheckError {}

/// The result of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The inconsistencies that make the file corrupt.
    pub errors: Vec<CheckError>,
    /// The branch pages that have a single child. This crate works on such a file and Go's bbolt
    /// reads it, but Go panics when it deletes a key below one of these pages.
    pub single_child_branches: Vec<CheckError>,
}

/// Strictness of the check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rules {
    /// The rules of Go bbolt's own check.
    Readers,
    /// Also the invariants that Go bbolt's writer relies on.
    Writers,
}

/// Key range that a subtree must stay within.
#[derive(Clone, Copy, Default)]
struct Bounds<'a> {
    low: Option<&'a [u8]>,
    high: Option<&'a [u8]>,
}

/// Progress callback. Receives the number of bytes checked so far, and returns false to abort.
pub(crate) type ProgressCallback<'s> = &'s mut dyn FnMut(u64) -> bool;

/// Number of bytes checked between two progress reports.
const PROGRESS_INTERVAL_BYTES: u64 = 16 << 20;

struct Checker<'a, 's> {
    space: Space<'a>,
    sweep: Sweep,
    /// The copy of a leaf.
    buffer: Vec<u8>,
    on_progress: ProgressCallback<'s>,
    checked: u64,
    next_report: u64,
    stopped: bool,
    rules: Rules,
    reached: PageSet,
    /// Root pages of buckets still to visit.
    roots: Vec<PageId>,
    /// Depth of the first leaf in the current bucket.
    leaf_depth: Option<usize>,
    findings: Findings,
}

pub(crate) fn check(
    space: Space<'_>,
    meta: &Meta,
    rules: Rules,
    on_progress: ProgressCallback<'_>,
) -> Findings {
    let mut checker = Checker {
        space,
        sweep: Sweep::default(),
        buffer: Vec::new(),
        on_progress,
        checked: 0,
        next_report: PROGRESS_INTERVAL_BYTES,
        stopped: false,
        rules,
        reached: PageSet::new(space.high_water()),
        roots: vec![meta.root],
        leaf_depth: None,
        findings: Findings::default(),
    };
    let freed = checker.freelist(meta.freelist);
    while let Some(root) = checker.roots.pop() {
        checker.leaf_depth = None;
        checker.subtree(root, Bounds::default(), 0);
    }
    if !checker.stopped
        && let Some(freed) = freed
    {
        checker.compare(&freed);
    }
    checker.findings
}

impl<'a> Checker<'a, '_> {
    fn report(&mut self, page: PageId, message: String) {
        if self.findings.errors.len() < MAX_FINDINGS {
            self.findings.errors.push(CheckError { page, message });
        }
    }

    fn report_error(&mut self, error: &Error) {
        let page = if let Error::Corrupt { page, .. } = error {
            *page
        } else {
            0
        };
        self.report(page, error.to_string());
    }

    /// Marks a page and its overflow pages as reachable. Returns false if any of them was already
    /// marked.
    fn mark_reachable(&mut self, id: PageId, pages: u64) -> bool {
        self.checked += pages * self.space.page_size() as u64;
        if self.checked >= self.next_report {
            self.next_report = self.checked + PROGRESS_INTERVAL_BYTES;
            self.stopped |= !(self.on_progress)(self.checked);
        }
        let mut unique = true;
        for id in id..id + pages {
            if !self.reached.insert(id) {
                self.report(id, format!("page {id}: multiple references"));
                unique = false;
            }
        }
        unique
    }

    /// Reads the persisted freelist, if there is one.
    fn freelist(&mut self, id: PageId) -> Option<PageSet> {
        if id == NO_FREELIST {
            return None;
        }
        let header = match self.space.header(id) {
            Ok(header) if header.flags == FLAG_FREELIST => header,
            Ok(header) => {
                let message = format!(
                    "page {id}: invalid type: flags {:#06x}, not a freelist",
                    header.flags
                );
                self.report(id, message);
                return None;
            }
            Err(e) => {
                self.report_error(&e);
                return None;
            }
        };
        self.mark_reachable(id, u64::from(header.overflow) + 1);
        let bytes = match self.space.page_bytes(header) {
            Ok(bytes) => &bytes[PAGE_HEADER_LEN..],
            Err(e) => {
                self.report_error(&e);
                return None;
            }
        };
        let (count, bytes) = match header.count {
            0xFFFF => (u64_at(bytes, 0).unwrap_or(u64::MAX), &bytes[8..]),
            count => (u64::from(count), bytes),
        };
        if count > bytes.len() as u64 / 8 {
            self.report(id, format!("page {id}: freelist longer than its pages"));
            return None;
        }
        let mut freed = PageSet::new(self.space.high_water());
        for i in 0..count as usize {
            let page = u64_at(bytes, i * 8).unwrap_or(0);
            if page < 2 || page >= self.space.high_water() {
                self.report(page, format!("page {page}: out of bounds: in the freelist"));
            } else if !freed.insert(page) {
                self.report(page, format!("page {page}: already freed"));
            }
        }
        Some(freed)
    }

    /// Checks that every page is either reachable or free.
    fn compare(&mut self, freed: &PageSet) {
        for id in 2..self.space.high_water() {
            match (self.reached.contains(id), freed.contains(id)) {
                (true, true) => self.report(id, format!("page {id}: reachable freed")),
                (false, false) => self.report(id, format!("page {id}: unreachable unfreed")),
                _ => {}
            }
            if self.findings.errors.len() >= MAX_FINDINGS {
                return;
            }
        }
    }

    /// Checks a page and its descendants. Terminates on any file, because no page is visited twice
    /// and the depth is limited.
    fn subtree(&mut self, id: PageId, bounds: Bounds<'a>, depth: usize) {
        if self.stopped {
            return;
        }
        if depth >= MAX_DEPTH {
            self.report(id, format!("page {id}: tree too deep"));
            return;
        }
        let mut buffer = std::mem::take(&mut self.buffer);
        let copy = self.sweep.copy_of_leaf(&self.space, id, &mut buffer);
        let is_copied = copy.is_some();
        if let Some(leaf) = copy {
            self.page(&leaf, bounds, depth);
        }
        self.buffer = buffer;
        if is_copied {
            return;
        }
        let page = match self.sweep.page(&self.space, id) {
            Ok(page) => page,
            Err(e @ Error::Io { .. }) => return self.report(id, format!("page {id}: {e}")),
            Err(e) => return self.report_error(&e),
        };
        if !self.page(&page, bounds, depth) || page.is_leaf() {
            return;
        }
        for i in 0..page.count() {
            self.sweep.note_access(&self.space, &page);
            let (Ok((low, _)), Ok(child)) = (page.key(i), page.child(i)) else {
                continue;
            };
            let next = page
                .key(i + 1)
                .ok()
                .filter(|_| i + 1 < page.count())
                .map(|(key, _)| key);
            self.subtree(
                child,
                Bounds {
                    low: Some(low),
                    high: next.or(bounds.high),
                },
                depth + 1,
            );
        }
    }

    /// Checks a page without its descendants. Returns false if it has been visited before.
    fn page(&mut self, page: &Page<'_>, bounds: Bounds<'_>, depth: usize) -> bool {
        if !self.mark_reachable(page.id(), (page.len() / self.space.page_size()) as u64) {
            return false;
        }
        self.shape(page, depth);
        self.keys(page, bounds);
        if page.is_leaf() {
            self.elements(page);
        }
        true
    }

    /// Checks that a page has enough elements, and that all leaves of a bucket have the same depth.
    fn shape(&mut self, page: &Page<'_>, depth: usize) {
        let id = page.id();
        let is_strict = self.rules == Rules::Writers;
        if page.count() == 0 && (!page.is_leaf() || (depth > 0 && is_strict)) {
            self.report(id, format!("page {id}: empty page"));
        } else if page.is_leaf() {
            // Go's bbolt merges siblings without comparing their types.
            if *self.leaf_depth.get_or_insert(depth) != depth && is_strict {
                self.report(id, format!("page {id}: leaves at different depths"));
            }
        } else if page.count() == 1 && self.findings.single_child_branches.len() < MAX_FINDINGS {
            self.findings.single_child_branches.push(CheckError {
                page: id,
                message: format!("page {id}: branch with a single child"),
            });
        }
    }

    /// Checks that the keys are ascending and within `bounds`.
    fn keys(&mut self, page: &Page<'_>, bounds: Bounds<'_>) {
        let kind = if page.is_leaf() { "leaf" } else { "branch" };
        let at = |i: usize, key: &[u8]| {
            format!("key[{i}]=(hex){} on {kind} page({})", Hex(key), page.id())
        };
        let mut last: Option<&[u8]> = None;
        for i in 0..page.count() {
            let key = match page.key(i) {
                Ok((key, _)) => key,
                Err(e) => {
                    self.report_error(&e);
                    continue;
                }
            };
            if let (0, Some(low)) = (i, bounds.low) {
                if key < low {
                    let message = format!(
                        "the first {} needs to be >= the key in the ancestor ({})",
                        at(i, key),
                        Hex(low)
                    );
                    self.report(page.id(), message);
                } else if key != low && self.rules == Rules::Writers {
                    let message = format!(
                        "the first {} differs from its branch key ({})",
                        at(i, key),
                        Hex(low)
                    );
                    self.report(page.id(), message);
                }
            }
            if let Some(last) = last
                && key <= last
            {
                let found = if key == last { "=" } else { "<" };
                let message = format!(
                    "{} needs to be > (found {found}) than previous element (hex){}",
                    at(i, key),
                    Hex(last)
                );
                self.report(page.id(), message);
            }
            if let Some(high) = bounds.high
                && key >= high
            {
                let message = format!(
                    "{} needs to be < than key of the next element in ancestor (hex){}",
                    at(i, key),
                    Hex(high)
                );
                self.report(page.id(), message);
            }
            if key.is_empty() && self.rules == Rules::Writers {
                self.report(page.id(), format!("{} is empty", at(i, key)));
            }
            last = Some(key);
        }
    }

    /// Checks that values lie inside the page, and that each bucket has a root page or an inline
    /// page.
    fn elements(&mut self, page: &Page<'_>) {
        for i in 0..page.count() {
            let element = match page.element(i) {
                Ok(element) => element,
                Err(e) => {
                    self.report_error(&e);
                    continue;
                }
            };
            if element.flags & ELEMENT_BUCKET == 0 {
                continue;
            }
            let Some(header) = BucketHeader::decode(element.value) else {
                self.report(
                    page.id(),
                    format!("page {}: bucket value shorter than its header", page.id()),
                );
                continue;
            };
            if header.root != 0 {
                self.roots.push(header.root);
                continue;
            }
            match Page::inline(&element.value[BUCKET_HEADER_LEN..], element.location) {
                Ok(inline) => self.inline(page.id(), &inline),
                Err(e) => self.report_error(&e),
            }
        }
    }

    fn inline(&mut self, parent: PageId, inline: &Page<'_>) {
        self.keys(inline, Bounds::default());
        for i in 0..inline.count() {
            match inline.element(i) {
                Ok(element) if element.flags & ELEMENT_BUCKET == 0 => {}
                Ok(_) => {
                    let message = format!("page {parent}: bucket inside of an inline bucket");
                    self.report(parent, message);
                }
                Err(e) => self.report_error(&e),
            }
        }
    }
}

/// Formats a key in hexadecimal, truncating long keys.
struct Hex<'a>(&'a [u8]);

impl fmt::Display for Hex<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MAX_SHOWN_BYTES: usize = 256;
        self.0
            .iter()
            .take(MAX_SHOWN_BYTES)
            .try_for_each(|b| write!(f, "{b:02x}"))?;
        if self.0.len() > MAX_SHOWN_BYTES {
            f.write_str("...")
        } else {
            Ok(())
        }
    }
}
