//! Verification of certificates and of the names in them.

pub(crate) mod allowlist;
pub(crate) mod lenient;
pub(crate) mod server_verifier;
pub(crate) mod trust;
pub(crate) mod verify_error;
