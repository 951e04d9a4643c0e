//! HPACK decoder for request headers (RFC 7541).

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::LazyLock;

use bytes::Bytes;

use crate::field::{Field, Name, Value};
use crate::huffman;

/// Maximum size of the dynamic table. This is the protocol's default, and the server advertises no
/// other.
const MAX_TABLE_BYTES: usize = 4096;

/// Maximum capacity of the scratch buffer that is retained between strings.
const MAX_SCRATCH_BYTES: usize = 4096;

/// The static table (RFC 7541, appendix A).
const STATIC_TABLE: [(&str, &str); 61] = [
    (":authority", ""),
    (":method", "GET"),
    (":method", "POST"),
    (":path", "/"),
    (":path", "/index.html"),
    (":scheme", "http"),
    (":scheme", "https"),
    (":status", "200"),
    (":status", "204"),
    (":status", "206"),
    (":status", "304"),
    (":status", "400"),
    (":status", "404"),
    (":status", "500"),
    ("accept-charset", ""),
    ("accept-encoding", "gzip, deflate"),
    ("accept-language", ""),
    ("accept-ranges", ""),
    ("accept", ""),
    ("access-control-allow-origin", ""),
    ("age", ""),
    ("allow", ""),
    ("authorization", ""),
    ("cache-control", ""),
    ("content-disposition", ""),
    ("content-encoding", ""),
    ("content-language", ""),
    ("content-length", ""),
    ("content-location", ""),
    ("content-range", ""),
    ("content-type", ""),
    ("cookie", ""),
    ("date", ""),
    ("etag", ""),
    ("expect", ""),
    ("expires", ""),
    ("from", ""),
    ("host", ""),
    ("if-match", ""),
    ("if-modified-since", ""),
    ("if-none-match", ""),
    ("if-range", ""),
    ("if-unmodified-since", ""),
    ("last-modified", ""),
    ("link", ""),
    ("location", ""),
    ("max-forwards", ""),
    ("proxy-authenticate", ""),
    ("proxy-authorization", ""),
    ("range", ""),
    ("referer", ""),
    ("refresh", ""),
    ("retry-after", ""),
    ("server", ""),
    ("set-cookie", ""),
    ("strict-transport-security", ""),
    ("transfer-encoding", ""),
    ("user-agent", ""),
    ("vary", ""),
    ("via", ""),
    ("www-authenticate", ""),
];

static STATIC_FIELDS: LazyLock<Vec<Field>> = LazyLock::new(|| {
    let field = |&(name, value): &(&'static str, &'static str)| {
        let value = Bytes::from_static(value.as_bytes());
        Field::new(Name::parse(name.as_bytes()), name.len(), value)
    };
    STATIC_TABLE.iter().map(field).collect()
});

/// Returns the 1-based index of a name in the static table.
pub(crate) fn static_name(name: &str) -> Option<usize> {
    let index = STATIC_TABLE.iter().position(|(known, _)| *known == name);
    index.map(|index| index + 1)
}

/// A header block cannot be decoded. This is fatal to the connection, because the table state is
/// lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DecodeError;

/// The HPACK decoding state of a connection.
#[derive(Debug)]
pub(crate) struct Decoder {
    /// The dynamic table, newest entry first.
    table: VecDeque<Entry>,
    /// Number of entries ever inserted, plus the size of the static table.
    count: u64,
    size: usize,
    /// The table size that the client chose, at most [`MAX_TABLE_BYTES`].
    limit: usize,
    /// Buffer for Huffman decoding.
    scratch: Vec<u8>,
}

#[derive(Debug)]
struct Entry {
    field: Field,
    /// Identifies the entry for the lifetime of the connection. Numbers are never reused.
    number: u64,
}

/// A header block that adds nothing to the table, except possibly its varying field.
#[derive(Debug, Default)]
pub(crate) struct Repetition {
    varying: Option<Field>,
    /// Whether the varying field must be inserted into the table.
    inserts: bool,
}

/// Maximum size of a cache key. A block that needs a longer one is not treated as a repetition.
const MAX_KEY_BYTES: usize = 2048;

