//! An etcd server that runs inside a Rust program or test.
//!
//! A [`Builder`] takes the options of the `etcd` binary, by their flag names or from a
//! configuration file, and starts a [`Server`]. [`Builder::test`] and [`Cluster`] are presets for
//! tests, with free ports and temporary directories.
//!
//! ```
//! use stele::client::{get, put};
//! use stele::{Builder, StopReason};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let server = Builder::test().set("max-txn-ops", 512).start().await?;
//! server.ready().await?;
//!
//! let client = server.client().await?;
//! client.put(put("name", "value")).await?;
//! assert_eq!(client.range(get("name")).await?.count, 1);
//!
//! assert_eq!(server.shutdown().await, StopReason::Shutdown);
//! # Ok(()) }
//! ```
//!
//! # The server and its host
//!
//! A server runs on its own threads, and a process can run many servers. The futures of this crate
//! work on any executor; only the [`client`] needs a tokio runtime with I/O and timers.
//!
//! The library never exits the process, and installs no signal handler, allocator, panic hook or
//! logger. Log events go to the `tracing` subscriber that is current when the server starts, inside
//! a span `stele` with the member's name. A panic in one of a server's threads stops that server
//! with [`StopReason::Panic`]. The crate's README has the details.

mod builder;
mod cluster;
mod error;
mod leadership;
mod running;
mod server;
#[doc(hidden)]
pub mod standalone;
mod supervisor;

pub use builder::Builder;
pub use client;
pub use cluster::Cluster;
pub use error::{Error, StopReason};
pub use leadership::{Leadership, LeadershipWatch};
pub use running::Addresses;
pub use server::Server;

/// Runs the examples of the README as tests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
