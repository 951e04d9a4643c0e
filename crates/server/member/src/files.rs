//! The data directory of a running member.

use std::sync::Arc;

use data_dir::{DataDir, Error, Marker};
use disk::Fs;

/// A data directory and the file system that it is on.
#[derive(Clone)]
pub(crate) struct Files {
    pub fs: Arc<dyn Fs>,
    pub dirs: DataDir,
}

impl Files {
    /// Changes a marker. Logs a failure and returns whether it succeeded. Blocks.
    pub fn update(&self, change: impl FnOnce(&DataDir, &dyn Fs) -> Result<(), Error>) -> bool {
        let log = |error: &Error| tracing::error!(%error, "failed to update a marker file");
        let changed = change(&self.dirs, self.fs.as_ref());
        changed.inspect_err(log).is_ok()
    }

    /// Removes a marker, like [`Files::update`].
    pub fn remove_marker(&self, marker: Marker) -> bool {
        self.update(|dirs, fs| dirs.remove_marker(fs, marker))
    }
}
