//! Estimation of the CPU time that a request needs, from its encoding.
//!
//! A large value is only copied, but each field is decoded, validated and encoded again. The work for
//! a nested transaction is repeated at each level above it. The estimate counts *steps* of about
//! 100 ns, and ends at the limit, so that it is cheap itself.

use member_api::method::Method;
use prost::encoding::{WireType, decode_key, decode_varint};

use super::upload::SMALL_BYTES;

/// No request of up to this many bytes is costly.
const MAX_UNSCANNED_BYTES: usize = 2048;
/// A request that takes more steps is costly. A flat transaction with the default `--max-txn-ops` in
/// each of its lists takes fewer than half as many.
const MAX_STEPS: usize = 4096;
/// Bytes of a key or value that count as one step.
const BYTES_PER_STEP: usize = 1024;

/// The type of a message, as far as it decides which of its fields are messages.
#[derive(Clone, Copy)]
enum Shape {
    Txn,
    Operation,
    /// A comparison, range, put or delete.
    Flat,
}

/// Returns whether a request would hold up the other connections of its thread.
pub(super) fn is_high(method: Method, message: &[u8]) -> bool {
    if message.len() <= MAX_UNSCANNED_BYTES {
        return false;
    }
    let shape = match method {
        Method::Txn => Shape::Txn,
        Method::Put | Method::Range | Method::DeleteRange => Shape::Flat,
        // Other requests are rarely large, so they need no closer look.
        _ => return message.len() > SMALL_BYTES,
    };
    Budget(MAX_STEPS).spend(message, shape, 1).is_none()
}

/// The steps that are left.
struct Budget(usize);

impl Budget {
    /// Spends the steps for a message in a transaction of this nesting `level`. Returns `None` if they
    /// do not suffice, or if the message is malformed or has a group.
    fn spend(&mut self, mut message: &[u8], shape: Shape, level: usize) -> Option<()> {
        while !message.is_empty() {
            self.0 = self.0.checked_sub(level)?;
            let (tag, wire) = decode_key(&mut message).ok()?;
            let length = match wire {
                WireType::Varint => decode_varint(&mut message).map(|_| 0).ok()?,
                WireType::LengthDelimited => decode_varint(&mut message).ok()?,
                WireType::ThirtyTwoBit => 4,
                WireType::SixtyFourBit => 8,
                WireType::StartGroup | WireType::EndGroup => return None,
            };
            let content = message.split_off(..usize::try_from(length).ok()?)?;
            match (shape, tag) {
                (Shape::Txn, 2 | 3) => self.spend(content, Shape::Operation, level)?,
                (Shape::Operation, 4) => self.spend(content, Shape::Txn, level + 1)?,
                (Shape::Txn, 1) | (Shape::Operation, 1..=3) => {
                    self.spend(content, Shape::Flat, level)?;
                }
                _ => {
                    let steps = level * (content.len() / BYTES_PER_STEP);
                    self.0 = self.0.checked_sub(steps)?;
                }
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use api::etcdserverpb as pb;
    use pb::request_op::Request;
    use prost::Message as _;

    use super::*;

    fn put(bytes: usize) -> pb::PutRequest {
        pb::PutRequest {
            key: "key".into(),
            value: vec![0; bytes].into(),
            ..Default::default()
        }
    }

    fn txn(width: usize, request: Request) -> pb::TxnRequest {
        let request = Some(request);
        pb::TxnRequest {
            success: vec![pb::RequestOp { request }; width],
            ..Default::default()
        }
    }

    fn nested(levels: usize, width: usize, bytes: usize) -> Vec<u8> {
        let innermost = txn(width, Request::RequestPut(put(bytes)));
        let nest = |inner, _| txn(width, Request::RequestTxn(inner));
        (1..levels).fold(innermost, nest).encode_to_vec()
    }

    #[test]
    fn large_values_and_full_transactions_are_cheap() {
        assert!(!is_high(Method::Put, &put(1_500_000).encode_to_vec()));
        assert!(!is_high(Method::Txn, &nested(1, 1, 1_500_000)));
        assert!(!is_high(Method::Txn, &nested(1, 3 * 128, 3000)));
    }

    #[test]
    fn many_fields_and_deep_nesting_are_costly() {
        assert!(is_high(Method::Txn, &nested(3, 20, 0)));
        assert!(is_high(Method::Txn, &nested(100, 1, 3000)));
        assert!(is_high(Method::Txn, &nested(10, 1, 1_000_000)));
        let unknown_fields = b"\x78\x00".repeat(10_000);
        let group = [b"\x7b", &unknown_fields[..], b"\x7c"].concat();
        for &method in Method::ALL {
            assert!(is_high(method, &unknown_fields), "{method:?}");
            assert!(is_high(method, &group), "{method:?}");
        }
    }
}
