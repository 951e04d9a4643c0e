//! The backup format. It is released: every later version must read what this one writes.

mod id;
mod manifest;
mod name;
pub(crate) mod piece;
pub(crate) mod record;

pub use id::{Digest, Id};
pub(crate) use manifest::{Content, MAX_MANIFEST_BYTES, Piece};
pub use manifest::{FORMAT, Manifest, Point};
pub use name::{Kind, Name};
pub(crate) use name::{data_dir, manifest_dir, parse_piece, sequence_of, sequence_prefix};

/// Formats a time of the format, in microseconds since the Unix epoch, as RFC 3339.
pub fn format_time(micros: i64) -> String {
    go_compat::format_rfc3339(micros.saturating_mul(1000))
}
