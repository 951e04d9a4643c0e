//! Starts the ReadIndex rounds that pending reads wait for.

use std::sync::Arc;

use consensus::Node;

use crate::Runtime;
use crate::log::read_index::{PendingReads, StartRound};
use crate::log::waiter::Batch;

/// Connects the pending reads to the consensus node.
pub(super) struct ReadRounds {
    pub pending: PendingReads,
    pub node: Node,
    pub runtime: Arc<dyn Runtime>,
}

impl ReadRounds {
    /// Starts a round, or queues one, even if no read waits.
    pub fn request_round(&self) {
        self.pending.request_round();
        self.submit();
    }

    /// Asks the node for the read index of a round that has begun, if any.
    pub fn start(&self, mut round: StartRound) {
        while let Some(number) = round {
            round = match self.node.read_index(&[number]) {
                Ok(()) => None,
                Err(consensus::Stopped) => {
                    let now = self.runtime.now();
                    self.pending.round_failed(number, &api::Error::Stopped, now)
                }
            };
        }
    }
}

impl Batch for ReadRounds {
    fn submit(&self) {
        self.start(self.pending.begin_round(self.runtime.now()));
    }
}

impl std::fmt::Debug for ReadRounds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReadRounds").finish_non_exhaustive()
    }
}
