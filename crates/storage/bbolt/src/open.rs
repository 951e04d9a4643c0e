//! Opening a file: creation, detection of the page size and the latest state, and mapping.

use std::io::ErrorKind;
use std::path::Path;

use disk::{File, Fs, Map};

use crate::error::{Error, corrupt};
use crate::format::{
    FLAG_FREELIST, FLAG_LEAF, Header, MAX_PAGE_SIZE, META_BODY_LEN, MIN_PAGE_SIZE, Meta,
    NO_FREELIST, PAGE_HEADER_LEN,
};
use crate::options::Options;

/// Number of pages in a new file: two meta pages, an empty freelist and an empty root.
const INITIAL_PAGE_COUNT: u64 = 4;

/// Initializes the file if it is new, and returns whether it did.
///
/// All pages go out in one write, as with Go's bbolt, which can open an empty file but no partial one.
/// ext4 and XFS make the new length durable only after the data. Where a crash does leave a part of
/// the pages, the creation was never acknowledged, and the file is initialized again.
pub(crate) fn create_if_new(
    fs: &dyn Fs,
    file: &dyn File,
    path: &Path,
    options: &Options,
) -> Result<bool, Error> {
    let page_size = match options.page_size {
        0 => os_page_size(),
        size if valid_page_size(size) => size,
        _ => return Err(Error::Invalid),
    };
    let pages = initial_pages(page_size);
    if !is_unfinished(file, &pages)? {
        return Ok(false);
    }
    file.write_all_at(&pages, 0)
        .map_err(Error::io("write new database"))?;
    if !options.no_sync {
        file.sync_data().map_err(Error::io("sync new database"))?;
        fs.sync_dir(&disk::parent(path))
            .map_err(Error::io("sync directory of new database"))?;
    }
    Ok(true)
}

/// Returns the content of a new file.
fn initial_pages(page_size: u32) -> Vec<u8> {
    let page = |id, flags| {
        let mut page = vec![0; page_size as usize];
        Header {
            id,
            flags,
            count: 0,
            overflow: 0,
        }
        .encode(&mut page);
        page
    };
    let meta = |txid| Meta {
        page_size,
        root: 3,
        sequence: 0,
        freelist: 2,
        high_water: INITIAL_PAGE_COUNT,
        txid,
    };
    let metas = [meta(0).encode_page(0), meta(1).encode_page(1)];
    [metas.concat(), page(2, FLAG_FREELIST), page(3, FLAG_LEAF)].concat()
}

/// Returns whether the file has at most a part of its initial `pages`. The first commit extends the
/// file, so such a file has no data.
fn is_unfinished(file: &dyn File, pages: &[u8]) -> Result<bool, Error> {
    let len = file.len().map_err(Error::io("read length of database"))?;
    if len > pages.len() as u64 {
        return Ok(false);
    }
    let mut found = vec![0; len as usize];
    file.read_exact_at(&mut found, 0)
        .map_err(Error::io("read database"))?;
    let mut metas = found.iter().zip(&pages[..pages.len() / 2]);
    Ok(found != pages && metas.all(|(found, wanted)| *found == 0 || found == wanted))
}

/// Makes the current meta page and the file's directory entry durable.
///
/// If the previous process was killed or its sync failed, they may exist only in the page cache.
/// The pages that the meta page references were synced before it was written. But if the meta page
/// were lost after the next commit has reused free pages, the older meta page would point to
/// overwritten pages.
pub(crate) fn make_durable(
    fs: &dyn Fs,
    file: &dyn File,
    path: &Path,
    newest: &LocatedMeta,
) -> Result<(), Error> {
    let mut page = vec![0; newest.meta.page_size as usize];
    file.read_exact_at(&mut page, newest.offset)
        .map_err(Error::io("read meta page"))?;
    // After a failed sync the kernel considers the page clean, and would not write it again.
    file.write_all_at(&page, newest.offset)
        .map_err(Error::io("write meta page again"))?;
    file.sync_data().map_err(Error::io("sync database"))?;
    disk::sync_dir_if_supported(fs, &disk::parent(path))
        .map_err(Error::io("sync directory of database"))
}

fn os_page_size() -> u32 {
    u32::try_from(rustix::param::page_size())
        .ok()
        .filter(|s| valid_page_size(*s))
        .unwrap_or(4096)
}

fn valid_page_size(size: u32) -> bool {
    size.is_power_of_two() && (MIN_PAGE_SIZE..=MAX_PAGE_SIZE).contains(&size)
}

/// A decoded meta page and its file offset.
pub(crate) struct LocatedMeta {
    pub meta: Meta,
    pub offset: u64,
}

