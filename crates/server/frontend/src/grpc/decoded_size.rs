//! Estimation of a request's decoded size from its encoding.
//!
//! An operation of a transaction can take two bytes on the wire and a hundred times as much in
//! memory, so operations are counted before they are decoded.

use api::Error;
use member_api::method::Method;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// Memory that an operation needs, with its response.
const BYTES_PER_OPERATION: usize = 512;
/// Transactions with up to this many operations are decoded and validated as usual, which keeps
/// etcd's order of errors.
const MAX_UNCHECKED_OPERATIONS: usize = 1024;
/// The shortest encoding of a valid operation: an empty transaction.
const MIN_OPERATION_BYTES: usize = 4;
/// Maximum number of fields in any other request. Only a member's peer URLs repeat.
const MAX_FIELDS: usize = 1 << 16;

/// Field numbers of `TxnRequest` and of `RequestOp`.
const COMPARE_FIELD: u32 = 1;
const FAILURE_FIELD: u32 = 3;
const NESTED_TXN_FIELD: u32 = 4;

/// Returns the memory that decoding `message` takes beyond its length, if that is significant.
///
/// # Errors
/// The message is certain to be rejected, and too expensive to decode. The decoder reports malformed
/// input.
pub(super) fn overhead(method: Method, message: &[u8], max_ops: usize) -> Result<usize, Error> {
    if message.len() <= 2 * MAX_UNCHECKED_OPERATIONS {
        return Ok(0);
    }
    if method != Method::Txn {
        let is_excessive = fields(message).nth(MAX_FIELDS).is_some();
        return if is_excessive {
            Err(Error::RequestTooLarge)
        } else {
            Ok(0)
        };
    }
    let mut tally = Operations::default();
    tally.add(message, max_ops, api::TXN_LEVELS);
    if tally.count <= MAX_UNCHECKED_OPERATIONS {
        Ok(0)
    } else if tally.exceeds_limit {
        Err(Error::TooManyOps)
    } else if tally.count * MIN_OPERATION_BYTES > message.len() {
        // etcd's error for an empty operation.
        Err(Error::KeyNotFound)
    } else {
        Ok(tally.count * BYTES_PER_OPERATION)
    }
}

/// The operations and comparisons of a transaction, nested ones included.
#[derive(Default)]
struct Operations {
    count: usize,
    exceeds_limit: bool,
}

impl Operations {
    /// Adds one transaction. The limit applies as in [`super::validate::txn`].
    fn add(&mut self, txn: &[u8], max_ops: usize, levels: usize) {
        let Some(levels) = levels.checked_sub(1) else {
            return;
        };
        let lists = || fields(txn).filter(|(tag, _)| (COMPARE_FIELD..=FAILURE_FIELD).contains(tag));
        let mut lengths = [0; 3];
        for (tag, _) in lists() {
            lengths[(tag - COMPARE_FIELD) as usize] += 1;
        }
        let longest = lengths.into_iter().max().unwrap_or_default();
        self.count += lengths.iter().sum::<usize>();
        self.exceeds_limit |= longest > max_ops;
        if self.exceeds_limit && self.count > MAX_UNCHECKED_OPERATIONS {
            return;
        }
        for (_, op) in lists().filter(|(tag, _)| *tag != COMPARE_FIELD) {
            for (_, nested) in fields(op).filter(|(tag, _)| *tag == NESTED_TXN_FIELD) {
                self.add(nested, max_ops.saturating_sub(longest), levels);
            }
        }
    }
}

/// Returns the number and the content of each length-delimited field, up to the first malformed one.
fn fields(mut message: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        while !message.is_empty() {
            let (tag, wire) = decode_key(&mut message).ok()?;
            if wire == WireType::LengthDelimited {
                let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
                return Some((tag, message.split_off(..length)?));
            }
            skip_field(wire, tag, &mut message, DecodeContext::default()).ok()?;
        }
        None
    })
}

#[cfg(test)]
mod tests {
    use api::etcdserverpb as pb;
    use pb::request_op::Request;
    use prost::Message as _;

    use super::*;

    /// Returns `levels` of transactions with `width` operations each, and `leaf` in the innermost.
    fn tree(levels: usize, width: usize, leaf: Option<&Request>) -> pb::TxnRequest {
        let request = match levels {
            1 => leaf.cloned(),
            _ => Some(Request::RequestTxn(tree(levels - 1, width, leaf))),
        };
        pb::TxnRequest {
            success: vec![pb::RequestOp { request }; width],
            ..Default::default()
        }
    }

    #[test]
    fn rejects_large_transactions_as_validation_would() {
        let get = Request::RequestRange(pb::RangeRequest {
            key: "k".into(),
            ..Default::default()
        });
        for (levels, width) in [(1, 5000), (2, 64), (2, 65), (3, 42), (3, 43)] {
            for leaf in [None, Some(&get)] {
                let txn = tree(levels, width, leaf);
                let estimate = overhead(Method::Txn, &txn.encode_to_vec(), 128);
                let expected = super::super::validate::txn(&txn, 128);
                assert_eq!(estimate.clone().map(drop), expected, "{levels} × {width}");
                let operations = width.pow(levels as u32);
                assert!(estimate.is_err() || estimate.unwrap() >= operations * BYTES_PER_OPERATION);
            }
        }
    }

    #[test]
    fn rejects_a_million_peer_urls() {
        let urls = b"\x0a\x00".repeat(1_000_000);
        let estimate = |message| overhead(Method::MemberAdd, message, 128);
        assert_eq!(estimate(&urls), Err(Error::RequestTooLarge));
        assert_eq!(estimate(&urls[..10_000]), Ok(0));
    }
}
