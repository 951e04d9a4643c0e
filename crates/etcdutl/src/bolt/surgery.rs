//! Page-level edits on a copy of a corrupt file.

use std::cell::Cell;
use std::cmp::Ordering;
use std::ops::Range;
use std::path::Path;

use bbolt::{MetaFields, PageKind, RawPage};
use disk::{File, OpenOptions};

use super::page::type_name;
use super::{copy, create_atomically};
use crate::{Error, files};

/// Copies a database and calls `operate` with the copy and its page size.
fn on_copy(
    from: &Path,
    to: &Path,
    operate: &dyn Fn(&dyn File, u32) -> Result<(), Error>,
) -> Result<(), Error> {
    files::must_exist(from)?;
    let fs = disk::for_file(to);
    create_atomically(fs.as_ref(), to, &|temporary| {
        let [source, target] = copy(fs.as_ref(), from, temporary)?;
        operate(target.as_ref(), bbolt::page_size(source.as_ref())?)
    })
}

/// Reverts the last transaction.
pub fn revert_meta_page(from: &Path, to: &Path) -> Result<(), Error> {
    on_copy(from, to, &|file, _| {
        Ok(bbolt::revert_last_transaction(file)?)
    })
}

/// Removes the freelist from both meta pages.
pub fn abandon_freelist(from: &Path, to: &Path) -> Result<(), Error> {
    on_copy(from, to, &|file, _| Ok(bbolt::abandon_freelist(file)?))
}

/// Writes a freelist for a file that has none.
pub fn rebuild_freelist(from: &Path, to: &Path) -> Result<(), Error> {
    const TEMPORARY_BUCKET: &[u8] = b"\0freelist";
    files::must_exist(from)?;
    if files::Database::open(files::real(), from, None)?
        .tx
        .has_freelist()
    {
        return Err(Error::Other(
            "the file already has freelist, please consider to abandon the freelist to forcibly rebuild it"
                .to_owned(),
        ));
    }
    let fs = disk::for_file(to);
    create_atomically(fs.as_ref(), to, &|temporary| {
        copy(fs.as_ref(), from, temporary)?;
        let options = bbolt::Options {
            no_freelist_sync: false,
            ..bbolt::Options::default()
        };
        let db = bbolt::Db::open(fs.clone(), temporary, options)?;
        // Only a transaction that changes something writes the freelist.
        let mut tx = db.write()?;
        tx.create_bucket(TEMPORARY_BUCKET)?;
        tx.delete_bucket(TEMPORARY_BUCKET)?;
        tx.commit()?;
        db.close()?;
        Ok(())
    })
}

/// Overwrites page `target` with a copy of page `source`. Returns whether the file has a freelist,
/// which may now be wrong.
pub fn copy_page(from: &Path, to: &Path, source: u64, target: u64) -> Result<bool, Error> {
    let has_freelist = Cell::new(false);
    on_copy(from, to, &|file, size| {
        let mut page = RawPage::read(file, source, size)?;
        page.write(file, target)?;
        let mut newest = None;
        for id in 0..2 {
            let page = RawPage::read(file, id, size)?;
            newest = newest.max(page.meta().map(|meta| (meta.txid, meta.freelist)));
        }
        has_freelist.set(newest.is_some_and(|(_, freelist)| freelist != u64::MAX));
        Ok(())
    })?;
    Ok(has_freelist.get())
}

/// Validates the element range `start..end` for a page with `count` elements. An `end` of -1 means
/// the end of the page.
fn elements(start: i64, end: i64, count: u64) -> Result<Range<usize>, String> {
    let last = if end == -1 { count as i64 } else { end };
    if !(0..count as i64).contains(&start) {
        return Err(format!(
            "the start index ({start}) is out of range [0, {count})"
        ));
    }
    if !(0..=count as i64).contains(&last) {
        return Err(format!(
            "the end index ({end}) is out of range [0, {count}]"
        ));
    }
    match start.cmp(&last) {
        Ordering::Less => Ok(start as usize..last as usize),
        Ordering::Equal => Err(format!(
            "invalid: the start index ({start}) is equal to the end index ({end})"
        )),
        Ordering::Greater => Err(format!(
            "the start index ({start}) is bigger than the end index ({end})"
        )),
    }
}

/// Removes the elements `start..end` from a page; an `end` of -1 means the end of the page. Returns
/// whether pages became unreachable.
pub fn clear(from: &Path, to: &Path, id: u64, start: i64, end: i64) -> Result<bool, Error> {
    let leaked_pages = Cell::new(false);
    on_copy(from, to, &|file, size| {
        let mut page = RawPage::read(file, id, size)?;
        let kind = page.kind();
        if !matches!(kind, Some(PageKind::Branch | PageKind::Leaf)) {
            let name = go_compat::quote(&type_name(&page));
            return Err(Error::Other(format!("can't clear elements in {name} page")));
        }
        let elements = elements(start, end, page.count()).map_err(Error::Other)?;
        let overflow = page.overflow();
        page.remove_items(elements.start, elements.end)?;
        leaked_pages.set(kind == Some(PageKind::Branch) || page.overflow() < overflow);
        Ok(page.write(file, id)?)
    })?;
    Ok(leaked_pages.get())
}

/// Modifies the fields of a meta page.
pub fn update_meta(
    from: &Path,
    to: &Path,
    id: u64,
    change: &dyn Fn(&mut MetaFields),
) -> Result<(), Error> {
    on_copy(from, to, &|file, size| {
        let mut page = RawPage::read(file, id, size)?;
        if let Some(mut meta) = page.meta() {
            change(&mut meta);
            page.set_meta(&meta);
        }
        Ok(page.write(file, id)?)
    })
}

/// Validates each of the two meta pages.
pub fn check_metas(path: &Path) -> Result<[Result<(), bbolt::Error>; 2], Error> {
    files::must_exist(path)?;
    let file = files::real()
        .open(path, OpenOptions::read())
        .map_err(Error::file("open", path))?;
    let size = bbolt::page_size(file.as_ref())?;
    let check = |id| RawPage::read(file.as_ref(), id, size).and_then(|page| page.check_meta());
    Ok([check(0), check(1)])
}
