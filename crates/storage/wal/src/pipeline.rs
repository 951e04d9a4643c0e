//! Segment pipeline: a thread that preallocates segments before they are needed.
//!
//! Like etcd, it alternates between `0.tmp` and `1.tmp`, and locks and preallocates each file.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;

use disk::{File, Fs, LockKind, OpenOptions};

use crate::error::WithPath;
use crate::{Error, Options, Preallocation, purge};

/// Free disk space, in segments, that a preallocation needs: one for itself, one for a current
/// segment that grows as it is written, and one for the database or its defragmentation.
const MIN_FREE_SEGMENTS: u64 = 3;
/// Ratio of the segment size to the largest reserve of a growing segment.
const RESERVES_PER_SEGMENT: u64 = 16;
/// Minimum ratio of the free disk space to a new reserve. The database needs the rest.
const MIN_FREE_RESERVES: u64 = 8;
/// Number of renewals while one reserve's worth is written, so that most of it is always left.
const RENEWALS_PER_RESERVE: u64 = 4;

/// Returns whether the disk of `dir` can spare the room for a segment that is not written yet.
pub(crate) fn can_preallocate(fs: &dyn Fs, dir: &Path, size: u64) -> bool {
    !purge::is_short(fs, dir, size.saturating_mul(MIN_FREE_SEGMENTS))
}

/// Extends a segment in `dir` to `size` if the disk can spare the room, and otherwise by a reserve.
pub(crate) fn preallocate(fs: &dyn Fs, dir: &Path, file: &dyn File, size: u64) -> io::Result<()> {
    let len = file.len()?;
    if len < size
        && can_preallocate(fs, dir, size)
        && let Err(error) = file.allocate(size)
    {
        tracing::warn!(%error, "failed to preallocate space for a WAL segment");
        // ext4 keeps the blocks that a failed call has taken.
        file.set_len(len)?;
    }
    reserve_after(fs, dir, file, len, size);
    Ok(())
}

/// Tries to allocate a reserve after offset `end` of a segment that is shorter than `size`, so that
/// appends succeed while another process briefly fills the disk. Returns the offset at which to
/// renew the reserve.
pub(crate) fn reserve_after(fs: &dyn Fs, dir: &Path, file: &dyn File, end: u64, size: u64) -> u64 {
    let Some(len) = file.len().ok().filter(|len| *len < size) else {
        return u64::MAX;
    };
    let free = fs.free_space(dir).unwrap_or(u64::MAX);
    let reserve = (size / RESERVES_PER_SEGMENT).min(free / MIN_FREE_RESERVES);
    // A partial length word at the end of the file would look like a torn write.
    let target = (end + reserve).next_multiple_of(8).min(size);
    if target > len.max(end) && file.allocate_from(len, target).is_err() {
        // The write itself may still fit, and reports the error if it does not.
        let _ = file.set_len(len);
    }
    end + reserve / RENEWALS_PER_RESERVE
}

/// A segment that is ready for use: locked, and empty or all zeros.
#[derive(Debug)]
pub(crate) struct PreallocatedSegment {
    pub file: Arc<dyn File>,
    pub path: PathBuf,
}

/// Source of preallocated segments.
#[derive(Debug)]
pub(crate) enum Pipeline {
    /// A thread creates segments in advance.
    Thread(Worker),
    /// Segments are created on request.
    OnDemand(SegmentAllocator),
}

/// Creates `N.tmp` files.
#[derive(Clone, Debug)]
pub(crate) struct SegmentAllocator {
    fs: Arc<dyn Fs>,
    dir: PathBuf,
    size: u64,
    count: u64,
    /// Whether to keep the unused file on shutdown.
    keep_unused: Arc<AtomicBool>,
}

#[derive(Debug)]
pub(crate) struct Worker {
    allocator: SegmentAllocator,
    ready: Option<Receiver<Result<PreallocatedSegment, Error>>>,
    thread: Option<JoinHandle<()>>,
}

impl Pipeline {
    /// Starts preallocating segments in `dir`.
    pub fn start(fs: Arc<dyn Fs>, dir: &Path, options: &Options) -> Result<Self, Error> {
        let allocator = SegmentAllocator {
            fs,
            dir: dir.to_path_buf(),
            size: options.segment_size,
            count: 0,
            keep_unused: Arc::default(),
        };
        if options.preallocation == Preallocation::OnDemand {
            return Ok(Pipeline::OnDemand(allocator));
        }
        Worker::start(allocator).map(Pipeline::Thread)
    }

