//! Copying a snapshot and checking it on the way.

use std::path::Path;
use std::sync::Arc;
use std::thread;

use disk::{File, Fs, OpenOptions, WriteBehind};
use sha2::{Digest as _, Sha256};

use super::stage::Stage;
use crate::{Error, Interrupt, Progress};

/// A saved snapshot ends with its SHA-256.
const DIGEST: u64 = 32;
/// Databases end at a multiple of this.
const SECTOR: u64 = 512;
/// Bytes copied at a time. Some file systems take long writes at half of what short ones cost.
const CHUNK: usize = 1 << 20;

/// What is known about the copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Digest {
    /// It is what the server has sent.
    Checked,
    /// Nobody vouches for it.
    Unknown,
}

/// Copies the database of a snapshot to its place in `stage`, without the digest behind it.
pub(super) fn copy(
    fs: &dyn Fs,
    from: &Path,
    stage: &Stage<'_>,
    skip_check: bool,
    interrupt: &Interrupt,
) -> Result<Digest, Error> {
    let source = fs
        .open(from, OpenOptions::read())
        .map_err(Error::file("open", from))?;
    let len = source.len().map_err(Error::file("stat", from))?;
    if len < DIGEST {
        return Err(Error::Other(format!(
            "seek {}: invalid argument",
            from.display()
        )));
    }
    // A folder can be opened and has a length.
    source
        .read_exact_at(&mut [0], 0)
        .map_err(Error::file("read", from))?;
    let has_digest = len % SECTOR == DIGEST;
    if !has_digest && !skip_check {
        return Err(Error::NoDigest);
    }
    let body = if has_digest { len - DIGEST } else { len };
    let path = stage.layout().db();
    let target = fs
        .open(&path, OpenOptions::create())
        .map_err(Error::file("open", &path))?;
    let job = Job {
        from,
        to: &path,
        source: source.as_ref(),
        target: &target,
        body,
        interrupt,
        progress: Progress::new(interrupt, "restoring", body),
    };
    if skip_check {
        job.copy()?;
        return Ok(Digest::Unknown);
    }
    let got = job.copy_and_hash()?;
    let mut expected = [0; DIGEST as usize];
    source
        .read_exact_at(&mut expected, body)
        .map_err(Error::file("read", from))?;
    if got == expected {
        Ok(Digest::Checked)
    } else {
        Err(Error::Digest { expected, got })
    }
}

struct Job<'j> {
    from: &'j Path,
    to: &'j Path,
    source: &'j dyn File,
    target: &'j Arc<dyn File>,
    /// Length of the database.
    body: u64,
    interrupt: &'j Interrupt,
    progress: Progress<'j>,
}

/// Takes a piece of the file and where it stands.
type Visit<'a> = dyn FnMut(u64, &[u8]) -> Result<(), Error> + 'a;

impl Job<'_> {
    /// Hashes on a second thread while the first one copies. Each reads by itself: the second to come finds everything
    /// in the cache.
    fn copy_and_hash(&self) -> Result<[u8; DIGEST as usize], Error> {
        thread::scope(|scope| {
            let hashing = scope.spawn(|| {
                let mut hash = Sha256::new();
                self.each_chunk(&mut |_, chunk| {
                    hash.update(chunk);
                    self.interrupt.check()
                })?;
                Ok(hash.finalize().into())
            });
            let result = self.copy();
            let hash = hashing
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            result.and(hash)
        })
    }

    fn copy(&self) -> Result<(), Error> {
        let behind = WriteBehind::new(Arc::clone(self.target));
        let mut behind = behind.map_err(Error::file("write", self.to))?;
        self.each_chunk(&mut |offset, chunk| {
            self.target
                .write_all_at(chunk, offset)
                .map_err(Error::file("write", self.to))?;
            let done = offset + chunk.len() as u64;
            behind.on_progress(done);
            self.progress.reached(done)
        })?;
        behind.finish().map_err(Error::file("sync", self.to))
    }

    /// Reads the database from beginning to end.
    fn each_chunk(&self, visit: &mut Visit<'_>) -> Result<(), Error> {
        let mut buffer = vec![0; CHUNK];
        let mut offset = 0;
        while offset < self.body {
            let len = CHUNK.min(usize::try_from(self.body - offset).unwrap_or(CHUNK));
            let chunk = &mut buffer[..len];
            self.source
                .read_exact_at(chunk, offset)
                .map_err(Error::file("read", self.from))?;
            visit(offset, chunk)?;
            offset += len as u64;
        }
        Ok(())
    }
}
