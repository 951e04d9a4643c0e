//! Encoding of frames and records. `docs/internals/wal-format.md` describes the layout.
//!
//! A frame consists of a length word, the record, and zero padding up to the next multiple of 8. A
//! record is a small protobuf message, `{1: type, 2: crc, 3: data}`. Both are encoded by hand
//! directly into the write buffer, because every write of the cluster takes this path.

use api::raftpb::{Entry, HardState};

/// Record types.
pub(crate) mod kind {
    pub const METADATA: i64 = 1;
    pub const ENTRY: i64 = 2;
    pub const STATE: i64 = 3;
    pub const CRC: i64 = 4;
    pub const SNAPSHOT: i64 = 5;
}

/// Size of the length word in bytes.
pub(crate) const LENGTH_WORD_BYTES: usize = 8;

/// Maximum size of a varint in bytes.
const MAX_VARINT_BYTES: usize = 10;

/// Returns the length word and the padding for a record of `len` bytes. Non-zero padding is stored
/// in the top byte and flagged by the sign bit.
pub(crate) fn length_word(len: usize) -> (u64, usize) {
    let padding = (8 - len % 8) % 8;
    let mut word = len as u64;
    if padding != 0 {
        word |= (0x80 | padding as u64) << 56;
    }
    (word, padding)
}

/// Decodes an untrusted length word into the record length and the padding. The inverse of
/// [`length_word`].
pub(crate) fn parse_length_word(word: u64) -> (u64, u64) {
    let length = word & 0x00FF_FFFF_FFFF_FFFF;
    let padding = if word >> 63 == 1 { (word >> 56) & 7 } else { 0 };
    (length, padding)
}

/// A small, fixed-capacity buffer on the stack.
struct StackBuf<const N: usize> {
    bytes: [u8; N],
    len: usize,
}

impl<const N: usize> StackBuf<N> {
    fn new() -> Self {
        Self {
            bytes: [0; N],
            len: 0,
        }
    }

    fn byte(&mut self, b: u8) {
        self.bytes[self.len] = b;
        self.len += 1;
    }

    fn varint(&mut self, value: u64) {
        let mut free = &mut self.bytes[self.len..];
        prost::encoding::encode_varint(value, &mut free);
        self.len = N - free.len();
    }

    fn field(&mut self, tag: u8, v: u64) {
        self.byte(tag);
        self.varint(v);
    }

