//! Entries with invalid UTF-8 in a name or a password. etcd up to 3.6 logs such strings, and
//! stopping on them would let any client of an old member stop every Stele member.

use bytes::{Buf as _, BufMut as _, Bytes};
use prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, skip_field,
};

/// The base64 form of a password hash that matches no password.
const UNUSABLE_HASH: &[u8] = b"IQ==";

/// The string fields of a message in `InternalRaftRequest`.
struct Strings {
    fields: &'static [u32],
    /// The field numbers of the plaintext password and of its hash.
    password: Option<(u32, u32)>,
}

fn strings_of(tag: u32) -> Option<Strings> {
    let (fields, password): (&[u32], _) = match tag {
        100 => (&[2], None),
        1100 => (&[1], Some((2, 4))),
        1103 => (&[1], Some((2, 3))),
        1012 | 1104 | 1105 => (&[1, 2], None),
        1101 | 1102 | 1200..=1204 => (&[1], None),
        _ => return None,
    };
    Some(Strings { fields, password })
}

/// Re-encodes an entry with replacement characters in its names. An invalid password is replaced by
/// an unusable hash, because its lossy form could be easy to guess. Returns `None` if the entry is
/// malformed.
pub(crate) fn replace(entry: Bytes) -> Option<Bytes> {
    let replaced = map_fields(entry, |tag, message| match strings_of(tag) {
        Some(strings) => Some((tag, replace_in(message, &strings)?)),
        None => Some((tag, message.to_vec())),
    });
    replaced.map(Bytes::from)
}

fn replace_in(message: Bytes, strings: &Strings) -> Option<Vec<u8>> {
    map_fields(message, |tag, value| {
        Some(match strings.password {
            Some((plain, hashed)) if tag == plain && str::from_utf8(&value).is_err() => {
                (hashed, UNUSABLE_HASH.to_vec())
            }
            _ if strings.fields.contains(&tag) => {
                (tag, String::from_utf8_lossy(&value).into_owned().into())
            }
            _ => (tag, value.to_vec()),
        })
    })
}

/// Copies a message, passing each length-delimited field through `map`.
fn map_fields(
    mut message: Bytes,
    map: impl Fn(u32, Bytes) -> Option<(u32, Vec<u8>)>,
) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    while message.has_remaining() {
        let before = message.clone();
        let (tag, wire) = decode_key(&mut message).ok()?;
        if wire != WireType::LengthDelimited {
            skip_field(wire, tag, &mut message, DecodeContext::default()).ok()?;
            out.put_slice(&before[..before.len() - message.len()]);
            continue;
        }
        let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
        let value = (length <= message.len()).then(|| message.split_to(length))?;
        let (tag, value) = map(tag, value)?;
        encode_key(tag, wire, &mut out);
        encode_varint(value.len() as u64, &mut out);
        out.put_slice(&value);
    }
    Some(out)
}
