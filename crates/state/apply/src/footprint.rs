//! The footprint of a log entry: what it may add to the database.
//!
//! The leader needs it for every proposal, and a follower for every entry. It is therefore read from
//! the encoded request, without allocating.

use backend::Additions;
use prost::encoding::{WireType, decode_key, decode_varint};

/// The bytes of a record in addition to its key and value: the revision under which it is stored, and
/// the encoding of its other fields.
const MAX_RECORD_OVERHEAD: usize = 17 + 53;
/// The depth of transactions beyond which only their length counts. It bounds the recursion.
const MAX_NESTING: usize = 16;
/// The bytes of the shortest put in a transaction.
const MIN_PUT_BYTES: usize = 7;

// The field numbers of `InternalRaftRequest`, `TxnRequest`, `RequestOp` and `PutRequest`.
const REQUEST_V2: u32 = 2;
const REQUEST_PUT: u32 = 4;
const REQUEST_TXN: u32 = 6;
const REQUEST_COMPACTION: u32 = 7;
const REQUEST_LEASE_GRANT: u32 = 8;
const TXN_SUCCESS: u32 = 2;
const TXN_FAILURE: u32 = 3;
const OP_PUT: u32 = 2;
const OP_TXN: u32 = 4;
const PUT_KEY: u32 = 1;
const PUT_VALUE: u32 = 2;
const PUT_IGNORE_VALUE: u32 = 5;

/// What an entry means to the quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// What its puts or its grant add. As in etcd, the tombstones of deletions do not count.
    pub additions: Additions,
    /// Whether it asks for a compaction.
    pub is_compaction: bool,
}

impl Footprint {
    /// Reads an entry's data. `store` has the values that puts keep. Invalid data adds nothing.
    pub fn of(data: &[u8], store: &mvcc::Store) -> Self {
        let mut footprint = Self::default();
        for (number, body) in Fields(data) {
            match number {
                REQUEST_V2 => break,
                REQUEST_PUT => footprint.additions = put(body, store),
                REQUEST_TXN => footprint.additions = txn(body, store, MAX_NESTING),
                REQUEST_LEASE_GRANT => footprint.additions = Additions::scattered_change(),
                REQUEST_COMPACTION => footprint.is_compaction = true,
                _ => {}
            }
        }
        footprint
    }
}

fn put(data: &[u8], store: &mvcc::Store) -> Additions {
    let mut key: &[u8] = &[];
    let mut value_len = 0;
    let mut keeps_value = false;
    for (number, body) in Fields(data) {
        match number {
            PUT_KEY => key = body,
            PUT_VALUE => value_len = body.len(),
            PUT_IGNORE_VALUE => keeps_value = true,
            _ => {}
        }
    }
    let mut len = key.len() + value_len;
    if keeps_value && let Ok(Some(stored)) = store.meta_at(key, 0) {
        len = len.max(stored.size as usize);
    }
    Additions::record(len + MAX_RECORD_OVERHEAD)
}

fn txn(data: &[u8], store: &mvcc::Store, levels: usize) -> Additions {
    let operation = |(number, body): (u32, &[u8])| match number {
        OP_PUT => put(body, store),
        OP_TXN if levels > 0 => txn(body, store, levels - 1),
        OP_TXN => any_puts(body.len()),
        _ => Additions::default(),
    };
    let mut success = Additions::default();
    let mut failure = Additions::default();
    for (number, body) in Fields(data) {
        match number {
            TXN_SUCCESS => success = success + Fields(body).map(operation).sum(),
            TXN_FAILURE => failure = failure + Fields(body).map(operation).sum(),
            _ => {}
        }
    }
    success.or(failure)
}

/// Returns a bound on whatever puts an encoding of `len` bytes holds.
fn any_puts(len: usize) -> Additions {
    let overhead = Additions::record(MAX_RECORD_OVERHEAD);
    let overheads = std::iter::repeat_n(overhead, len / MIN_PUT_BYTES);
    Additions::record(len + MAX_RECORD_OVERHEAD) + overheads.sum()
}

/// Yields the number and the bytes of each field of a message, up to the first invalid one. A varint
/// has no bytes.
struct Fields<'a>(&'a [u8]);

impl<'a> Iterator for Fields<'a> {
    type Item = (u32, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        // This is the usual end, and the decoder's error would allocate.
        if self.0.is_empty() {
            return None;
        }
        let (number, wire_type) = decode_key(&mut self.0).ok()?;
        let len = match wire_type {
            WireType::Varint => decode_varint(&mut self.0).map(|_| 0).ok()?,
            WireType::LengthDelimited => decode_varint(&mut self.0).ok()?.try_into().ok()?,
            WireType::ThirtyTwoBit => 4,
            WireType::SixtyFourBit => 8,
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        Some((number, self.0.split_off(..len)?))
    }
}