/// Returns the newest valid meta page, validated against the file length.
pub(crate) fn read_meta(file: &dyn File) -> Result<LocatedMeta, Error> {
    let len = file.len().map_err(Error::io("read length of database"))?;
    let page_size = find_page_size(file, len)?;
    if len < 2 * u64::from(page_size) {
        return Err(Error::FileTooSmall(len));
    }
    let found_at =
        |offset| meta_at(file, offset, page_size).map(|meta| LocatedMeta { meta, offset });
    let first = found_at(0);
    let second = found_at(u64::from(page_size));
    // An online copy puts any txid into page 0, so compare the txids instead of relying on parity.
    let newest = match (first, second) {
        (Ok(a), Ok(b)) => {
            if a.meta.txid >= b.meta.txid {
                a
            } else {
                b
            }
        }
        (Ok(found), Err(_)) | (Err(_), Ok(found)) => found,
        (Err(e), Err(_)) => return Err(e),
    };
    validate(&newest.meta, len)?;
    Ok(newest)
}

pub(crate) fn meta_at(file: &dyn File, offset: u64, page_size: u32) -> Result<Meta, Error> {
    let mut body = [0; META_BODY_LEN];
    file.read_exact_at(&mut body, offset + PAGE_HEADER_LEN as u64)
        .map_err(|_| Error::Invalid)?;
    let meta = Meta::decode(&body)?;
    if meta.page_size == page_size {
        Ok(meta)
    } else {
        Err(Error::Invalid)
    }
}

/// Reads the page size from the first meta page. If that is corrupt, probes for the second one,
/// whose offset depends on the page size.
fn find_page_size(file: &dyn File, len: u64) -> Result<u32, Error> {
    let size_at = |offset: u64| {
        let mut body = [0; META_BODY_LEN];
        file.read_exact_at(&mut body, offset + PAGE_HEADER_LEN as u64)
            .ok()?;
        Meta::decode(&body)
            .ok()
            .map(|m| m.page_size)
            .filter(|s| valid_page_size(*s))
    };
    if let Some(size) = size_at(0) {
        return Ok(size);
    }
    let mut offset = u64::from(MIN_PAGE_SIZE);
    while offset <= u64::from(MAX_PAGE_SIZE) && offset < len.saturating_sub(1024) {
        if let Some(size) = size_at(offset) {
            return Ok(size);
        }
        offset *= 2;
    }
    if len == 0 {
        Err(Error::Invalid)
    } else {
        Ok(os_page_size())
    }
}

/// Checks that the page IDs in `meta` are in bounds, which a valid checksum does not guarantee.
fn validate(meta: &Meta, len: u64) -> Result<(), Error> {
    let in_file = |id| id >= 2 && id < meta.high_water;
    if !in_file(meta.root) {
        return Err(corrupt(meta.root, "root bucket out of bounds"));
    }
    if meta.freelist != NO_FREELIST && !in_file(meta.freelist) {
        return Err(corrupt(meta.freelist, "freelist out of bounds"));
    }
    if meta.high_water > len / u64::from(meta.page_size) {
        return Err(corrupt(
            meta.high_water,
            "file shorter than its high-water mark",
        ));
    }
    Ok(())
}

/// Returns the mapping size for `needed` bytes. As in Go's bbolt, sizes are powers of two up to 1
/// GiB, then multiples of 1 GiB.
pub(crate) fn map_len(options: &Options, needed: u64) -> u64 {
    const MIN_MAP_BYTES: u64 = 32 << 10;
    const MAP_STEP_BYTES: u64 = 1 << 30;
    // The initial size derives from a quota, which may exceed the address space.
    const MAX_INITIAL_MAP_BYTES: u64 = 128 << 30;
    let wanted = needed.max(options.initial_mmap.min(MAX_INITIAL_MAP_BYTES));
    if wanted <= MAP_STEP_BYTES {
        wanted.next_power_of_two().max(MIN_MAP_BYTES)
    } else {
        wanted
            .div_ceil(MAP_STEP_BYTES)
            .saturating_mul(MAP_STEP_BYTES)
    }
}

/// Locks the first `len` bytes of the mapping in memory.
pub(crate) fn lock(map: &Map, len: u64) -> Result<(), Error> {
    failpoint::fail!(mlockError => Error::io("lock database in memory"));
    map.lock(len).map_err(Error::io("lock database in memory"))
}

/// Maps at least `needed` bytes.
pub(crate) fn map(
    file: &dyn File,
    options: &Options,
    needed: u64,
    file_len: u64,
) -> Result<Map, Error> {
    // The previous mapping is dropped with its last reader. etcd unlocks and unmaps it at this
    // point, hence the failpoints.
    failpoint::fail!(munlockError, if options.mlock => Error::io("unlock database in memory"));
    failpoint::fail!(unmapError => Error::io("unmap database"));
    let len = map_len(options, needed);
    failpoint::fail!(mapError => Error::io("map database"));
    let map = file.map(len).or_else(|error| match error.kind() {
        // A limited address space may not hold the initial size twice, as a defragmentation needs.
        ErrorKind::OutOfMemory => file.map(map_len(&Options::default(), needed)),
        _ => Err(error),
    });
    let map = map.map_err(Error::io("map database"))?;
    if options.mlock {
        lock(&map, file_len.min(map.len() as u64))?;
    }
    Ok(map)
}
