//! Starts the ReadIndex rounds that pending reads wait for.

use std::sync::Arc;

use consensus::Node;

use crate::Runtime;
use crate::propose::read_index::{PendingReads, StartRound};
use crate::propose::waiter::Batch;

/// Connects the pending reads to the consensus node.
pub(crate) struct ReadRounds {
    pub reads: Arc<PendingReads>,
    pub node: Node,
    pub runtime: Arc<dyn Runtime>,
}

impl ReadRounds {
    /// Asks the node for the read index of a round that has begun, if any.
    pub fn start(&self, mut round: StartRound) {
        while let Some(number) = round {
            round = match self.node.read_index(&[number]) {
                Ok(()) => None,
                Err(consensus::Stopped) => {
                    let now = self.runtime.now();
                    self.reads
                        .round_failed(Some(number), &api::Error::Stopped, now)
                }
            };
        }
    }
}

impl Batch for ReadRounds {
    fn submit(&self) {
        self.start(self.reads.begin_round(self.runtime.now()));
    }
}

impl std::fmt::Debug for ReadRounds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReadRounds").finish_non_exhaustive()
    }
}
