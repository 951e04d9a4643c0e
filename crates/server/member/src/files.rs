//! The data directory of a running member.

use std::io;
use std::sync::Arc;

use bootstrap::{DataDir, Marker};

/// A data directory and the file system that it is on.
#[derive(Clone)]
pub(crate) struct Files {
    pub fs: Arc<dyn disk::Fs>,
    pub dirs: DataDir,
}

impl Files {
    /// Writes a marker, or removes it. Logs a failure and returns whether it succeeded. Blocks.
    pub fn save_marker(&self, marker: Marker, content: Option<&[u8]>) -> bool {
        let fs = self.fs.as_ref();
        let saved = match content {
            Some(content) => self.dirs.write_marker(fs, marker, content),
            None => self.dirs.remove_marker(fs, marker),
        };
        let log = |error: &io::Error| {
            let path = self.dirs.marker(marker);
            tracing::error!(path = %path.display(), %error, "failed to update a marker file");
        };
        saved.inspect_err(log).is_ok()
    }
}
