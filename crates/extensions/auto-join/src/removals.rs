//! A running member's record of the [removals](Removal) by a quorum.

use std::sync::Arc;

use bootstrap::{Boot, DataDir};
use data_dir::Removal;
use disk::Fs;
use primitives::Mutex;

/// The list of removals, and the directory that stores it.
pub(crate) struct Removals {
    fs: Arc<dyn Fs>,
    dirs: DataDir,
    list: Mutex<Vec<Removal>>,
}

impl Removals {
    pub fn new(boot: &Boot, stored: Vec<Removal>) -> Self {
        Self {
            fs: Arc::clone(&boot.fs),
            dirs: boot.dirs.clone(),
            list: Mutex::new(stored),
        }
    }

    pub fn list(&self) -> Vec<Removal> {
        self.list.lock().clone()
    }

    /// Adds a removal durably. Blocks, and calls must not overlap.
    pub fn record(&self, removal: Removal) {
        removal.add_to(&mut self.list.lock());
        // Without the record, the removed member at worst waits for the operator.
        if let Err(error) = self.dirs.write_removals(self.fs.as_ref(), &self.list()) {
            tracing::warn!(%error, "failed to record the removal of a member");
        }
    }
}
