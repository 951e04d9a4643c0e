//! Fault injection.

use std::io;

/// The kind of a file system operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpKind {
    /// Opening a file.
    Open,
    /// Creating a file or directory.
    Create,
    /// Reading from a file, other than through a mapping.
    Read,
    /// Listing a directory.
    ReadDir,
    /// Writing bytes.
    Write,
    /// `sync_data` or `sync_all` of a file.
    Sync,
    /// Truncating or extending a file.
    SetLen,
    /// Preallocating space.
    Allocate,
    /// Renaming.
    Rename,
    /// Removing a file or a directory tree.
    Remove,
    /// Syncing a directory.
    SyncDir,
    /// Mapping a file.
    Map,
    /// Acquiring a lock.
    Lock,
}

/// A fault to inject.
#[derive(Clone, Copy, Debug)]
pub struct Fault {
    /// The kind of operation that fails.
    pub kind: OpKind,
    /// Number of calls of that kind that succeed before the failure.
    pub skip: u64,
    /// The OS error number, such as `libc::EIO` or `libc::ENOSPC`.
    pub errno: i32,
    /// Whether all later calls of that kind fail too.
    pub forever: bool,
}

/// The armed faults.
#[derive(Debug, Default)]
pub(super) struct Faults(Vec<Fault>);

impl Faults {
    pub(super) fn arm(&mut self, fault: Fault) {
        self.0.push(fault);
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Counts one call, and returns an error if it must fail.
    pub(super) fn hit(&mut self, kind: OpKind) -> io::Result<()> {
        let mut errno = None;
        self.0.retain_mut(|fault| {
            if fault.kind != kind || errno.is_some() {
                return true;
            }
            if fault.skip > 0 {
                fault.skip -= 1;
                return true;
            }
            errno = Some(fault.errno);
            fault.forever
        });
        errno.map_or(Ok(()), |errno| Err(io::Error::from_raw_os_error(errno)))
    }
}
