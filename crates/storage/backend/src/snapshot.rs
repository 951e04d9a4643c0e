//! Online snapshot of the whole database.

use std::io;
use std::sync::Arc;

use crate::readers::LongRead;
use crate::view::Frozen;
use crate::{Error, View, read_position};

/// Image of the database at one commit: a complete, valid file of [`SnapshotImage::len`] bytes that
/// can be read in chunks while the database stays in use. Its pages cannot be reused until it is
/// dropped.
#[derive(Debug)]
pub struct SnapshotImage {
    tx: bbolt::ReadTx,
    long_read: Option<LongRead>,
}

impl SnapshotImage {
    pub(crate) fn new(tx: bbolt::ReadTx, long_read: Option<LongRead>) -> Self {
        Self { tx, long_read }
    }

    /// Opens a database file read-only. No process may be writing to it.
    pub fn open(fs: Arc<dyn disk::Fs>, path: &std::path::Path) -> Result<Self, Error> {
        let options = bbolt::Options {
            read_only: true,
            ..bbolt::Options::default()
        };
        Ok(Self::new(bbolt::Db::open(fs, path, options)?.read()?, None))
    }

    /// Returns the length of the image in bytes, excluding the file's preallocated tail.
    pub fn len(&self) -> u64 {
        self.tx.size()
    }

    /// Always returns false: an image has at least its two meta pages.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns a view of the image's content.
    pub fn view(&self) -> Result<View, Error> {
        let frozen = Frozen {
            batches: Vec::new(),
            base: self.tx.clone(),
            position: read_position(&self.tx)?,
        };
        Ok(View::new(Arc::new(frozen), None).counted(self.long_read.clone()))
    }

    /// Reads from the image at `offset`. Returns the number of bytes read, which is 0 at the end.
    pub fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        self.tx.copy_chunk(offset, buf)
    }

    /// Writes the whole image to `out` and returns its length.
    pub fn write_to(&self, out: &mut dyn io::Write) -> io::Result<u64> {
        self.tx.write_to(out)
    }
}
