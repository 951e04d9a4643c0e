//! Stores: where backups are kept.

mod detached;
mod directory;
mod location;
mod memory;
mod mounts;
#[cfg(feature = "s3")]
mod s3;

use std::sync::Arc;

use bytes::Bytes;

pub use self::detached::Detached;
pub use self::directory::Directory;
pub use self::location::{Location, OpenOptions};
pub use self::memory::{Fault, Memory};
pub use self::mounts::require_mounted;
use crate::{Error, Id};

/// This many transferred bytes are one unit of [`Store::activity`]. The headers of retried requests
/// alone are less.
const BYTES_PER_ACTIVITY: u64 = 16 << 10;

/// Returns whether the caller has lost interest. Waiting operations poll it.
pub type Cancel = Arc<dyn Fn() -> bool + Send + Sync>;

/// An entry of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// The name, relative to the root of the store, with `/` between its parts.
    pub name: String,
    /// The size in bytes.
    pub bytes: u64,
}

/// An object or a directory in a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Child {
    /// The name, relative to the root of the store.
    pub name: String,
    /// Whether it is a directory.
    pub is_dir: bool,
}

/// A flat set of named objects. All calls block. A put that fails may still take effect, also much
/// later.
pub trait Store: Send + Sync + std::fmt::Debug {
    /// Stores an object durably. Readers see all of it or nothing.
    fn put(&self, name: &str, content: Bytes) -> Result<(), Error>;

    /// Reads an object. Fails with [`Error::Missing`] if there is none, and with [`Error::Corrupt`]
    /// if it has more than `max_bytes`.
    fn get(&self, name: &str, max_bytes: u64) -> Result<Bytes, Error>;

    /// Lists, in any order, all objects below `dir` whose names sort after `after`.
    fn list(&self, dir: &str, after: &str) -> Result<Vec<Object>, Error>;

    /// Lists what is directly in `dir`, which is empty for the root.
    fn children(&self, dir: &str) -> Result<Vec<Child>, Error>;

    /// Deletes objects, roughly in order. Missing objects are ignored.
    fn delete(&self, names: &[String]) -> Result<(), Error>;

    /// Returns a number that grows with the operations and the bytes, also during a call. It
    /// distinguishes a slow store from one that hangs or trickles, and never blocks.
    fn activity(&self) -> u64 {
        0
    }

    /// Declares that `history` has been written to this store. A store that can be unmounted then
    /// fails instead of appearing empty. This never blocks.
    fn expect_history(&self, _history: Id) {}
}

/// Fails if an object is larger than its reader expects.
fn check_size(name: &str, bytes: u64, max_bytes: u64) -> Result<(), Error> {
    if bytes > max_bytes {
        let reason = format!("{bytes} bytes instead of at most {max_bytes}");
        return Err(Error::corrupt(name, reason));
    }
    Ok(())
}
