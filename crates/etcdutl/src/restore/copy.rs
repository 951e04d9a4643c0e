//! Snapshot copy with checksum verification.

use std::path::Path;
use std::sync::Arc;

use disk::{Fs, OpenOptions, WriteBehind};

use crate::snapshot_file::{self, DIGEST_BYTES};
use crate::{Error, Interrupt, Progress};

/// Whether the copy's checksum was verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Digest {
    /// The copy is identical to what the server sent.
    Verified,
    /// The check was skipped.
    Unverified,
}

/// Copies the database of a snapshot to `path`, without the trailing checksum.
pub(crate) fn copy(
    fs: &dyn Fs,
    from: &Path,
    path: &Path,
    skip_check: bool,
    interrupt: &Interrupt,
) -> Result<Digest, Error> {
    let source = fs
        .open(from, OpenOptions::read())
        .map_err(Error::file("open", from))?;
    let len = source.len().map_err(Error::file("stat", from))?;
    let explained = |error| snapshot_file::explain(fs, from, error);
    // A checksum alone would restore an empty cluster.
    if len <= DIGEST_BYTES {
        let message = format!("seek {}: invalid argument", from.display());
        return Err(explained(Error::Other(message)));
    }
    // A directory can be opened and has a length, but fails on read.
    source
        .read_exact_at(&mut [0], 0)
        .map_err(Error::file("read", from))?;
    let has_digest = snapshot_file::has_digest(len);
    if !has_digest && !skip_check {
        return Err(explained(Error::NoDigest));
    }
    let body = if has_digest { len - DIGEST_BYTES } else { len };
    let target = fs
        .open(path, OpenOptions::create())
        .map_err(Error::file("open", path))?;
    let mut write_behind =
        WriteBehind::new(Arc::clone(&target)).map_err(Error::file("write", path))?;
    let progress = Progress::new(interrupt, "restoring", body);
    let write = |offset, chunk: &[u8]| {
        target
            .write_all_at(chunk, offset)
            .map_err(Error::file("write", path))?;
        let done = offset + chunk.len() as u64;
        write_behind.on_progress(done);
        progress.reached(done)
    };
    let got = if skip_check {
        snapshot_file::each_chunk(source.as_ref(), from, body, write)?;
        None
    } else {
        Some(snapshot_file::each_chunk_hashed(
            source.as_ref(),
            from,
            body,
            write,
        )?)
    };
    write_behind.finish().map_err(Error::file("sync", path))?;
    let Some(got) = got else {
        return Ok(Digest::Unverified);
    };
    let mut expected = [0; DIGEST_BYTES as usize];
    source
        .read_exact_at(&mut expected, body)
        .map_err(Error::file("read", from))?;
    if got == expected {
        Ok(Digest::Verified)
    } else {
        Err(explained(Error::Digest { expected, got }))
    }
}
