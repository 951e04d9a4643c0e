//! Rewriting the database of a stopped member without its holes: `defrag`.

use std::path::Path;
use std::time::Duration;

use crate::files::{self, Layout};
use crate::{Error, Interrupt, Progress};

/// Rewrites the database below `data_dir`. The new file takes the old one's place when it is complete.
pub fn defragment(
    data_dir: &Path,
    timeout: Option<Duration>,
    interrupt: &Interrupt,
) -> Result<(), Error> {
    let path = Layout::new(data_dir, None).db();
    files::must_exist(&path)?;
    let mut config = backend::Config::new(&path);
    config.bbolt.lock_timeout = timeout;
    files::log_opening(&path, timeout);
    let fs = disk::for_member(data_dir, None);
    let (backend, _writer) = backend::open(fs, config).map_err(files::cannot_open(&path))?;
    let progress = Progress::new(interrupt, "defragmenting", backend.size_in_use());
    let result = backend.defrag_while(&|copied| progress.reached(copied).is_ok());
    drop(progress);
    interrupt.check()?;
    result?;
    backend.close()?;
    Ok(())
}
