//! The v2 store: etcd's key tree from before 3.0, which it kept alongside the v3 store until 3.5.
//!
//! It has no file of its own. A `.snap` file holds the whole store as a JSON document, and the log
//! after it holds the later requests. [`Store::from_document`] reads the document, and
//! [`Store::apply`] replays the log:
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
//! Without a `.snap` file, start from [`Store::new`] and replay the log from its first entry.
//!
//! The root has three subtrees: `/0` holds cluster metadata ([`Store::cluster`]), `/1` user keys
//! ([`Store::keys`]), and `/2` the users and roles of the v2 API.
//!
//! Architecture invariant: no files and no clock. Time comes only from the log, so that all members
//! have the same tree. No document or entry can cause a panic, or use memory out of proportion to
//! its length.

mod clock;
mod cluster_tree;
mod document;
mod json;
mod keys;
mod request;
mod tree;

pub use clock::LogClock;
pub use cluster_tree::{Cluster, ClusterError};
pub use json::DocumentError;
pub use keys::{Key, Keys};
pub use request::{Request, RequestError};
pub use tree::Store;
