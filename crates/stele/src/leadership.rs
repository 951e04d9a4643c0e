//! Leadership, as one member sees it.

use member::LeaderReceiver;

/// A member's view of the cluster's leadership.
///
/// The view can be out of date: a partitioned leader learns only after an election timeout that it
/// was deposed. Use an election or a lock of the client for mutual exclusion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leadership {
    /// The leader's member ID; `None` during an election and after the server has stopped.
    pub leader: Option<u64>,
    /// The Raft term.
    pub term: u64,
    /// Whether this member is the leader.
    pub is_leader: bool,
}

/// A subscription to a member's leadership changes, from [`crate::Server::watch_leadership`].
#[derive(Clone, Debug)]
pub struct LeadershipWatch {
    receiver: LeaderReceiver,
    member_id: u64,
    /// The state that the subscriber knows.
    seen: Leadership,
}

impl LeadershipWatch {
    pub(crate) fn new(mut receiver: LeaderReceiver, member_id: u64) -> Self {
        Self {
            seen: read(&mut receiver, member_id),
            receiver,
            member_id,
        }
    }

    /// Returns the current state, and marks it as seen.
    pub fn current(&mut self) -> Leadership {
        self.seen = read(&mut self.receiver, self.member_id);
        self.seen
    }

    /// Waits until the leader or the term differs from the state last seen, and returns the new
    /// state. A slow subscriber skips intermediate states. Returns `None` once the server has
    /// stopped and its last state was seen.
    pub async fn changed(&mut self) -> Option<Leadership> {
        let seen = self.seen;
        while self.current() == seen {
            self.receiver.changed().await.ok()?;
        }
        Some(self.seen)
    }
}

fn read(receiver: &mut LeaderReceiver, member_id: u64) -> Leadership {
    let state = *receiver.borrow_and_update();
    Leadership {
        leader: (state.leader != 0).then_some(state.leader),
        term: state.term,
        is_leader: state.leader == member_id,
    }
}
