//! Human-readable output of single pages. It also works on corrupt files.

use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use bbolt::{PageKind, RawItem, RawPage};
use disk::{File, OpenOptions};

use super::push_line;
use crate::{Error, files};

/// A database file, read page by page.
#[derive(Debug)]
pub struct Pages {
    file: Arc<dyn File>,
    page_size: u32,
}

impl Pages {
    /// Opens a file. At least one meta page must hold a valid page size.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let file = files::real()
            .open(path, OpenOptions::read())
            .map_err(Error::file("open", path))?;
        Ok(Self {
            page_size: bbolt::page_size(file.as_ref())?,
            file,
        })
    }

    /// Returns the high-water mark of the newest valid meta page: the first unallocated page ID.
    pub fn high_water(&self) -> Result<u64, Error> {
        let mut newest = None;
        for id in 0..2 {
            let page = RawPage::read(self.file.as_ref(), id, self.page_size)?;
            if page.check_meta().is_ok() {
                newest = newest.max(page.meta().map(|meta| (meta.txid, meta.high_water)));
            }
        }
        Ok(newest.map_or(0, |(_, end)| end))
    }

    /// Reads a page and verifies the ID in its header.
    pub fn read(&self, id: u64) -> Result<RawPage, Error> {
        let page = RawPage::read(self.file.as_ref(), id, self.page_size)?;
        if page.id() == id {
            return Ok(page);
        }
        Err(Error::Other(format!(
            "error: invalid value due to unexpected Page id: {} != {id}",
            page.id()
        )))
    }

    /// Prints a page and its elements, with values in `value_format`. Returns the number of pages
    /// it spans, including overflow.
    pub fn show(&self, id: u64, value_format: &str, out: &mut dyn Write) -> Result<u64, Error> {
        let page = self.read(id)?;
        let pages = u64::from(page.overflow()) + 1;
        writeln!(
            out,
            "Page ID:    {id}\nPage Type:  {}\nTotal Size: {} bytes\nOverflow pages: {}",
            type_name(&page),
            pages * u64::from(self.page_size),
            page.overflow()
        )?;
        match page.kind() {
            Some(PageKind::Meta) => show_meta(&page, out)?,
            Some(PageKind::Freelist) => {
                writeln!(
                    out,
                    "Item Count: {}\nOverflow: {}\n",
                    page.count(),
                    page.overflow()
                )?;
                for free in page.free_pages() {
                    writeln!(out, "{free}")?;
                }
            }
            Some(PageKind::Leaf | PageKind::Branch) => show_items(&page, value_format, out)?,
            Some(PageKind::Free) | None => {}
        }
        writeln!(out)?;
        Ok(pages)
    }

    /// Returns the key and value of an element of a leaf page.
    pub fn leaf_item(&self, id: u64, index: u64) -> Result<(Vec<u8>, Vec<u8>), Error> {
        let page = self.read(id)?;
        let fail = |text| Err(Error::Other(format!("leafPageElement: {text}")));
        if index >= page.count() {
            let count = page.count();
            return fail(format!(
                "expected item index less than {count}, but got {index}"
            ));
        }
        match page.kind() {
            Some(PageKind::Leaf) => match page.item(index as usize)? {
                RawItem::Value { key, value } | RawItem::Bucket { key, value, .. } => {
                    Ok((key.to_vec(), value.to_vec()))
                }
                RawItem::Child { key, .. } => Ok((key.to_vec(), Vec::new())),
            },
            _ => fail(format!(
                "expected page type of 'leaf', but got '{}'",
                type_name(&page)
            )),
        }
    }
}

/// Returns the name of the page type in the page's header.
pub(super) fn type_name(page: &RawPage) -> String {
    match page.kind() {
        Some(PageKind::Meta) => "meta".to_owned(),
        Some(PageKind::Branch) => "branch".to_owned(),
        Some(PageKind::Leaf) => "leaf".to_owned(),
        Some(PageKind::Freelist) => "freelist".to_owned(),
        Some(PageKind::Free) | None => format!("unknown<{:02x}>", page.flags()),
    }
}

fn show_meta(page: &RawPage, out: &mut dyn Write) -> Result<(), Error> {
    let Some(meta) = page.meta() else {
        return Ok(());
    };
    writeln!(out, "Version:    {}", meta.version)?;
    writeln!(out, "Page Size:  {} bytes", meta.page_size)?;
    writeln!(out, "Flags:      {:08x}", meta.flags)?;
    writeln!(out, "Root:       <pgid={}>", meta.root)?;
    writeln!(out, "Freelist:   <pgid={}>", meta.freelist)?;
    writeln!(out, "HWM:        <pgid={}>", meta.high_water)?;
    writeln!(out, "Txn ID:     {}", meta.txid)?;
    writeln!(out, "Checksum:   {:016x}", meta.checksum)?;
    Ok(())
}

fn show_items(page: &RawPage, value_format: &str, out: &mut dyn Write) -> Result<(), Error> {
    writeln!(out, "Item Count: {}\n", page.count())?;
    let mut line = Vec::new();
    for index in 0..page.count() as usize {
        let item = page.item(index)?;
        let (RawItem::Value { key, .. } | RawItem::Bucket { key, .. } | RawItem::Child { key, .. }) =
            item;
        line.clear();
        if go_compat::is_printable(key) {
            go_compat::push_quoted(&mut line, key);
        } else {
            go_compat::push_hex(&mut line, key);
        }
        line.extend_from_slice(b": ");
        match item {
            RawItem::Value { value, .. } => push_line(&mut line, value, value_format)?,
            RawItem::Bucket { root, sequence, .. } => {
                writeln!(line, "<pgid={root},seq={sequence}>")?;
            }
            RawItem::Child { page, .. } => writeln!(line, "<pgid={page}>")?,
        }
        out.write_all(&line)?;
    }
    Ok(())
}
