//! Commit of a write transaction.
#![allow(clippy::disallowed_methods)] // The clock is read only for metrics.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use disk::{File, Map};

use crate::changes::{Changes, ROOT_BUCKET, Root};
use crate::db::{DbInner, Writer};
use crate::encode;
use crate::error::{Error, corrupt};
use crate::format::{
    FLAG_BRANCH, FLAG_FREELIST, FLAG_LEAF, Header, Meta, NO_FREELIST, PAGE_HEADER_LEN, PageId,
};
use crate::freelist::Span;
use crate::nodes::Entries;
use crate::open;
use crate::spill::{self, Allocator, Plan};

/// Maximum size of one write of adjacent pages.
const MAX_WRITE_BYTES: usize = 1 << 20;

/// Up to a mapping of this size, the file grows to the size of the mapping. Beyond that, it grows
/// to this many bytes more than needed.
const GROW_STEP_BYTES: u64 = 16 << 20;

/// Statistics of one commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CommitStats {
    /// ID of the committed transaction, or of the previous one if there was nothing to commit.
    pub txid: u64,
    /// Time spent merging underfull nodes.
    pub rebalance: Duration,
    /// Time spent splitting nodes and allocating pages.
    pub spill: Duration,
    /// Time spent writing pages, excluding syncs.
    pub write: Duration,
    /// Time spent in syncs.
    pub sync: Duration,
    /// The part of it for the meta page, which shows the latency of the disk.
    pub meta_sync: Duration,
    /// Pages written, including the meta page.
    pub pages: u64,
    /// Bytes written.
    pub bytes: u64,
}

/// The pages that a commit will write, and their locations.
struct Layout {
    plans: Vec<Plan>,
    allocated: Vec<Span>,
    freelist: Option<(Span, Vec<PageId>)>,
    meta: Meta,
}

pub(crate) fn commit(
    shared: &DbInner,
    writer: &mut Writer,
    base: &Meta,
    changes: &mut Changes,
    syncs: bool,
) -> Result<CommitStats, Error> {
    let mut stats = CommitStats {
        txid: base.txid,
        ..CommitStats::default()
    };
    let page_size = shared.page_size as usize;
    let started = Instant::now();
    spill::rebalance(changes, page_size)?;
    stats.rebalance = started.elapsed();
    let started = Instant::now();
    let mut allocator = Allocator {
        freelist: &mut writer.freelist,
        high_water: base.high_water,
        allocated: Vec::new(),
    };
    let mut plans = Vec::new();
    let spilled = spill::spill(changes, &mut allocator, page_size, &mut plans);
    let allocated = allocator.allocated;
    let high_water = allocator.high_water;
    let mut layout = Layout {
        plans,
        allocated,
        freelist: None,
        meta: Meta {
            high_water,
            ..*base
        },
    };
    let prepared = spilled.and_then(|changed| {
        if changed {
            lay_out(shared, writer, changes, &mut layout)?;
        }
        Ok(changed)
    });
    stats.spill = started.elapsed();
    let map = match prepared {
        Ok(true) => grow_file(shared, writer, base, &layout.meta, syncs),
        Ok(false) => return Ok(stats),
        Err(e) => Err(e),
    };
    let map = match map {
        Ok(map) => map,
        Err(e) => {
            release_allocated(writer, base, &layout.allocated);
            return Err(e);
        }
    };
    debug_assert!(
        changes
            .freed
            .iter()
            .all(|span| span.start >= 2 && span.end() <= base.high_water),
        "only pages of the base state are freed"
    );
    debug_assert!(
        layout
            .allocated
            .iter()
            .all(|span| span.end() <= layout.meta.high_water)
    );
    if let Err(e) = write(
        shared,
        &mut writer.scratch,
        changes,
        &layout,
        syncs,
        &mut stats,
    ) {
        // The disk state is unknown, and a later successful sync would prove nothing.
        shared.set_poison(&e);
        release_allocated(writer, base, &layout.allocated);
        return Err(e);
    }
    stats.txid = layout.meta.txid;
    writer.freelist.release_active_span();
    writer.freelist_page = layout.freelist.as_ref().map(|(span, _)| *span);
    shared.publish(
        writer,
        layout.meta,
        map,
        &layout.allocated,
        &changes.freed,
        stats,
    );
    Ok(stats)
}

