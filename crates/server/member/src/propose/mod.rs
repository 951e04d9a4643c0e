//! Requests that go through Raft: proposals, ReadIndex rounds and their waiters.

pub(crate) mod ids;
pub(crate) mod orphans;
pub(crate) mod overload;
pub(crate) mod overwritten;
pub(crate) mod pending;
pub(crate) mod proposer;
pub(crate) mod read_index;
pub(crate) mod read_rounds;
pub(crate) mod refusal;
pub(crate) mod route;
pub(crate) mod waiter;
