//! Scans: visits of all items of a bucket. Unlike a cursor, a scan lends out each item only briefly,
//! so it can [copy a scattered leaf](Sweep::copy_of_leaf) instead of mapping it.

use std::ops::ControlFlow;

use crate::bucket::Bucket;
use crate::cursor::{Item, item_of};
use crate::error::{Error, corrupt};
use crate::format::MAX_DEPTH;
use crate::page::Page;
use crate::prefetch::Prefetcher;
use crate::space::{Space, View};
use crate::sweep::Sweep;

/// The order in which a scan visits the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// From the first key to the last.
    Ascending,
    /// From the last key to the first.
    Descending,
}

impl Order {
    /// Returns the indexes of `count` elements in this order.
    fn indexes(self, count: usize) -> impl Iterator<Item = usize> {
        (0..count).map(move |step| match self {
            Self::Ascending => step,
            Self::Descending => count - 1 - step,
        })
    }

    fn is_before(self, one: &[u8], other: &[u8]) -> bool {
        match self {
            Self::Ascending => one < other,
            Self::Descending => one > other,
        }
    }
}

impl Bucket<'_> {
    /// Calls `visit` for each item, until it breaks or fails. Finds the same corruption as a cursor.
    pub fn scan<E: From<Error>>(
        &self,
        order: Order,
        visit: impl FnMut(Item<'_>) -> Result<ControlFlow<()>, E>,
    ) -> Result<(), E> {
        let mut scan = Scan {
            space: *self.space(),
            sweep: Sweep::default(),
            prefetcher: Prefetcher::default(),
            buffer: Vec::new(),
            items: Items {
                order,
                last_key: None,
                visit,
            },
        };
        scan.node(self.space().view(self.root())?, 1).map(drop)
    }

    /// Calls `visit` for each item in ascending order, until it fails.
    pub fn try_for_each<E: From<Error>>(
        &self,
        mut visit: impl FnMut(Item<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.scan(Order::Ascending, |item| {
            visit(item).map(ControlFlow::Continue)
        })
    }
}

/// The descent to the leaves.
struct Scan<'a, F> {
    space: Space<'a>,
    sweep: Sweep,
    prefetcher: Prefetcher,
    /// The copy of a leaf.
    buffer: Vec<u8>,
    items: Items<F>,
}

impl<'a, E, F> Scan<'a, F>
where
    E: From<Error>,
    F: FnMut(Item<'_>) -> Result<ControlFlow<()>, E>,
{
    fn node(&mut self, view: View<'a>, depth: usize) -> Result<ControlFlow<()>, E> {
        if depth > MAX_DEPTH {
            return Err(corrupt(view.page_id(), "tree too deep").into());
        }
        if view.is_leaf() {
            return self.items.visit_leaf(&view);
        }
        if view.count() == 0 {
            return Err(corrupt(view.page_id(), "branch without children").into());
        }
        for index in self.items.order.indexes(view.count()) {
            let flow = match view {
                View::Page(branch) => self.child(&branch, index, depth + 1)?,
                View::Node(..) => self.node(self.space.view(view.child(index)?)?, depth + 1)?,
            };
            if flow.is_break() {
                return Ok(flow);
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn child(
        &mut self,
        branch: &Page<'a>,
        index: usize,
        depth: usize,
    ) -> Result<ControlFlow<()>, E> {
        self.sweep.note_access(&self.space, branch);
        let id = branch.child(index)?;
        if let Some(leaf) = self.sweep.copy_of_leaf(&self.space, id, &mut self.buffer) {
            return self.items.visit_leaf(&non_empty(leaf)?);
        }
        let read = |space: &Space<'a>| self.prefetcher.child(space, branch, index);
        let page = self.sweep.page_with(&self.space, id, read)?;
        self.node(non_empty(page)?, depth)
    }
}

/// Only a root, or a leaf that a write transaction has changed, may be empty.
fn non_empty(page: Page<'_>) -> Result<View<'_>, Error> {
    if page.count() == 0 {
        return Err(corrupt(page.id(), "empty page"));
    }
    Ok(View::Page(page))
}

/// The visit of the leaves' items.
struct Items<F> {
    order: Order,
    /// The key at which the previous leaf has ended.
    last_key: Option<Vec<u8>>,
    visit: F,
}

impl<E, F> Items<F>
where
    E: From<Error>,
    F: FnMut(Item<'_>) -> Result<ControlFlow<()>, E>,
{
    fn visit_leaf(&mut self, leaf: &View<'_>) -> Result<ControlFlow<()>, E> {
        let mut last = None;
        for index in self.order.indexes(leaf.count()) {
            let element = leaf.element(index)?;
            // The order also proves that no page is visited twice, so the scan always terminates.
            if last.is_none()
                && let Some(before) = &self.last_key
                && !self.order.is_before(before, element.key)
            {
                return Err(corrupt(leaf.page_id(), "keys out of order").into());
            }
            last = Some(element.key);
            if (self.visit)(item_of(element))?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        if let Some(last) = last {
            last.clone_into(self.last_key.get_or_insert_default());
        }
        Ok(ControlFlow::Continue(()))
    }
}
