//! Snapshot copy with checksum verification.

use std::path::Path;
use std::sync::Arc;
use std::thread;

use disk::{File, Fs, OpenOptions, WriteBehind};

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
    let job = CopyJob {
        from,
        to: path,
        source: source.as_ref(),
        target: &target,
        body,
        interrupt,
        progress: Progress::new(interrupt, "restoring", body),
    };
    if skip_check {
        job.copy()?;
        return Ok(Digest::Unverified);
    }
    let got = job.copy_and_hash()?;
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

struct CopyJob<'j> {
    from: &'j Path,
    to: &'j Path,
    source: &'j dyn File,
    target: &'j Arc<dyn File>,
    /// Length of the database in bytes.
    body: u64,
    interrupt: &'j Interrupt,
    progress: Progress<'j>,
}

impl CopyJob<'_> {
    /// Hashes on a second thread while this one copies. Each thread reads the file itself, and the
    /// slower one hits the page cache.
    fn copy_and_hash(&self) -> Result<[u8; DIGEST_BYTES as usize], Error> {
        thread::scope(|scope| {
            let hashing = scope.spawn(|| {
                snapshot_file::digest(self.source, self.from, self.body, |_| {
                    self.interrupt.check()
                })
            });
            let result = self.copy();
            let hash = hashing
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            result.and(hash)
        })
    }

    fn copy(&self) -> Result<(), Error> {
        let write_behind = WriteBehind::new(Arc::clone(self.target));
        let mut write_behind = write_behind.map_err(Error::file("write", self.to))?;
        snapshot_file::each_chunk(self.source, self.from, self.body, |offset, chunk| {
            self.target
                .write_all_at(chunk, offset)
                .map_err(Error::file("write", self.to))?;
            let done = offset + chunk.len() as u64;
            write_behind.on_progress(done);
            self.progress.reached(done)
        })?;
        write_behind.finish().map_err(Error::file("sync", self.to))
    }
}
