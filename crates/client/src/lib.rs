//! A client of etcd.
//!
//! [`Client`] has one method for every call of the [`api`]: it takes the request and gives the whole answer. Calls
//! are spread over the members, tried again where that is safe, and find another member when one is gone.
//!
//! ```no_run
//! # async fn example() -> Result<(), client::Error> {
//! use client::api::etcdserverpb::PutRequest;
//! use client::{Client, Config};
//!
//! let client = Client::new(Config::new(["127.0.0.1:2379"])).await?;
//! let put = PutRequest { key: "name".into(), value: "value".into(), ..Default::default() };
//! let answer = client.put(put).await?;
//! println!("revision {}", answer.header.unwrap_or_default().revision);
//! # Ok(()) }
//! ```
//!
//! `examples/tour.rs` shows the rest. All of it needs a tokio runtime; the one of a single thread is enough.

// A client waits for others: it has deadlines and pauses.
#![allow(clippy::disallowed_methods)]

mod balancer;
mod body;
mod call;
mod client;
mod config;
mod connection;
mod dial;
mod election;
mod encoded;
mod endpoint;
mod error;
mod frame;
mod http_proxy;
mod keys;
mod lease;
mod lease_hub;
mod lease_stream;
mod liveness;
mod lock;
mod namespace;
mod observed;
mod observer;
mod options;
mod ordered;
mod preface;
mod queue;
mod reconnect;
mod retry;
mod rpc;
mod session;
mod streams;
mod sync;
mod token;
mod txn;
mod watch_hub;
mod watcher;

pub use api;
pub use api::Code;
pub use client::Client;
pub use config::{Config, Tls};
pub use election::{Election, Leadership};
pub use encoded::Encoded;
pub use endpoint::Endpoint;
pub use error::{ConfigError, Error, Status};
pub use keys::{delete, delete_prefix, get, get_prefix, prefix_end, prefix_range, put};
pub use lease::{KeptLease, LeaseKeeper};
pub use lock::Lock;
pub use namespace::{Namespace, NamespaceWatch};
pub use observed::Observed;
pub use observer::{Event, Observer, Peer};
pub use ordered::Ordered;
pub use reconnect::Reconnect;
pub use session::Session;
pub use streams::{Duplex, Messages, Requests};
pub use txn::{Key, Op, Operand, Txn, key, keys_with_prefix};
pub use watcher::{Watch, WatchCanceled, Watcher};

/// What this library calls itself to servers and proxies.
const AGENT: &str = concat!("stele-client/", env!("CARGO_PKG_VERSION"));
