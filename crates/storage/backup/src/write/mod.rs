//! The writing side: what a member notes, decides and uploads.
//!
//! Every member with a backup URL keeps a [`Journal`], so that it can take over at any time. The
//! members exchange [`Report`]s and [`elect`] one of them, which runs the [`Writer`].

mod chain;
mod chunks;
mod election;
mod journal;
mod lineage;
mod pins;
mod retention;
mod settings;
mod upload;
mod witness;
mod writer;

pub use election::{Report, Status, elect};
pub use journal::{Clock, Journal};
pub use lineage::{Ids, Lineage, MARKER_FILE, Marker};
pub use settings::Settings;
pub use writer::{Outcome, Progress, Round, Writer, WriterParts};

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex, ignoring poisoning: a panic stops the server anyway.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
