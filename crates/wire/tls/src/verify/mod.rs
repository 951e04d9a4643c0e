//! Verification of certificates and of the names in them.

pub(crate) mod allowlist;
mod extensions;
mod name_constraints;
mod path;
mod policies;
pub(crate) mod server_verifier;
pub(crate) mod trust;
pub(crate) mod verify_error;
