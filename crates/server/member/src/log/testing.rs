//! The steps of a proposal one by one, for tests that put foreign entries into the log.

use api::raftpb::ConfChange;
use apply::Request;
use bytes::Bytes;
use consensus::{Handoff, Proposal};

use super::pending::Proposed;
use super::waiter::Wait;
use super::{Completion, Log};

impl Log {
    /// Waits for a request without submitting it.
    pub fn expect_request(&self, data: Bytes, request: Request) -> Wait<Completion> {
        let id = request.id;
        let proposed = Proposed::Request(data, request);
        self.pending
            .register(id, proposed, &Handoff::default(), self.runtime.now())
    }

    /// Submits an entry without waiting for it, as another member would.
    pub fn inject(&self, id: u64, data: Bytes) {
        self.node.propose(vec![Proposal::new(id, data)]).unwrap();
    }

    /// Submits a conf change without checking it or waiting for it.
    pub fn inject_conf_change(&self, change: ConfChange) {
        self.node
            .propose_conf_change(change, Handoff::default())
            .unwrap();
    }
}