    fn as_slice(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// Appends one frame whose data is `head` followed by `tail`, and returns the updated rolling
/// checksum. Taking the data in two parts lets an entry's payload be copied only once.
fn put_frame(buf: &mut Vec<u8>, kind: i64, crc: u32, head: &[u8], tail: &[u8]) -> u32 {
    let crc = crc32c::crc32c_append(crc32c::crc32c_append(crc, head), tail);
    let data_len = head.len() + tail.len();
    let mut record = StackBuf::<{ 3 + 2 * MAX_VARINT_BYTES + 2 }>::new();
    record.field(0x08, kind as u64);
    record.field(0x10, u64::from(crc));
    record.field(0x1a, data_len as u64);
    let len = record.len + data_len;
    let (word, padding) = length_word(len);
    debug_assert!((len + padding).is_multiple_of(LENGTH_WORD_BYTES));
    debug_assert_eq!(parse_length_word(word), (len as u64, padding as u64));
    buf.reserve(LENGTH_WORD_BYTES + len + padding);
    buf.extend_from_slice(&word.to_le_bytes());
    buf.extend_from_slice(record.as_slice());
    buf.extend_from_slice(head);
    buf.extend_from_slice(tail);
    buf.extend_from_slice(&[0; 8][..padding]);
    crc
}

/// Appends a record with data and returns the updated rolling checksum.
pub(crate) fn put_data(buf: &mut Vec<u8>, kind: i64, crc: u32, data: &[u8]) -> u32 {
    put_frame(buf, kind, crc, data, &[])
}

/// Appends an entry. Zero fields are written, as etcd 3.5 and 3.6 do, but empty data is omitted.
pub(crate) fn put_entry(buf: &mut Vec<u8>, crc: u32, entry: &Entry) -> u32 {
    let mut head = StackBuf::<{ 4 * (1 + MAX_VARINT_BYTES) }>::new();
    head.field(0x08, entry.r#type as u64);
    head.field(0x10, entry.term);
    head.field(0x18, entry.index);
    if !entry.data.is_empty() {
        head.field(0x22, entry.data.len() as u64);
    }
    put_frame(buf, kind::ENTRY, crc, head.as_slice(), &entry.data)
}

/// The field that Stele adds to a hard state; see [`crate::Wal::set_tag`].
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct StateTag {
    #[prost(uint32, optional, tag = "15")]
    tag: Option<u32>,
}

impl StateTag {
    /// Returns the tag of an encoded hard state.
    pub fn of(state: &[u8]) -> Option<u32> {
        <Self as prost::Message>::decode(state).ok()?.tag
    }
}

/// Appends a hard state, including zero fields.
pub(crate) fn put_state(buf: &mut Vec<u8>, crc: u32, state: &HardState, tag: Option<u32>) -> u32 {
    let mut data = StackBuf::<{ 4 * (1 + MAX_VARINT_BYTES) }>::new();
    data.field(0x08, state.term);
    data.field(0x10, state.vote);
    data.field(0x18, state.commit);
    if let Some(tag) = tag {
        data.field(0x78, tag.into());
    }
    put_frame(buf, kind::STATE, crc, data.as_slice(), &[])
}

/// Appends the record that carries the rolling checksum into a new segment. It has no data.
pub(crate) fn put_crc(buf: &mut Vec<u8>, crc: u32) {
    let mut record = StackBuf::<{ 2 * (1 + MAX_VARINT_BYTES) }>::new();
    record.field(0x08, kind::CRC as u64);
    record.field(0x10, u64::from(crc));
    let (word, padding) = length_word(record.len);
    buf.extend_from_slice(&word.to_le_bytes());
    buf.extend_from_slice(record.as_slice());
    buf.extend_from_slice(&[0; 8][..padding]);
}

/// A record borrowed from the read buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Record<'a> {
    pub kind: i64,
    pub crc: u32,
    pub data: &'a [u8],
}

impl<'a> Record<'a> {
    /// Decodes the protobuf message, or returns `None` if it is malformed. Unknown fields are
    /// skipped. If a field is repeated, the last value wins.
    pub fn parse(mut bytes: &'a [u8]) -> Option<Self> {
        let mut record = Record {
            kind: 0,
            crc: 0,
            data: &[],
        };
        while !bytes.is_empty() {
            let tag = take_varint(&mut bytes)?;
            match (tag >> 3, tag & 7) {
                (1, 0) => record.kind = take_varint(&mut bytes)? as i64,
                (2, 0) => record.crc = take_varint(&mut bytes)? as u32,
                (3, 2) => record.data = take_bytes(&mut bytes)?,
                (0..=3, _) => return None,
                (_, 0) => drop(take_varint(&mut bytes)?),
                (_, 1) => drop(take(&mut bytes, 8)?),
                (_, 2) => drop(take_bytes(&mut bytes)?),
                (_, 5) => drop(take(&mut bytes, 4)?),
                _ => return None,
            }
        }
        Some(record)
    }
}

/// Returns the length of the record that starts with `bytes`, according to its own header.
pub(crate) fn declared_length(bytes: &[u8]) -> Option<u64> {
    let mut rest = bytes;
    let mut value = 0;
    // The type, the checksum and the length of the data.
    for tag in [0x08, 0x10, 0x1a] {
        rest = rest.strip_prefix(&[tag])?;
        value = take_varint(&mut rest)?;
    }
    value.checked_add((bytes.len() - rest.len()) as u64)
}

fn take<'a>(bytes: &mut &'a [u8], n: usize) -> Option<&'a [u8]> {
    let (head, rest) = bytes.split_at_checked(n)?;
    *bytes = rest;
    Some(head)
}

