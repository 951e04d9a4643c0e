//! Segment pipeline: a thread that preallocates segments before they are needed.
//!
//! Like etcd, it alternates between `0.tmp` and `1.tmp`, and locks and preallocates each file.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;

use disk::{File, Fs, LockKind, OpenOptions};

use crate::error::WithPath;
use crate::{Error, Options, Preallocation, purge};

/// A segment that is ready for use: locked, preallocated and all zeros.
#[derive(Debug)]
pub(crate) struct PreallocatedSegment {
    pub file: Arc<dyn File>,
    pub path: PathBuf,
    /// The size of a file that stays empty until it is needed, because disk space is short.
    postponed_size: Option<u64>,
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
    /// Free disk space below which the database needs the room more than an unused segment does.
    min_free_bytes: u64,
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
            min_free_bytes: if options.makes_room {
                options.segment_size.saturating_mul(2)
            } else {
                0
            },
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
        let segment = match self {
            Pipeline::OnDemand(allocator) => allocator.create_segment(),
            Pipeline::Thread(worker) => worker.take(),
        }?;
        if let Some(size) = segment.postponed_size
            && let Err(error) = segment.file.allocate(size)
        {
            // The segment grows as it is written, and the next snapshot frees the previous one.
            tracing::warn!(%error, "failed to preallocate space for a WAL segment");
            segment.file.set_len(0).at(&segment.path)?;
        }
        Ok(segment)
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
        let is_short = purge::is_short(self.fs.as_ref(), &self.dir, self.min_free_bytes);
        let prepare = || {
            file.try_lock(LockKind::OpenFileWrite)?;
            if is_short {
                Ok(())
            } else {
                file.allocate(self.size)
            }
        };
        if let Err(source) = prepare() {
            let _ = self.fs.remove_file(&path); // Report the original error instead.
            return Err(Error::Io { path, source });
        }
        self.count += 1;
        Ok(PreallocatedSegment {
            file,
            path,
            postponed_size: is_short.then_some(self.size),
        })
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
