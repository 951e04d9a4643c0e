//! Verification of certificates and of the names in them.

pub(crate) mod allowlist;
pub(crate) mod dialed_host;
pub(crate) mod hosts;
mod name_constraints;
mod path;
mod policies;
pub(crate) mod presented;
pub(crate) mod server_verifier;
pub(crate) mod trust;
pub(crate) mod verify_error;
