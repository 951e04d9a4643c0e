//! Snapshot files: their trailing checksum, and the usual reasons why one is not a database.

use std::ops::Range;
use std::path::Path;
use std::sync::mpsc;
use std::thread;

use aws_lc_rs::digest::{Context, SHA256};
use disk::{File, Fs, OpenOptions};

use crate::{Error, Interrupt};

/// Length of the SHA-256 checksum at the end of a saved snapshot.
pub(crate) const DIGEST_BYTES: u64 = 32;
/// The size of a database is a multiple of this.
const SECTOR_BYTES: u64 = 512;
/// The largest page size that bbolt accepts.
const MAX_PAGE_BYTES: u32 = 16 << 20;
/// Buffer size for hashing and copying. On some file systems, large writes cost half as much as
/// small ones.
const CHUNK_BYTES: usize = 1 << 20;
/// Maximum number of chunks that wait for the hashing thread.
const MAX_QUEUED_CHUNKS: usize = 2;
/// The offset and the bytes of bbolt's magic number.
const BBOLT_MAGIC: (usize, &[u8]) = (16, &0xED0C_DAED_u32.to_le_bytes());

/// The formats in which snapshots are often stored: the offset and the bytes of each one's magic
/// number, and what to say about it.
const WRAPPERS: [(usize, &[u8], &str); 9] = [
    (0, b"\x1f\x8b", "compressed with gzip; decompress it first"),
    (
        0,
        b"\x28\xb5\x2f\xfd",
        "compressed with zstd; decompress it first",
    ),
    (0, b"\xfd7zXZ\0", "compressed with xz; decompress it first"),
    (0, b"BZh", "compressed with bzip2; decompress it first"),
    (
        0,
        b"\x04\x22\x4d\x18",
        "compressed with lz4; decompress it first",
    ),
    (
        0,
        b"PK\x03\x04",
        "a compressed zip archive; extract the snapshot first",
    ),
    (257, b"ustar", "a tar archive; extract the snapshot first"),
    (
        0,
        b"age-encryption.org/",
        "encrypted with age; decrypt it first",
    ),
    (0, b"Salted__", "encrypted with openssl; decrypt it first"),
];

/// Returns whether a snapshot of `len` bytes ends with a checksum.
pub(crate) fn has_digest(len: u64) -> bool {
    len % SECTOR_BYTES == DIGEST_BYTES
}

/// Checks the trailing checksum. Returns `false` if the file has none.
pub(crate) fn verify(fs: &dyn Fs, path: &Path, interrupt: &Interrupt) -> Result<bool, Error> {
    let file = fs
        .open(path, OpenOptions::read())
        .map_err(Error::file("open", path))?;
    let len = file.len().map_err(Error::file("stat", path))?;
    if !has_digest(len) {
        return match diagnose(file.as_ref()) {
            Some(defect) => Err(Error::Other(defect)),
            None => Ok(false),
        };
    }
    let body = len - DIGEST_BYTES;
    let got = digest(file.as_ref(), path, body, |_| interrupt.check())?;
    let mut expected = [0; DIGEST_BYTES as usize];
    file.read_exact_at(&mut expected, body)
        .map_err(Error::file("read", path))?;
    if got == expected {
        return Ok(true);
    }
    Err(Error::Explained {
        source: Box::new(Error::Digest { expected, got }),
        defect: "the file is corrupt: it does not match its checksum".to_owned(),
    })
}

