//! Cluster discovery: how the initial members find each other without `--initial-cluster`.
//!
//! * [`srv`]: a DNS domain lists them in SRV records (`--discovery-srv`).
//! * `join`: they register with an existing etcd cluster (`--discovery-token`,
//!   `--discovery-endpoints`).
//!
//! `docs/operating/discovery.md` describes the records, keys and messages. Discovery is not used
//! once a member has a WAL.
//!
//! Architecture invariant: the result is a list of names and URLs in the format of
//! `--initial-cluster`. The caller validates it.

// Discovery needs real timers to wait for other members.
#![allow(clippy::disallowed_methods)]

pub mod clients;
#[cfg(feature = "join")]
mod error;
#[cfg(feature = "join")]
mod join;
#[cfg(feature = "join")]
mod registry;
#[cfg(feature = "join")]
mod service;
pub mod srv;

#[cfg(feature = "join")]
pub use error::JoinError;
#[cfg(feature = "join")]
pub use join::{Registrant, join};
pub use resolve::{Dns, LookupError, SrvRecord};
#[cfg(feature = "join")]
pub use service::check_files;
