//! How the founding members of a cluster find each other without a list of them in the configuration.
//!
//! * [`srv`]: a DNS domain lists them in SRV records (`--discovery-srv`).
//! * [`join`]: they register with an etcd that is there already (`--discovery-token`, `--discovery-endpoints`).
//!
//! `docs/operating/discovery.md` has the records, the keys and the messages. Nothing here is used once a member has a log.
//!
//! Architecture invariant: what comes out is a list of names and URLs as in `--initial-cluster`; whether this
//! member can be founded with it is decided elsewhere.

// Discovery lives at the edge: it waits for others.
#![allow(clippy::disallowed_methods)]

pub mod clients;
mod dns;
mod error;
mod join;
mod registry;
mod service;
pub mod srv;

pub use dns::{Dns, LookupError, Service};
pub use error::JoinError;
pub use join::{Applicant, join};
