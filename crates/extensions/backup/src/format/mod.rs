//! The backup format. It is released: every later version must read what this one writes.

mod dating;
mod id;
mod manifest;
mod name;
pub(crate) mod piece;
pub(crate) mod record;
mod time;

pub(crate) use dating::CLOCK_TOLERANCE_MICROS;
pub use dating::{ClockReading, Dating};
pub use id::{Digest, Id};
pub(crate) use manifest::{Content, MAX_MANIFEST_BYTES, Piece, RecipientSet};
pub use manifest::{FORMAT, Manifest, Origin, Point};
pub use name::{Kind, Name};
pub(crate) use name::{
    data_dir, group_dir, group_of, manifest_dir, may_be_manifest, own_sequence, parse_group,
    parse_piece, sequence_prefix,
};
pub use time::{Time, format_time};
