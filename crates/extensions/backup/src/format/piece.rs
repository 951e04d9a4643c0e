//! Pieces: records, compressed as one Zstandard frame and optionally encrypted as an age file.

use std::io::Read as _;

use bytes::Bytes;
use sha2::{Digest as _, Sha256};

use super::{Content, Piece, Time};
use crate::{Error, Identities, Recipients};

/// The Zstandard level. It is the cheapest that still entropy-codes, and it skips quickly over
/// incompressible values.
const COMPRESSION_LEVEL: i32 = 1;
/// A manifest can make a reader allocate this many bytes before the data confirms the size.
const MAX_PREALLOCATED_BYTES: u64 = 16 << 20;

/// Maximum size of a piece in bytes, stored or decoded. It bounds what a manifest can make a reader
/// allocate. A piece exceeds its usual size by at most one record.
pub(super) const MAX_BYTES: u64 = 256 << 20;

/// Returns the object for `raw`, and its description without revisions and times.
pub(crate) fn seal(
    content: Content,
    raw: &[u8],
    recipients: &Recipients,
) -> Result<(Piece, Bytes), Error> {
    let compressed = zstd::bulk::compress(raw, COMPRESSION_LEVEL)
        .map_err(|error| Error::Store(format!("cannot compress a piece: {error}")))?;
    let stored = recipients.encrypt(compressed)?;
    if raw.len().max(stored.len()) as u64 > MAX_BYTES {
        let limit = go_compat::human_bytes(MAX_BYTES);
        return Err(Error::Store(format!(
            "a value is too large for a backup piece of {limit}"
        )));
    }
    let piece = Piece {
        content,
        bytes: stored.len() as u64,
        raw_bytes: raw.len() as u64,
        sha256: sha256(&stored),
        first_revision: 0,
        last_revision: 0,
        last_time: Time::EPOCH,
    };
    Ok((piece, stored.into()))
}

/// Checks an object's size and checksum.
pub(crate) fn check(object: &str, piece: &Piece, stored: &[u8]) -> Result<(), Error> {
    if stored.len() as u64 != piece.bytes {
        let reason = format!("truncated to {} of {} bytes", stored.len(), piece.bytes);
        return Err(Error::corrupt(object, reason));
    }
    if sha256(stored) != piece.sha256 {
        return Err(Error::corrupt(object, "checksum mismatch"));
    }
    Ok(())
}

/// Returns the records of an object that has passed [`check`]. `identities` is given if it is
/// encrypted.
pub(crate) fn open(
    object: &str,
    piece: &Piece,
    stored: Bytes,
    identities: Option<&Identities>,
) -> Result<Vec<u8>, Error> {
    let compressed = match identities {
        Some(identities) => identities.decrypt(object, stored)?,
        None => stored,
    };
    let raw = decompress(&compressed, piece.raw_bytes);
    let raw = raw.map_err(|error| Error::corrupt(object, error))?;
    if raw.len() as u64 != piece.raw_bytes {
        return Err(Error::corrupt(object, "wrong size after decompression"));
    }
    Ok(raw)
}

fn decompress(compressed: &[u8], size: u64) -> std::io::Result<Vec<u8>> {
    if size <= MAX_PREALLOCATED_BYTES {
        return zstd::bulk::decompress(compressed, size as usize);
    }
    let mut raw = Vec::new();
    let decoder = zstd::stream::read::Decoder::with_buffer(compressed)?;
    decoder.take(size).read_to_end(&mut raw)?;
    Ok(raw)
}

fn sha256(bytes: &[u8]) -> String {
    go_compat::hex_bytes(&Sha256::digest(bytes))
}
