//! Compressed values, which Kubernetes writes from 1.38 on (KEP-6264).
//!
//! ```text
//! 00 "k8s" | algorithm | CRC32C of all other bytes, little-endian | body
//! ```
//!
//! The body of algorithm 0 is the value itself. That of algorithm 1 is the value's length as a
//! varint, followed by a raw DEFLATE stream. Compression precedes encryption.

use std::borrow::Cow;
use std::io::Read as _;

use flate2::bufread::DeflateDecoder;

use crate::{Error, MAX_VALUE_BYTES, wire};

const MAGIC: &[u8] = b"\0k8s";
const STORED: u8 = 0;
const DEFLATE: u8 = 1;
const INVALID: Error = Error::Invalid("compressed data");

/// Returns the content of a compressed value, or borrows any other value.
pub(crate) fn unwrap(value: &[u8]) -> Result<Cow<'_, [u8]>, Error> {
    let Some(rest) = value.strip_prefix(MAGIC) else {
        return Ok(Cow::Borrowed(value));
    };
    let (&[algorithm, ref checksum @ ..], body) = rest.split_first_chunk::<5>().ok_or(INVALID)?;
    let header = crc32c::crc32c_append(crc32c::crc32c(MAGIC), &[algorithm]);
    if crc32c::crc32c_append(header, body) != u32::from_le_bytes(*checksum) {
        return Err(Error::Invalid("checksum of compressed data"));
    }
    match algorithm {
        STORED => Ok(Cow::Owned(body.to_vec())),
        DEFLATE => inflate(body).map(Cow::Owned),
        _ => Err(Error::Unsupported("compression algorithm")),
    }
}

fn inflate(mut body: &[u8]) -> Result<Vec<u8>, Error> {
    let length = wire::varint(&mut body).ok_or(INVALID)?;
    if length > MAX_VALUE_BYTES as u64 {
        return Err(Error::TooLarge);
    }
    let mut plain = Vec::new();
    let mut stream = DeflateDecoder::new(&mut body).take(length + 1);
    stream.read_to_end(&mut plain).map_err(|_| INVALID)?;
    if plain.len() as u64 != length || !body.is_empty() {
        return Err(INVALID);
    }
    Ok(plain)
}
