//! Staging: new content is built in a locked directory that a member ignores, and renamed at the
//! end. A [`Stage`] fills a directory without data, and a [`Replacement`] replaces existing data.

mod destination;
mod replacement;
mod stage;
mod undo;
mod volumes;

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use disk::Fs;
use rustix::fs::{FlockOperation, flock};

use crate::{Error, files};
pub use destination::OtherFiles;
pub use replacement::{Kept, Replacement};
pub use stage::Stage;
pub use undo::Undo;

/// Creates and locks a staging directory for the data directory `root`.
fn lock(fs: &dyn Fs, dir: &Path, root: &Path) -> Result<std::fs::File, Error> {
    files::create(fs, dir)?;
    let handle = std::fs::File::open(dir).map_err(Error::file("open", dir))?;
    // Other errors are ignored: some network file systems cannot lock directories.
    let is_held = flock(&handle, FlockOperation::NonBlockingLockExclusive)
        == Err(rustix::io::Errno::WOULDBLOCK);
    // The previous holder removes the directory before it releases the lock.
    let opened = handle.metadata().map_err(Error::file("stat", dir))?;
    if is_held || !fs.id(dir).is_ok_and(|id| id.inode == opened.ino()) {
        return Err(Error::Busy(root.to_owned()));
    }
    Ok(handle)
}

/// Empties a staging directory; the directory itself carries the lock.
fn clear(fs: &dyn Fs, staging: &Path) -> Result<(), Error> {
    files::list(fs, staging)?.iter().try_for_each(|entry| {
        let path = staging.join(&entry.name);
        if entry.is_dir {
            files::remove_tree(fs, &path)
        } else {
            files::remove(fs, &path)
        }
    })
}
