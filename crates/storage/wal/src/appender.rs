//! Write buffer of the last segment.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::raftpb::{Entry, HardState};
use disk::{File, Fs};

use crate::error::WithPath;
use crate::frame;
use crate::locations::Location;
use crate::observe::Observer;
use crate::pipeline::reserve_after;
use crate::zero_fill::ZeroFill;
use crate::{Error, Options};

/// The buffer is written to the file once it reaches this size.
const BUFFER_BYTES: usize = 128 * 1024;
/// Writes of a full buffer end on a multiple of this size, so that no page is written twice.
const PAGE_SIZE: u64 = 4096;
/// A buffer that a huge entry has grown beyond this capacity is shrunk again.
const MAX_RETAINED_BUFFER_BYTES: usize = 4 * BUFFER_BYTES;
/// A sync that takes longer than this is logged.
const SLOW_SYNC_THRESHOLD: Duration = Duration::from_secs(1);

/// Appends records to one segment.
#[derive(Debug)]
pub(crate) struct Appender {
    fs: Arc<dyn Fs>,
    pub file: Arc<dyn File>,
    pub path: PathBuf,
    /// The tag for hard states.
    pub tag: Option<u32>,
    /// Encoded frames that have not been written to the file yet.
    buf: Vec<u8>,
    /// File offset of the first byte of `buf`.
    written: u64,
    /// Offset up to which the file is known to be durable.
    synced: u64,
    /// A write beyond this offset first renews the reserve of a growing segment.
    renew_reserve_at: u64,
    zero_fill: ZeroFill,
    segment_size: u64,
    crc: u32,
    observer: Arc<dyn Observer>,
    no_sync: bool,
}

impl Appender {
    /// Creates an appender that continues `file` at `offset` with the rolling checksum `crc`.
    pub fn new(
        fs: Arc<dyn Fs>,
        file: Arc<dyn File>,
        path: PathBuf,
        offset: u64,
        crc: u32,
        options: &Options,
    ) -> Self {
        Self {
            fs,
            file,
            path,
            tag: None,
            buf: Vec::with_capacity(BUFFER_BYTES + PAGE_SIZE as usize),
            written: offset,
            synced: offset,
            renew_reserve_at: offset,
            zero_fill: ZeroFill::new(offset),
            segment_size: options.segment_size,
            crc,
            observer: Arc::clone(&options.observer),
            no_sync: options.no_sync,
        }
    }

    /// Switches to another segment, keeping the buffer and the checksum. The buffer must have been
    /// flushed.
    pub fn switch(&mut self, file: Arc<dyn File>, path: PathBuf) {
        debug_assert!(self.buf.is_empty());
        debug_assert_eq!(
            self.synced, self.written,
            "only the last segment may be unsynced"
        );
        self.file = file;
        self.path = path;
        self.written = 0;
        self.synced = 0;
        self.renew_reserve_at = 0;
        self.zero_fill = ZeroFill::new(0);
    }

    /// Returns the length of the segment, including buffered records.
    pub fn offset(&self) -> u64 {
        self.written + self.buf.len() as u64
    }

    /// Returns the location of the next record.
    pub fn location(&self) -> Location<'_> {
        Location {
            file: &self.file,
            path: &self.path,
            offset: self.offset(),
            crc: self.crc,
        }
    }

    pub fn put_crc(&mut self) {
        frame::put_crc(&mut self.buf, self.crc);
    }

    pub fn put_data(&mut self, kind: i64, data: &[u8]) {
        self.crc = frame::put_data(&mut self.buf, kind, self.crc, data);
    }

    pub fn put_state(&mut self, state: &HardState) {
        self.crc = frame::put_state(&mut self.buf, self.crc, state, self.tag);
    }

    /// Appends an entry, and writes out whole pages if the buffer is full.
    pub fn put_entry(&mut self, entry: &Entry) -> Result<(), Error> {
        self.crc = frame::put_entry(&mut self.buf, self.crc, entry);
        if self.buf.len() < BUFFER_BYTES {
            return Ok(());
        }
        // Keep the last partial page buffered, so that the next write is page-aligned.
        let end = self.offset() / PAGE_SIZE * PAGE_SIZE;
        self.write(end.saturating_sub(self.written) as usize)?;
        debug_assert!(
            self.written.is_multiple_of(PAGE_SIZE) && self.buf.len() < PAGE_SIZE as usize
        );
        Ok(())
    }

    /// Writes the whole buffer to the file in one call.
    pub fn flush(&mut self) -> Result<(), Error> {
        self.write(self.buf.len())
    }

    fn write(&mut self, n: usize) -> Result<(), Error> {
        debug_assert!(self.synced <= self.written);
        if n == 0 {
            return Ok(());
        }
        let start = Instant::now();
        let end = self.written + n as u64;
        if end > self.renew_reserve_at {
            let fs = self.fs.as_ref();
            let dir = disk::parent(&self.path);
            self.renew_reserve_at =
                reserve_after(fs, &dir, self.file.as_ref(), end, self.segment_size);
        }
        self.file
            .write_all_at(&self.buf[..n], self.written)
            .inspect_err(|_| self.truncate_unsynced())
            .at(&self.path)?;
        self.observer.wal_written(n as u64, start.elapsed());
        self.written = end;
        self.buf.drain(..n);
        if self.buf.is_empty() && self.buf.capacity() > MAX_RETAINED_BUFFER_BYTES {
            self.buf.shrink_to(BUFFER_BYTES + PAGE_SIZE as usize);
        }
        Ok(())
    }

    /// Flushes the buffer and makes everything durable.
    pub fn sync(&mut self) -> Result<(), Error> {
        // This failpoint precedes the flush, so that a crash here loses the buffered records.
        failpoint::pass!(walBeforeSync);
        self.flush()?;
        if self.no_sync {
            self.synced = self.written;
        } else {
            self.sync_data()?;
        }
        debug_assert_eq!(self.synced, self.offset());
        failpoint::pass!(walAfterSync);
        Ok(())
    }

    fn sync_data(&mut self) -> Result<(), Error> {
        let start = Instant::now();
        self.zero_fill
            .before_sync(self.file.as_ref(), self.written, self.segment_size);
        self.file
            .sync_data()
            .inspect_err(|_| self.truncate_unsynced())
            .at(&self.path)?;
        self.synced = self.written;
        let took = start.elapsed();
        if took > SLOW_SYNC_THRESHOLD {
            tracing::warn!(took = %go_compat::GoDuration(took), "expected-duration" = %go_compat::GoDuration(SLOW_SYNC_THRESHOLD), "slow fdatasync");
        }
        self.observer.wal_synced(took);
        Ok(())
    }

    /// Truncates the unsynced tail after a failed write or sync, on a best-effort basis.
    ///
    /// A partial record would look like corruption at the next start. After a failed sync, the page
    /// cache can also hold bytes that will never reach the disk, and a restart would treat them as
    /// durable. The truncation is synced, because a power loss could otherwise undo it.
    fn truncate_unsynced(&self) {
        let truncated = self.file.set_len(self.synced);
        if let Err(error) = truncated.and_then(|()| self.file.sync_data()) {
            let path = self.path.display().to_string();
            tracing::warn!(path, %error, "failed to cut off what was not synced to a WAL segment");
        }
    }
}
