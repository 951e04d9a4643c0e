//! Meta page surgery for files that cannot be opened. Use it only on a copy, as a last resort.

use disk::File;

use crate::error::Error;
use crate::format::{Meta, NO_FREELIST};
use crate::open;

/// Reverts the last transaction by overwriting the newest meta page with the previous one. Pages
/// that have been reused since then are corrupt, so check the file afterwards.
pub fn revert_last_transaction(file: &dyn File) -> Result<(), Error> {
    change(file, &|first, second| {
        let older = if first.txid < second.txid {
            first
        } else {
            second
        };
        (older, older)
    })
}

/// Discards the persisted freelist, if any. The next open rebuilds it.
pub fn abandon_freelist(file: &dyn File) -> Result<(), Error> {
    let without = |meta| Meta {
        freelist: NO_FREELIST,
        ..meta
    };
    change(file, &|first, second| (without(first), without(second)))
}

fn change(file: &dyn File, change: &dyn Fn(Meta, Meta) -> (Meta, Meta)) -> Result<(), Error> {
    let page_size = open::read_meta(file)?.meta.page_size;
    let first = open::meta_at(file, 0, page_size)?;
    let second = open::meta_at(file, u64::from(page_size), page_size)?;
    let (first, second) = change(first, second);
    for (id, meta) in [(0, first), (1, second)] {
        file.write_all_at(&meta.encode_page(id), id * u64::from(page_size))
            .map_err(Error::io("write meta page"))?;
    }
    file.sync_all().map_err(Error::io("sync database"))
}