/// Calls `visit` with the offset and content of each chunk of a file's first `len` bytes.
pub(crate) fn each_chunk(
    file: &dyn File,
    path: &Path,
    len: u64,
    mut visit: impl FnMut(u64, &[u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut chunk = Vec::new();
    for offset in (0..len).step_by(CHUNK_BYTES) {
        read_chunk(file, path, offset..len, &mut chunk)?;
        visit(offset, &chunk)?;
    }
    Ok(())
}

/// Like [`each_chunk`], but also returns the checksum of those bytes. A second thread does nothing but
/// compute it, because that is the slowest step and cannot be divided.
pub(crate) fn each_chunk_hashed(
    file: &dyn File,
    path: &Path,
    len: u64,
    mut visit: impl FnMut(u64, &[u8]) -> Result<(), Error>,
) -> Result<[u8; DIGEST_BYTES as usize], Error> {
    thread::scope(|scope| {
        let (queue, queued) = mpsc::sync_channel::<Vec<u8>>(MAX_QUEUED_CHUNKS);
        let (recycle, spare) = mpsc::channel();
        let hashing = scope.spawn(move || {
            // Without the CPU's SHA extensions, this is twice as fast as the `sha2` crate.
            let mut hash = Context::new(&SHA256);
            for chunk in queued {
                hash.update(&chunk);
                let _ = recycle.send(chunk);
            }
            hash.finish()
        });
        for offset in (0..len).step_by(CHUNK_BYTES) {
            let mut chunk = spare.try_recv().unwrap_or_default();
            read_chunk(file, path, offset..len, &mut chunk)?;
            visit(offset, &chunk)?;
            // This fails only after a panic of the thread.
            let _ = queue.send(chunk);
        }
        drop(queue);
        let hash = hashing
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        let mut digest = [0; DIGEST_BYTES as usize];
        digest.copy_from_slice(hash.as_ref());
        Ok(digest)
    })
}

/// Replaces `chunk` with the first chunk of a range of a file.
fn read_chunk(
    file: &dyn File,
    path: &Path,
    range: Range<u64>,
    chunk: &mut Vec<u8>,
) -> Result<(), Error> {
    chunk.resize(
        (range.end - range.start).min(CHUNK_BYTES as u64) as usize,
        0,
    );
    file.read_exact_at(chunk, range.start)
        .map_err(Error::file("read", path))
}

/// Returns the checksum of a file's first `len` bytes. `progress` receives the number of bytes
/// read so far.
pub(crate) fn digest(
    file: &dyn File,
    path: &Path,
    len: u64,
    progress: impl Fn(u64) -> Result<(), Error>,
) -> Result<[u8; DIGEST_BYTES as usize], Error> {
    each_chunk_hashed(file, path, len, |offset, chunk| {
        progress(offset + chunk.len() as u64)
    })
}

/// Appends to `error` what is wrong with the file at `path`, if that is evident. Scripts match the
/// original message, so it stays in front.
pub(crate) fn explain(fs: &dyn Fs, path: &Path, error: Error) -> Error {
    let file = fs.open(path, OpenOptions::read()).ok();
    match file.and_then(|file| diagnose(file.as_ref())) {
        Some(defect) => Error::Explained {
            source: Box::new(error),
            defect,
        },
        None => error,
    }
}

fn diagnose(file: &dyn File) -> Option<String> {
    let len = file.len().ok()?;
    let mut head = vec![0; len.min(SECTOR_BYTES) as usize];
    file.read_exact_at(&mut head, 0).ok()?;
    let has = |at: usize, magic: &[u8]| head.get(at..at + magic.len()) == Some(magic);
    let defect = if len == 0 {
        "empty".to_owned()
    } else if has(BBOLT_MAGIC.0, BBOLT_MAGIC.1) {
        truncation(file, len)?
    } else if let Some((.., text)) = WRAPPERS.iter().find(|(at, magic, _)| has(*at, magic)) {
        (*text).to_owned()
    } else if len <= DIGEST_BYTES {
        format!("truncated or empty: it has only {len} bytes")
    } else if bbolt::page_size(file).is_ok() {
        // Only the first of the two meta pages is damaged.
        return None;
    } else {
        "not an etcd snapshot or database".to_owned()
    };
    Some(format!("the file is {defect}"))
}

/// Describes how a file of `len` bytes falls short of the size in its meta pages, if it does.
fn truncation(file: &dyn File, len: u64) -> Option<String> {
    let mut field = [0; 4];
    // The page size follows the magic number and the version.
    let read = file.read_exact_at(&mut field, BBOLT_MAGIC.0 as u64 + 8);
    let page_size = u32::from_le_bytes(field);
    if read.is_ok() && !(page_size.is_power_of_two() && page_size <= MAX_PAGE_BYTES) {
        return None;
    }
    if read.is_err() || len < u64::from(page_size) {
        return Some(format!("truncated: it has only {len} bytes"));
    }
    let pages = (0..2).filter_map(|id| bbolt::RawPage::read(file, id, page_size).ok());
    let metas = pages.filter(|page| page.check_meta().is_ok());
    let newest = metas.filter_map(|page| page.meta());
    let newest = newest.max_by_key(|meta| meta.txid)?;
    let size = newest.high_water.saturating_mul(newest.page_size.into());
    match len.checked_sub(size) {
        None => Some(format!("truncated: it has {len} of {size} bytes")),
        Some(1..DIGEST_BYTES) => Some("truncated inside its checksum".to_owned()),
        Some(_) => None,
    }
}
