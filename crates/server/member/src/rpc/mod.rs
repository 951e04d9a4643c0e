//! Client API of the member: one module per service of crate `member-api`.

pub(crate) mod auth;
pub(crate) mod cluster;
pub(crate) mod downgrade;
pub(crate) mod inspect;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod maintenance;
pub(crate) mod status;