/// Returns the allocated pages to the freelist.
fn release_allocated(writer: &mut Writer, base: &Meta, allocated: &[Span]) {
    writer.freelist.release_active_span();
    for span in allocated.iter().filter(|span| span.start < base.high_water) {
        writer.freelist.insert(*span);
    }
}

/// Allocates the freelist page and fills in the new meta page.
fn lay_out(
    shared: &DbInner,
    writer: &mut Writer,
    changes: &mut Changes,
    layout: &mut Layout,
) -> Result<(), Error> {
    let Root::Page(root) = changes.buckets[ROOT_BUCKET].root else {
        return Err(corrupt(0, "root bucket without a page"));
    };
    changes.freed.extend(writer.freelist_page);
    if !shared.options.no_freelist_sync {
        let freed: u64 = changes.freed.iter().map(|span| span.len).sum();
        let list = &writer.freelist;
        // This is an upper bound, because allocating pages for the list can only shorten it. The
        // extra slot holds the length if that is too large for the header.
        let max_ids = list.free_pages() + list.pending_pages() + freed + 1;
        let bytes = PAGE_HEADER_LEN as u64 + 8 * max_ids;
        let mut allocator = Allocator {
            freelist: &mut writer.freelist,
            high_water: layout.meta.high_water,
            allocated: std::mem::take(&mut layout.allocated),
        };
        let span = allocator.allocate(bytes.div_ceil(u64::from(shared.page_size)));
        layout.meta.high_water = allocator.high_water;
        layout.allocated = allocator.allocated;
        let mut ids = writer.freelist.all();
        ids.extend(changes.freed.iter().flat_map(|span| span.start..span.end()));
        ids.sort_unstable();
        layout.freelist = Some((span, ids));
    }
    layout.meta.root = root;
    layout.meta.sequence = changes.buckets[ROOT_BUCKET].sequence;
    layout.meta.freelist = layout
        .freelist
        .as_ref()
        .map_or(NO_FREELIST, |(span, _)| span.start);
    layout.meta.txid += 1;
    Ok(())
}

/// Extends the file to hold the new pages, and remaps it if necessary.
fn grow_file(
    shared: &DbInner,
    writer: &mut Writer,
    base: &Meta,
    meta: &Meta,
    syncs: bool,
) -> Result<Arc<Map>, Error> {
    let (_, map) = shared.committed();
    if meta.high_water == base.high_water {
        return Ok(map);
    }
    failpoint::fail!(lackOfDiskSpace => Error::io("grow database"));
    // Add one page, as Go's bbolt does, so that the file sizes are identical.
    let target = (meta.high_water + 1) * u64::from(shared.page_size);
    let map_len = map.len() as u64;
    let remap = target > map_len;
    let map_len = if remap {
        open::map_len(&shared.options, target)
    } else {
        map_len
    };
    if target > writer.file_len {
        let len = if map_len <= GROW_STEP_BYTES {
            map_len
        } else {
            target + GROW_STEP_BYTES
        };
        let file: &dyn File = shared.file.as_ref();
        failpoint::fail!(resizeFileError => Error::io("grow database"));
        file.set_len(len).map_err(Error::io("grow database"))?;
        if syncs && let Err(e) = file.sync_all().map_err(Error::io("sync grown database")) {
            shared.set_poison(&e);
            return Err(e);
        }
        writer.file_len = len;
        if shared.options.mlock && !remap {
            open::lock(&map, len)?;
        }
    }
    debug_assert!(target <= writer.file_len.min(map_len));
    if remap {
        // Existing readers keep their mapping; only new ones use this one.
        let map = open::map(
            shared.file.as_ref(),
            &shared.options,
            target,
            writer.file_len,
        )?;
        return Ok(Arc::new(map));
    }
    Ok(map)
}

