//! The in-memory index of every key's changes.
//!
//! A range read holds the index lock only to clone the root of the copy-on-write tree, and pins its
//! revision against compaction.

mod bulk;
mod changed;
mod count;
mod entry;
mod leaves;
mod runs;
mod sorted;
mod stamp;
#[cfg(test)]
mod tests;
mod tree;
mod usage;

pub(crate) use bulk::LeafRun;
pub(crate) use count::Count;
pub(crate) use entry::Entry;
pub use entry::KeyMeta;
pub(crate) use leaves::Leaves;
pub(crate) use runs::Finger;
pub(crate) use sorted::{Keyed, Sorted};
pub use stamp::Location;
pub(crate) use stamp::Stamp;
pub(crate) use tree::Tree;
pub use usage::Usage;
