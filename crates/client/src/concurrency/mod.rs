//! Sessions, locks and elections.

pub(crate) mod election;
pub(crate) mod lock;
pub(crate) mod observed;
pub(crate) mod queue;
pub(crate) mod session;
