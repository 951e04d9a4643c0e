//! An async etcd client.
//!
//! [`Client`] has one method per RPC of the [`api`], which takes the request message and returns
//! the full response. Calls are load-balanced over the members, retried where that is safe, and
//! fail over when a member becomes unavailable.
//!
//! ```no_run
//! # async fn example() -> Result<(), client::Error> {
//! use client::api::etcdserverpb::PutRequest;
//! use client::{Client, Config};
//!
//! let client = Client::new(Config::new(["127.0.0.1:2379"])).await?;
//! let put = PutRequest { key: "name".into(), value: "value".into(), ..Default::default() };
//! let response = client.put(put).await?;
//! println!("revision {}", response.header.unwrap_or_default().revision);
//! # Ok(()) }
//! ```
//!
//! See `examples/tour.rs` for more. The client needs a tokio runtime; a current-thread runtime is
//! enough.

// A network client needs the real clock for deadlines and backoff.
#![allow(clippy::disallowed_methods)]

mod client;
mod concurrency;
mod config;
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
pub use client::Client;
pub use concurrency::election::{Election, Leadership};
pub use concurrency::lock::Lock;
pub use concurrency::observed::Observed;
pub use concurrency::session::Session;
pub use config::{Config, Tls};
pub use encoded::Encoded;
pub use endpoint::Endpoint;
pub use error::{ConfigError, Error, Status};
pub use keys::{delete, delete_prefix, get, get_prefix, prefix_end, prefix_range, put};
pub use leases::{KeptLease, LeaseKeeper};
pub use namespace::{Namespace, NamespaceWatch};
pub use observer::{Event, Observer, Peer};
pub use ordered::Ordered;
pub use reconnect::Reconnect;
pub use streams::{Duplex, Messages, Requests};
pub use txn::{Key, Op, Operand, Txn, key, keys_with_prefix};
pub use watch::{Watch, WatchCanceled, Watcher};

/// The `User-Agent` sent to servers and proxies.
const USER_AGENT: &str = concat!("stele-client/", env!("CARGO_PKG_VERSION"));