impl Default for Decoder {
    fn default() -> Self {
        Self {
            table: VecDeque::new(),
            count: STATIC_TABLE.len() as u64,
            size: 0,
            limit: MAX_TABLE_BYTES,
            scratch: Vec::new(),
        }
    }
}

impl Decoder {
    /// Decodes a complete block and passes each field to `each`. Indexed fields are borrowed, so a
    /// block of many references costs only what the callback does with them.
    pub fn decode(
        &mut self,
        mut block: &[u8],
        mut each: impl FnMut(Cow<'_, Field>),
    ) -> Result<(), DecodeError> {
        let mut first = true;
        while let Some(&byte) = block.first() {
            if byte & 0xe0 == 0x20 {
                // A table size update is allowed only at the start of a block.
                let limit = integer(&mut block, 5)?;
                if !first || limit > MAX_TABLE_BYTES {
                    return Err(DecodeError);
                }
                self.limit = limit;
                self.shrink(limit);
                continue;
            }
            first = false;
            if byte & 0x80 != 0 {
                let index = integer(&mut block, 7)?;
                each(Cow::Borrowed(self.get(index)?));
                continue;
            }
            let inserts = byte & 0x40 != 0;
            let index = integer(&mut block, if inserts { 6 } else { 4 })?;
            let (name, length) = if index == 0 {
                let name = decode_string(&mut block, &mut self.scratch)?;
                (Name::parse(&name), name.len())
            } else {
                let known = self.get(index)?;
                (known.name.clone(), known.name_length)
            };
            let field = Field::new(name, length, decode_string(&mut block, &mut self.scratch)?);
            if inserts {
                self.insert(field.clone());
            }
            each(Cow::Owned(field));
        }
        Ok(())
    }

    /// Checks whether a block can be a repetition of an earlier one, ignoring the field named
    /// `varying`. If so, writes a `key` that is equal for equivalent blocks. Returns `None` if the
    /// block has to be decoded, for example because it adds another field to the table. The table
    /// is not modified until [`Self::apply`].
    pub fn repeated(
        &mut self,
        mut block: &[u8],
        varying: &str,
        key: &mut Vec<u8>,
    ) -> Option<Repetition> {
        let varies = |field: &Field| matches!(&field.name, Name::Header(name) if name == varying);
        key.clear();
        let mut found = Repetition::default();
        while let Some(&byte) = block.first() {
            if key.len() > MAX_KEY_BYTES || byte & 0xe0 == 0x20 {
                return None;
            }
            let (bits, inserts) = match byte {
                0x80.. => (7, false),
                0x40.. => (6, true),
                _ => (4, false),
            };
            let index = integer(&mut block, bits).ok()?;
            // A pending insertion shifts the indices of all dynamic entries by one.
            let dynamic = index.checked_sub(STATIC_TABLE.len() + 1);
            let entry = match dynamic {
                Some(at) => Some(
                    self.table
                        .get(at.checked_sub(usize::from(found.inserts))?)?,
                ),
                None => None,
            };
            if let Some(entry) = entry.filter(|entry| varies(&entry.field)) {
                if found.varying.is_some() {
                    return None;
                }
                let field = if byte & 0x80 != 0 {
                    entry.field.clone()
                } else {
                    let name = entry.field.name.clone();
                    let length = entry.field.name_length;
                    Field::new(
                        name,
                        length,
                        decode_string(&mut block, &mut self.scratch).ok()?,
                    )
                };
                found = Repetition {
                    varying: Some(field),
                    inserts,
                };
                continue;
            }
            if inserts {
                return None;
            }
            key.push(byte & 0x80);
            let number = entry.map_or(index as u64, |entry| entry.number);
            key.extend_from_slice(&number.to_le_bytes());
            if byte & 0x80 == 0 {
                // Some clients never index the path. Literals are compared in their encoded form.
                if index == 0 {
                    let mut name = raw_string(&mut block)?;
                    key.extend_from_slice(name);
                    if decode_string(&mut name, &mut self.scratch).ok()? == varying.as_bytes() {
                        return None;
                    }
                }
                key.extend_from_slice(raw_string(&mut block)?);
            }
        }
        Some(found)
    }

    /// Applies a repetition to the table and returns the value of its varying field.
    pub fn apply(&mut self, repetition: Repetition) -> Option<Value> {
        let field = repetition.varying?;
        let value = field.value.clone();
        if repetition.inserts {
            self.insert(field);
        }
        Some(value)
    }

    fn get(&self, index: usize) -> Result<&Field, DecodeError> {
        let index = index.checked_sub(1).ok_or(DecodeError)?;
        let found = match index.checked_sub(STATIC_TABLE.len()) {
            None => STATIC_FIELDS.get(index),
            Some(index) => self.table.get(index).map(|entry| &entry.field),
        };
        found.ok_or(DecodeError)
    }

    /// Inserts a field into the table. A field that is larger than the table empties it.
    fn insert(&mut self, field: Field) {
        self.shrink(self.limit.saturating_sub(field.size));
        if field.size <= self.limit {
            self.size += field.size;
            self.count += 1;
            let number = self.count;
            self.table.push_front(Entry { field, number });
        }
    }

    fn shrink(&mut self, limit: usize) {
        while self.size > limit {
            let Some(oldest) = self.table.pop_back() else {
                break;
            };
            self.size -= oldest.field.size;
        }
    }
}

/// Decodes an HPACK integer with a `bits`-bit prefix.
fn integer(block: &mut &[u8], bits: u32) -> Result<usize, DecodeError> {
    let prefix_max = (1u32 << bits) - 1;
    let mut number = u32::from(next(block)?) & prefix_max;
    if number < prefix_max {
        return Ok(number as usize);
    }
    // No valid size or index needs more than four continuation bytes.
    for shift in [0, 7, 14, 21] {
        let byte = next(block)?;
        number += u32::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(number as usize);
        }
    }
    Err(DecodeError)
}

