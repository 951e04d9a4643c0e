//! The writing side: what a member notes, decides and uploads.
//!
//! Every member with a backup URL keeps a [`Journal`], so that it can take over at any time. The
//! members exchange [`Report`]s and [`elect`] one of them, which runs the [`Writer`].
//!
//! The writer reads and uploads one piece at a time, so its memory does not depend on the write
//! rate.

mod chain;
mod chunks;
mod clocks;
mod election;
mod holds;
mod journal;
mod lineage;
mod plaintext;
mod pruner;
mod readback;
mod retention;
mod rivals;
mod settings;
mod trace;
mod upload;
mod watchdog;
mod witness;
mod writer;

pub use clocks::{Clock, Clocks};
pub use election::{Report, Status, elect};
pub use journal::Journal;
pub use lineage::{Ids, Lineage, Marker, MarkerContent, url_id};
pub use plaintext::{Ancestry, ENCRYPTED, UNDECIDED};
pub use rivals::find_rivals;
pub use settings::Settings;
pub use watchdog::Watchdog;
pub use writer::{Outcome, Progress, Round, Writer, WriterParts};