/// Writes and syncs the data pages, then the meta page that commits them.
fn write(
    shared: &DbInner,
    scratch: &mut Vec<u8>,
    changes: &Changes,
    layout: &Layout,
    syncs: bool,
    stats: &mut CommitStats,
) -> Result<(), Error> {
    let started = Instant::now();
    write_pages(shared, scratch, changes, layout, stats)?;
    stats.write = started.elapsed();
    failpoint::pass!(beforeSyncDataPages);
    if syncs {
        stats.sync = sync(shared)?;
    } else if shared.options.writeback_chunk_bytes.is_some() && !shared.options.no_sync {
        // The incomplete chunks of many commits would add up to a long sync.
        let size = layout.meta.high_water * u64::from(shared.page_size);
        shared
            .file
            .write_back(0, size)
            .map_err(Error::io("write pages"))?;
    }
    let id = layout.meta.txid % 2;
    let page = layout.meta.encode_page(id);
    let started = Instant::now();
    let offset = id * u64::from(shared.page_size);
    failpoint::fail!(beforeWriteMetaError => Error::io("write meta page"));
    shared
        .file
        .write_all_at(&page, offset)
        .map_err(Error::io("write meta page"))?;
    stats.write += started.elapsed();
    stats.pages += 1;
    stats.bytes += page.len() as u64;
    failpoint::pass!(beforeSyncMetaPage);
    if syncs {
        stats.meta_sync = sync(shared)?;
        stats.sync += stats.meta_sync;
    }
    Ok(())
}

/// Syncs the file, and returns how long that took.
fn sync(shared: &DbInner) -> Result<Duration, Error> {
    let started = Instant::now();
    shared
        .file
        .sync_data()
        .map_err(Error::io("sync database"))?;
    Ok(started.elapsed())
}

fn write_pages(
    shared: &DbInner,
    scratch: &mut Vec<u8>,
    changes: &Changes,
    layout: &Layout,
    stats: &mut CommitStats,
) -> Result<(), Error> {
    let page_size = shared.page_size as usize;
    let mut out = PageWriter {
        shared,
        buf: scratch,
        used: 0,
        start: 0,
        chunk: None,
        stats,
    };
    let mut order: Vec<&Plan> = layout.plans.iter().collect();
    order.sort_unstable_by_key(|plan| plan.span.start);
    for plan in order {
        let page = out.reserve(plan.span, page_size)?;
        encode_plan(changes, plan, page)?;
    }
    if let Some((span, ids)) = &layout.freelist {
        let page = out.reserve(*span, page_size)?;
        encode_freelist(*span, ids, page)?;
    }
    out.flush()
}

/// Written bytes whose writeback is started together.
struct WritebackChunk {
    /// The file range that contains them. It may have gaps.
    range: Range<u64>,
    /// Number of bytes written.
    len: usize,
}

/// Coalesces consecutive pages into single writes.
struct PageWriter<'a> {
    shared: &'a DbInner,
    /// Reused across commits. Only the first `used` bytes are valid.
    buf: &'a mut Vec<u8>,
    used: usize,
    start: PageId,
    /// Data that has been written but not yet written back to the disk.
    chunk: Option<WritebackChunk>,
    stats: &'a mut CommitStats,
}

