//! Test servers that stand in for external services.

pub mod collector;
pub mod dns;
pub mod tunnel;
