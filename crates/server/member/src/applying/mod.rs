//! Application of committed entries to the state machine.

pub(crate) mod applier;
pub(crate) mod backpressure;
pub(crate) mod consensus_hooks;
pub(crate) mod pause;
pub(crate) mod scheduling;
pub(crate) mod state;
