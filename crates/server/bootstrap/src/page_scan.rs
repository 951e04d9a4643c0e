//! Deferred page scan: validates a large database while the caller builds its index.
//!
//! Both read the file from its start to its end, and the one that is ahead waits for the disk. They
//! therefore usually read it once, even if it exceeds the page cache.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use backend::Backend;

use crate::StartError;

/// Size of the largest database that is scanned while it is opened. That rejects a corrupt file
/// before anything else is read, and takes little time.
pub(super) const MAX_SCAN_AT_OPEN_BYTES: u64 = 256 << 20;

/// The page scan of a database that was opened without it. Nothing is committed before it succeeds.
pub struct DeferredScan {
    pub(super) backend: Arc<Backend>,
    pub(super) path: PathBuf,
}

impl DeferredScan {
    /// Runs `work` and the scan concurrently. A corrupt file may fail both, and the scan's error
    /// takes precedence.
    pub fn run_with<T>(self, work: impl FnOnce() -> T) -> Result<T, StartError> {
        let backend = Arc::clone(&self.backend);
        let scan = threads::spawn("page-scan", move || backend.scan());
        let output = work();
        let scanned = match scan.map(JoinHandle::join) {
            Ok(Ok(scanned)) => scanned,
            Ok(Err(_)) => return Err(StartError::Failed("the page scan panicked".into())),
            // No thread could be started.
            Err(_) => self.backend.scan(),
        };
        scanned.map_err(|error| open_failed(&self.path, &error))?;
        log_recovered(&self.backend);
        Ok(output)
    }
}

/// Logs that the database cannot be opened, and returns the error that stops the start.
pub(super) fn open_failed(path: &Path, error: &backend::Error) -> StartError {
    let path = path.display().to_string();
    tracing::error!(path, %error, "failed to open database");
    if matches!(error, backend::Error::File(cause) if matches!(**cause, bbolt::Error::Timeout)) {
        return StartError::Failed(format!("{path} is locked by another server"));
    }
    StartError::Panic {
        message: "failed to open database".into(),
        error: error.to_string(),
    }
}

/// Logs the sizes of a scanned database.
pub(super) fn log_recovered(backend: &Backend) {
    let size = backend.size();
    let in_use = backend.size_in_use();
    tracing::info!(
        "backend-size-bytes" = size,
        "backend-size" = %go_compat::human_bytes(size),
        "backend-size-in-use-bytes" = in_use,
        "backend-size-in-use" = %go_compat::human_bytes(in_use),
        "recovered v3 backend"
    );
}
