//! Tickets for waiting until changes are durable.

use std::sync::Arc;

use crate::Error;
use crate::control::CommitControl;
use crate::layers::Watermark;

/// Handle to changes whose commit has been requested.
#[derive(Clone, Debug)]
#[must_use = "changes are durable only after `wait`"]
pub struct Ticket {
    control: Arc<CommitControl>,
    watermark: Watermark,
}

impl Ticket {
    pub(crate) fn new(control: Arc<CommitControl>, watermark: Watermark) -> Self {
        Self { control, watermark }
    }

    /// Blocks until the changes are synced. A ticket taken inside an entry also waits for the end
    /// of that entry, so the apply thread must complete the entry before waiting.
    ///
    /// Fails if a commit failed or the backend was closed first.
    pub fn wait(&self) -> Result<(), Error> {
        self.control.wait(self.watermark)
    }

    /// Returns whether [`Ticket::wait`] would return immediately.
    pub fn is_done(&self) -> bool {
        self.control.is_done(self.watermark)
    }
}