impl PageWriter<'_> {
    /// Returns buffer space for the pages of `span`, appended to the current run if they are
    /// adjacent. The caller must overwrite all of it.
    fn reserve(&mut self, span: Span, page_size: usize) -> Result<&mut [u8], Error> {
        let len = span.len as usize * page_size;
        let next = self.start + (self.used / page_size) as u64;
        if span.start != next || self.used + len > MAX_WRITE_BYTES {
            self.flush()?;
            self.start = span.start;
        }
        let at = self.used;
        self.used += len;
        if self.buf.len() < self.used {
            self.buf.resize(self.used, 0);
        }
        self.stats.pages += span.len;
        Ok(&mut self.buf[at..self.used])
    }

    fn flush(&mut self) -> Result<(), Error> {
        if self.used == 0 {
            return Ok(());
        }
        debug_assert!(self.start >= 2, "data would overwrite a meta page");
        debug_assert!(self.used.is_multiple_of(self.shared.page_size as usize));
        let offset = self.start * u64::from(self.shared.page_size);
        let bytes = &self.buf[..self.used];
        self.shared
            .file
            .write_all_at(bytes, offset)
            .map_err(Error::io("write pages"))?;
        self.stats.bytes += self.used as u64;
        let written = offset..offset + self.used as u64;
        let len = std::mem::take(&mut self.used);
        self.write_back(written, len)
    }

    /// Adds `written` to the pending chunk, and writes the chunk back once it is large enough.
    fn write_back(&mut self, written: Range<u64>, len: usize) -> Result<(), Error> {
        let options = &self.shared.options;
        if options.no_sync {
            return Ok(());
        }
        let Some(chunk_bytes) = options.writeback_chunk_bytes else {
            return Ok(());
        };
        let chunk = match self.chunk.take() {
            Some(WritebackChunk { range, len: before }) => WritebackChunk {
                // The freelist is written last, but may lie before the other pages.
                range: range.start.min(written.start)..range.end.max(written.end),
                len: before + len,
            },
            None => WritebackChunk {
                range: written,
                len,
            },
        };
        if chunk.len < chunk_bytes.get() {
            self.chunk = Some(chunk);
            return Ok(());
        }
        let Range { start, end } = chunk.range;
        // An error reported here is not reported again by the sync.
        self.shared
            .file
            .write_back(start, end - start)
            .map_err(Error::io("write pages"))
    }
}

impl Drop for PageWriter<'_> {
    /// Shrinks the buffer, so that one large value does not keep it large forever.
    fn drop(&mut self) {
        if self.buf.len() > MAX_WRITE_BYTES {
            self.buf.truncate(MAX_WRITE_BYTES);
            self.buf.shrink_to_fit();
        }
    }
}

fn encode_plan(changes: &Changes, plan: &Plan, page: &mut [u8]) -> Result<(), Error> {
    let space = changes.space();
    let start = plan.start;
    let end = plan.end;
    let header = |flags| Header {
        id: plan.span.start,
        flags,
        count: (end - start) as u16,
        overflow: (plan.span.len - 1) as u32,
    };
    match &changes.nodes.get(plan.node).entries {
        Entries::Leaf(entries) => {
            encode::leaf(&space, &entries[start..end], header(FLAG_LEAF), page)
        }
        Entries::Branch(entries) => {
            encode::branch(&space, &entries[start..end], header(FLAG_BRANCH), page)
        }
    }
}

fn encode_freelist(span: Span, ids: &[PageId], page: &mut [u8]) -> Result<(), Error> {
    let long = ids.len() >= 0xFFFF;
    let count = if long { 0xFFFF } else { ids.len() as u16 };
    let overflow = (span.len - 1) as u32;
    Header {
        id: span.start,
        flags: FLAG_FREELIST,
        count,
        overflow,
    }
    .encode(page);
    let length = long.then_some(ids.len() as u64);
    let mut words = page[PAGE_HEADER_LEN..].as_chunks_mut::<8>().0.iter_mut();
    for id in length.iter().chain(ids) {
        let word = words
            .next()
            .ok_or(corrupt(span.start, "freelist longer than planned"))?;
        *word = id.to_le_bytes();
    }
    words.for_each(|word| word.fill(0));
    Ok(())
}
