//! The v2 store: the tree of keys that etcd had before 3.0 and kept beside the new one up to 3.5.
//!
//! It is nowhere on disk by itself. A `.snap` file holds all of it as a JSON document, and the log behind that holds the
//! requests that have changed it since. [`Store::from_document`] reads the one, [`Store::apply`] follows the other:
//!
//! ```
//! use api::raftpb::Entry;
//!
//! fn count_keys(snapshot: &[u8], log: &[Entry]) -> Result<usize, Box<dyn std::error::Error>> {
//!     let mut store = v2store::Store::from_document(snapshot)?;
//!     for entry in log {
//!         store.apply(entry)?;
//!     }
//!     println!("{:?}", store.cluster()?.members);
//!     Ok(store.keys().count())
//! }
//!
//! let document = br#"{"Root":{"Children":{"1":{"Children":{"colour":{"Value":"red"}}}}}}"#;
//! assert_eq!(count_keys(document, &[]).unwrap(), 1);
//! ```
//!
//! Without a `.snap` file, [`Store::new`] and the log from its first entry on give the same.
//!
//! Three trees lie below the root: `/0` is about the cluster ([`Store::cluster`]), `/1` holds the keys of users
//! ([`Store::keys`]), `/2` users and roles of the v2 API.
//!
//! Architecture invariant: no files, no clock. Time comes from the log alone, so that all members have the same tree.
//! Whatever a document or an entry holds, reading it neither panics nor takes memory out of proportion to its length.

mod clock;
mod cluster_tree;
mod document;
mod json;
mod keys;
mod request;
mod timestamp;
mod tree;

pub use clock::LogClock;
pub use cluster_tree::{Cluster, ClusterError};
pub use json::DocumentError;
pub use keys::{Key, Keys};
pub use request::{Refusal, Request};
pub use timestamp::{format as format_time, parse as parse_time};
pub use tree::Store;