fn next(block: &mut &[u8]) -> Result<u8, DecodeError> {
    let (first, rest) = block.split_first().ok_or(DecodeError)?;
    *block = rest;
    Ok(*first)
}

/// Consumes a string literal and returns it undecoded, including its length prefix.
fn raw_string<'a>(block: &mut &'a [u8]) -> Option<&'a [u8]> {
    let whole = *block;
    let length = integer(block, 7).ok()?;
    if length > MAX_KEY_BYTES {
        return None;
    }
    *block = block.get(length..)?;
    Some(&whole[..whole.len() - block.len()])
}

/// Decodes a string literal. Its length is checked against the remaining input.
fn decode_string(block: &mut &[u8], scratch: &mut Vec<u8>) -> Result<Bytes, DecodeError> {
    let is_huffman = block.first().is_some_and(|byte| byte & 0x80 != 0);
    let length = integer(block, 7)?;
    let (text, rest) = block.split_at_checked(length).ok_or(DecodeError)?;
    *block = rest;
    if !is_huffman {
        return Ok(Bytes::copy_from_slice(text));
    }
    scratch.clear();
    huffman::decode(text, scratch).ok_or(DecodeError)?;
    let text = Bytes::copy_from_slice(scratch);
    if scratch.capacity() > MAX_SCRATCH_BYTES {
        *scratch = Vec::new();
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(decoder: &mut Decoder, block: &[u8]) -> Result<Vec<String>, DecodeError> {
        let mut out = Vec::new();
        decoder.decode(block, |field| {
            out.push(match field.into_owned().value {
                Value::Method(method) => format!(":method {method}"),
                Value::Scheme(scheme) => format!(":scheme {}", scheme.unwrap()),
                Value::Path(path, _) => format!(":path {path}"),
                Value::Authority(_, text) => format!(":authority {}", text.to_str().unwrap()),
                Value::Header(name, value) => format!("{name} {}", value.to_str().unwrap()),
                Value::Invalid => "bad".into(),
            });
        })?;
        Ok(out)
    }

    /// Three Huffman-coded requests on one connection (RFC 7541, C.4).
    #[test]
    fn decodes_rfc_examples() {
        let mut decoder = Decoder::default();
        let first = [
            0x82, 0x86, 0x84, 0x41, 0x8c, 0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab,
            0x90, 0xf4, 0xff,
        ];
        let second = [
            0x82, 0x86, 0x84, 0xbe, 0x58, 0x86, 0xa8, 0xeb, 0x10, 0x64, 0x9c, 0xbf,
        ];
        let third = [
            0x82, 0x87, 0x85, 0xbf, 0x40, 0x88, 0x25, 0xa8, 0x49, 0xe9, 0x5b, 0xa9, 0x7d, 0x7f,
            0x89, 0x25, 0xa8, 0x49, 0xe9, 0x5b, 0xb8, 0xe8, 0xb4, 0xbf,
        ];
        let get = ":method GET";
        let host = ":authority www.example.com";
        assert_eq!(
            fields(&mut decoder, &first).unwrap(),
            [get, ":scheme http", ":path /", host]
        );
        assert_eq!(
            fields(&mut decoder, &second).unwrap(),
            [
                get,
                ":scheme http",
                ":path /",
                host,
                "cache-control no-cache"
            ]
        );
        assert_eq!(
            fields(&mut decoder, &third).unwrap(),
            [
                get,
                ":scheme https",
                ":path /index.html",
                host,
                "custom-key custom-value"
            ]
        );
        assert_eq!(decoder.size, 164);
    }

    #[test]
    fn rejects_invalid_blocks() {
        for block in [
            &[0x80][..],         // index 0
            &[0xbe],             // an empty table
            &[0x82, 0x20],       // a size update after a field
            &[0x3f, 0xe2, 0x1f], // a table size of 4097
            &[0x40, 0x05, b'a'], // a truncated literal
            &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01],
        ] {
            assert_eq!(
                fields(&mut Decoder::default(), block),
                Err(DecodeError),
                "{block:x?}"
            );
        }
    }

    /// This is how Go's client encodes calls with deadlines.
    #[test]
    fn recognises_repetition_with_different_timeout() {
        let mut decoder = Decoder::default();
        let mut key = Vec::new();
        let first = b"\x83\x86\x44\x02/a\x40\x04time\x015\x40\x01x\x01y";
        assert!(decoder.repeated(first, "time", &mut key).is_none());
        fields(&mut decoder, first).unwrap();
        // The table now holds x, time and the path.
        let repetition = decoder.repeated(&[0x83, 0x86, 0xc0, 0xbf, 0xbe], "time", &mut key);
        assert!(repetition.unwrap().varying.is_some());
        let expected = key.clone();
        // Each block inserts a new time before it references x.
        for (block, time) in [
            (&b"\x83\x86\xc0\x7f\x00\x017\xbf"[..], "7"),
            (b"\x83\x86\xc1\x7e\x018\xc0", "8"),
        ] {
            let repetition = decoder.repeated(block, "time", &mut key).unwrap();
            assert_eq!(key, expected, "{time}");
            let Some(Value::Header(_, value)) = decoder.apply(repetition) else {
                panic!("no header");
            };
            assert_eq!(value, time);
        }
        // Literals that are not indexed are part of the key.
        let mut keys = Vec::new();
        for block in [
            &b"\x83\x86\x04\x02/a"[..],
            b"\x83\x86\x04\x02/b",
            b"\x83\x86\x04\x02/b\x00\x01x\x01y",
            b"\x83\x86\x04\x02/b\x10\x01x\x01z",
        ] {
            let repetition = decoder.repeated(block, "time", &mut key).unwrap();
            assert!(repetition.varying.is_none());
            assert!(!keys.contains(&key));
            keys.push(key.clone());
        }
        // A time with a literal name requires a full decode.
        let block = b"\x83\x86\x04\x02/a\x00\x04time\x015";
        assert!(decoder.repeated(block, "time", &mut key).is_none());
    }

    #[test]
    fn the_table_keeps_its_limit() {
        let mut decoder = Decoder::default();
        for number in 0..200u8 {
            let value = [number; 100];
            let mut block = vec![0x40, 1, b'a', 100];
            block.extend(value.map(|byte| byte % 26 + b'a'));
            fields(&mut decoder, &block).unwrap();
            assert!(decoder.size <= MAX_TABLE_BYTES);
        }
        assert_eq!(decoder.table.len(), MAX_TABLE_BYTES / 133);
        assert_eq!(
            fields(&mut decoder, &[0x20, 0x82]).unwrap(),
            [":method GET"]
        );
        assert_eq!((decoder.size, decoder.table.len()), (0, 0));
    }
}
