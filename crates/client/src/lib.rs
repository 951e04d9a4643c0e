//! An async etcd client.
//!
//! [`Client`] has one method per RPC of the [`api`], which takes the request message and returns
//! the full response. Calls are load-balanced over the members, retried where that is safe, and
//! fail over when a member becomes unavailable.
//!
//! ```no_run
//! # async fn example() -> Result<(), stele_client::Error> {
//! use std::time::Duration;
//!
//! use stele_client::{Client, put};
//!
//! let client = Client::builder(["127.0.0.1:2379"]).timeout(Duration::from_secs(5)).build().await?;
//! let response = client.put(put("name", "value")).await?;
//! println!("revision {}", response.header.unwrap_or_default().revision);
//! # Ok(()) }
//! ```
//!
//! See `examples/tour.rs` for more. The client needs a tokio runtime; a current-thread runtime is
//! enough.

// A network client needs the real clock for deadlines and backoff.
#![allow(clippy::disallowed_methods)]

// Shared with `etcdctl`, and no part of the released API.
#[doc(hidden)]
pub mod backlog;
mod builder;
mod client;
mod concurrency;
mod config;
pub mod connector;
mod encoded;
mod endpoint;
mod error;
mod keys;
mod leases;
mod namespace;
mod observer;
mod options;
mod ordered;
mod reconnect;
mod retry;
mod rpc;
mod streams;
mod sync;
mod token;
mod transport;
mod txn;
mod watch;

pub use api;
pub use api::Code;
pub use builder::ClientBuilder;
pub use bytes::Bytes;
pub use client::Client;
pub use concurrency::election::{Election, Leadership};
pub use concurrency::lock::Lock;
pub use concurrency::observed::Observed;
pub use concurrency::session::Session;
pub use config::{Config, Tls};
pub use encoded::Encoded;
pub use endpoint::Endpoint;
pub use error::{ConfigError, Error, Status};
pub use http::{HeaderMap, HeaderName, HeaderValue};
pub use keys::{delete, delete_prefix, get, get_prefix, prefix_end, prefix_range, put};
pub use leases::{KeptLease, LeaseKeeper};
pub use namespace::{Namespace, NamespaceWatch};
pub use observer::{Event, Observer, Peer};
pub use ordered::Ordered;
pub use reconnect::Reconnect;
pub use streams::{Duplex, Messages, Requests};
pub use txn::{Key, Op, Operand, Txn, key, keys_with_prefix};
pub use watch::{Watch, WatchCanceled, Watcher};

/// The crates whose types and traits appear in this crate's API, in the versions that it uses.
// At the root, these names would clash with an application's own dependencies in `use client::*`.
pub mod reexports {
    pub use {bytes, http, prost, tokio, tonic};
}

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

/// The `User-Agent` sent to servers and proxies.
const USER_AGENT: &str = concat!("stele-client/", env!("CARGO_PKG_VERSION"));