    /// Keeps the unused segment on shutdown, as a crash would. The next open then knows that the
    /// WAL was not closed cleanly.
    pub fn mark_unclean(&self) {
        if let Pipeline::Thread(worker) = self {
            worker.allocator.keep_unused.store(true, Ordering::SeqCst);
        }
    }

    /// Returns the next segment, blocking until it is ready.
    pub fn take(&mut self) -> Result<PreallocatedSegment, Error> {
        match self {
            Pipeline::OnDemand(allocator) => allocator.create_segment(),
            Pipeline::Thread(worker) => worker.take(),
        }
    }
}

impl Worker {
    fn start(allocator: SegmentAllocator) -> Result<Self, Error> {
        let (sender, ready) = sync_channel(0);
        let thread_allocator = allocator.clone();
        let thread = threads::spawn("wal-pipeline", move || {
            run_pipeline(thread_allocator, &sender);
        })
        .at(&allocator.dir)?;
        Ok(Self {
            allocator,
            ready: Some(ready),
            thread: Some(thread),
        })
    }

    fn take(&mut self) -> Result<PreallocatedSegment, Error> {
        match self.next() {
            Ok(prepared) => Ok(prepared),
            Err(error) => {
                // The failure may be hours old, for example from a full disk that has free space
                // again.
                tracing::warn!(%error, "failed to prepare a WAL segment in advance; trying again");
                *self = Self::start(self.allocator.clone())?;
                self.next()
            }
        }
    }

    fn next(&self) -> Result<PreallocatedSegment, Error> {
        match &self.ready {
            Some(ready) => ready.recv().unwrap_or(Err(Error::Poisoned)),
            None => Err(Error::Poisoned),
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.ready = None; // Wakes the thread from its blocked send, so that it removes its file.
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::warn!("the thread that prepares WAL segments panicked");
        }
    }
}

impl SegmentAllocator {
    /// Creates the next file.
    fn create_segment(&mut self) -> Result<PreallocatedSegment, Error> {
        let path = self.dir.join(format!("{}.tmp", self.count % 2));
        // Truncate any file left by a crash, because its content would be read as records.
        let options = OpenOptions {
            truncate: true,
            ..OpenOptions::create()
        };
        let file = self.fs.open(&path, options).at(&path)?;
        let prepare = || {
            file.try_lock(LockKind::OpenFileWrite)?;
            preallocate(self.fs.as_ref(), &self.dir, file.as_ref(), self.size)
        };
        if let Err(source) = prepare() {
            let _ = self.fs.remove_file(&path); // Report the original error instead.
            return Err(Error::Io { path, source });
        }
        self.count += 1;
        Ok(PreallocatedSegment { file, path })
    }
}

/// Body of the thread. Stays one segment ahead of the WAL until the receiver is dropped or creating
/// a segment fails.
fn run_pipeline(
    mut allocator: SegmentAllocator,
    sender: &SyncSender<Result<PreallocatedSegment, Error>>,
) {
    loop {
        let result = allocator.create_segment();
        let failed = result.is_err();
        if let Err(unsent) = sender.send(result) {
            if let Ok(PreallocatedSegment { path, .. }) = unsent.0
                && !allocator.keep_unused.load(Ordering::SeqCst)
                && let Err(error) = allocator.fs.remove_file(&path)
            {
                tracing::warn!(path = %path.display(), %error, "failed to remove temporary WAL segment");
            }
            return;
        }
        if failed {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use disk::testing::RecordingFs;

    use super::*;

    #[test]
    fn reserve_is_limited_by_the_segment_and_by_the_free_space() {
        const SIZE: u64 = 16_000;
        // The free space and the end of the records, then the new length and the next renewal.
        for (free, end, len, renewal) in [
            (1 << 20, 80, 1080, 330),
            (800, 80, 184, 105),
            (1 << 20, 15_600, SIZE, 15_850),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let fs = RecordingFs::new(dir.path()).unwrap();
            fs.set_free_space(free);
            let file = fs.open(&dir.path().join("wal"), OpenOptions::create());
            let file = file.unwrap();
            let next = reserve_after(&fs, dir.path(), file.as_ref(), end, SIZE);
            assert_eq!((file.len().unwrap(), next), (len, renewal));
        }
    }
}
