//! Offline defragmentation of a stopped member's database.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use data_dir::DataDir;
use disk::Fs;

use crate::files;
use crate::{Error, Interrupt, Progress};

/// Defragments the database in `data_dir`. The new file atomically replaces the old one.
pub fn defragment(
    data_dir: &Path,
    timeout: Option<Duration>,
    interrupt: &Interrupt,
) -> Result<(), Error> {
    let dirs = DataDir::new(data_dir, None);
    let path = dirs.db();
    files::must_exist(&path)?;
    defragment_file(dirs.file_system(), &path, timeout, interrupt)
}

/// Defragments the database at `path`.
pub(crate) fn defragment_file(
    fs: Arc<dyn Fs>,
    path: &Path,
    timeout: Option<Duration>,
    interrupt: &Interrupt,
) -> Result<(), Error> {
    let mut config = backend::Config::new(path);
    config.bbolt.lock_timeout = timeout;
    config.bbolt.cancel_lock_wait = Some(interrupt.flag());
    config.bbolt.checks_scan = true;
    files::log_opening(path, timeout);
    let (backend, _writer) = backend::open(fs, config).map_err(files::cannot_open(path))?;
    let progress = Progress::new(interrupt, "defragmenting", backend.size_in_use());
    let result = backend.defrag_offline(&|copied| progress.reached(copied).is_ok());
    drop(progress);
    interrupt.check()?;
    result?;
    backend.close()?;
    Ok(())
}