fn take_bytes<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let n = usize::try_from(take_varint(bytes)?).ok()?;
    take(bytes, n)
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    prost::encoding::decode_varint(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use proptest::prelude::*;

    fn hex(s: &str) -> Vec<u8> {
        let digits: Vec<u8> = s.bytes().filter(|b| !b.is_ascii_whitespace()).collect();
        digits
            .chunks(2)
            .map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap())
            .collect()
    }

    #[test]
    fn checksum_is_castagnoli() {
        assert_eq!(crc32c::crc32c(b"123456789"), 0xe306_9283);
    }

    /// The expected bytes are the start of a segment written by etcd 3.7.
    #[test]
    fn log_start_matches_etcd() {
        let mut buf = Vec::new();
        put_crc(&mut buf, 0);
        let metadata = hex("0895e98ab9b0c3d19462 10feaa87e783c0b7cce201");
        let crc = put_data(&mut buf, kind::METADATA, 0, &metadata);
        assert_eq!(crc, 0x6037_a4e9);
        let crc = put_data(&mut buf, kind::SNAPSHOT, crc, &hex("08001000"));
        assert_eq!(crc, 0x2b9c_f244);
        let want = hex("0400000000000084 0804100000000000
             1f00000000000081 080110e9c9de81061a150895e98ab9b0c3d1946210feaa87e783c0b7cce201 00
             0e00000000000082 080510c4e4f3dc021a0408001000 0000");
        assert_eq!(buf, want);
    }

    #[test]
    fn checksum_record_matches_etcd() {
        let mut buf = Vec::new();
        let want = hex("0800000000000000 080410f0d8c69d02");
        let crc = Record::parse(&want[8..]).unwrap().crc;
        put_crc(&mut buf, crc);
        assert_eq!(buf, want);
    }

    #[test]
    fn unknown_fields_of_every_wire_type_are_skipped() {
        for unknown in [
            "20 9601",
            "21 0102030405060708",
            "22 02 0102",
            "25 01020304",
        ] {
            let bytes = hex(&format!("0802 {unknown} 1007 1a01ff"));
            let record = Record::parse(&bytes).expect(unknown);
            assert_eq!((record.kind, record.crc, record.data), (2, 7, &[0xff][..]));
        }
        // A known field of the wrong type, a group, and a truncated field.
        for malformed in ["0a00", "23", "25 010203"] {
            assert!(Record::parse(&hex(malformed)).is_none(), "{malformed}");
        }
    }

    #[test]
    fn leader_no_op_is_written_with_its_zero_type() {
        let mut buf = Vec::new();
        let entry = Entry {
            term: 2,
            index: 2,
            ..Entry::default()
        };
        put_entry(&mut buf, 0, &entry);
        let (len, padding) = parse_length_word(u64::from_le_bytes(buf[..8].try_into().unwrap()));
        assert_eq!(8 + len + padding, buf.len() as u64);
        let record = Record::parse(&buf[8..8 + len as usize]).unwrap();
        assert_eq!(record.data, hex("080010021802"));
        assert_eq!(record.crc, crc32c::crc32c(record.data));
    }

    proptest! {
        #[test]
        fn entries_round_trip_through_prost(
            ty in 0i32..3, term: u64, index: u64, data: Vec<u8>, seed: u32,
        ) {
            use prost::Message;
            let entry = Entry { r#type: ty, term, index, data: Bytes::from(data) };
            let mut buf = Vec::new();
            let crc = put_entry(&mut buf, seed, &entry);
            prop_assert_eq!(buf.len() % 8, 0);
            let (len, padding) = parse_length_word(u64::from_le_bytes(buf[..8].try_into().unwrap()));
            prop_assert_eq!(8 + len + padding, buf.len() as u64);
            let record = Record::parse(&buf[8..8 + len as usize]).unwrap();
            prop_assert_eq!(record.kind, kind::ENTRY);
            prop_assert_eq!(record.crc, crc);
            prop_assert_eq!(crc, crc32c::crc32c_append(seed, record.data));
            prop_assert_eq!(Entry::decode(record.data).unwrap(), entry);
        }

        #[test]
        fn hard_states_round_trip_through_prost(term: u64, vote: u64, commit: u64) {
            use prost::Message;
            let state = HardState { term, vote, commit };
            let mut buf = Vec::new();
            put_state(&mut buf, 0, &state, None);
            let (len, _) = parse_length_word(u64::from_le_bytes(buf[..8].try_into().unwrap()));
            let record = Record::parse(&buf[8..8 + len as usize]).unwrap();
            prop_assert_eq!(HardState::decode(record.data).unwrap(), state);
        }

        #[test]
        fn parser_never_panics(bytes: Vec<u8>) {
            let _ = Record::parse(&bytes);
        }

        #[test]
        fn length_words_round_trip(len in 0usize..1 << 40) {
            let (word, padding) = length_word(len);
            prop_assert_eq!(parse_length_word(word), (len as u64, padding as u64));
            prop_assert_eq!((len + padding) % 8, 0);
        }
    }
}
