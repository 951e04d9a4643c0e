//! Decoder for transactions that are nested deeper than `prost` allows.
//!
//! `prost` follows 100 nested messages, which is 50 nested transactions, and one fewer in a log
//! entry than in a client request. etcd allows as many as `--max-txn-ops`, 128 by default. This
//! module decodes deeper transactions, up to a limit that protects the stack. It runs only on input
//! that `prost` has rejected.

use bytes::{Buf as _, Bytes};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost::{DecodeError, Message};

use crate::etcdserverpb::request_op::Request;
use crate::etcdserverpb::{Compare, InternalRaftRequest, RequestOp, TxnRequest};

/// Maximum nesting depth of a transaction, including the outermost one.
pub const TXN_LEVELS: usize = 1000;

/// Field number of `txn` in `InternalRaftRequest`.
const TXN_FIELD: u32 = 6;

/// Why a transaction could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnError {
    /// The transaction is nested deeper than [`TXN_LEVELS`].
    TooDeep,
    /// The bytes are not a valid transaction.
    Malformed(DecodeError),
}

/// A failure of the fallback decoder. It carries no details, because `prost` has already returned
/// an error for the same bytes.
enum FallbackError {
    TooDeep,
    Malformed,
}

impl From<DecodeError> for FallbackError {
    fn from(_: DecodeError) -> Self {
        Self::Malformed
    }
}

/// Decodes a transaction, even one that exceeds the recursion limit of `prost`.
///
/// # Errors
/// If it is malformed, or nested deeper than [`TXN_LEVELS`].
pub fn decode_txn(bytes: Bytes) -> Result<TxnRequest, TxnError> {
    let error = match TxnRequest::decode(bytes.clone()) {
        Ok(txn) => return Ok(txn),
        Err(error) => error,
    };
    let mut txn = TxnRequest::default();
    match merge_txn(&mut txn, bytes, TXN_LEVELS) {
        Ok(()) => Ok(txn),
        Err(FallbackError::TooDeep) => Err(TxnError::TooDeep),
        Err(FallbackError::Malformed) => Err(TxnError::Malformed(error)),
    }
}

/// Decodes the data of a log entry, even if its transaction exceeds the recursion limit of `prost`.
///
/// # Errors
/// If it is malformed, or nested deeper than [`TXN_LEVELS`].
pub fn decode_internal(bytes: Bytes) -> Result<InternalRaftRequest, DecodeError> {
    match InternalRaftRequest::decode(bytes.clone()) {
        Ok(request) => Ok(request),
        Err(error) => deep_internal(bytes).map_err(|_| error),
    }
}

fn deep_internal(mut bytes: Bytes) -> Result<InternalRaftRequest, FallbackError> {
    let mut request = InternalRaftRequest::default();
    while bytes.has_remaining() {
        let before = bytes.clone();
        let (tag, wire) = decode_key(&mut bytes)?;
        if tag == TXN_FIELD && wire == WireType::LengthDelimited {
            let txn = request.txn.get_or_insert_default();
            merge_txn(txn, delimited(&mut bytes)?, TXN_LEVELS)?;
        } else {
            skip_field(wire, tag, &mut bytes, DecodeContext::default())?;
            let field = before.slice(..before.len() - bytes.len());
            request.merge(field)?;
        }
    }
    Ok(request)
}

fn merge_txn(txn: &mut TxnRequest, mut bytes: Bytes, levels: usize) -> Result<(), FallbackError> {
    let Some(levels) = levels.checked_sub(1) else {
        return Err(FallbackError::TooDeep);
    };
    while bytes.has_remaining() {
        let (tag, wire) = decode_key(&mut bytes)?;
        match (tag, wire) {
            (1, WireType::LengthDelimited) => {
                txn.compare.push(Compare::decode(delimited(&mut bytes)?)?);
            }
            (2, WireType::LengthDelimited) => txn.success.push(op(delimited(&mut bytes)?, levels)?),
            (3, WireType::LengthDelimited) => txn.failure.push(op(delimited(&mut bytes)?, levels)?),
            (1..=3, _) => return Err(FallbackError::Malformed),
            _ => skip_field(wire, tag, &mut bytes, DecodeContext::default())?,
        }
    }
    Ok(())
}

fn op(mut bytes: Bytes, levels: usize) -> Result<RequestOp, FallbackError> {
    let mut op = RequestOp::default();
    while bytes.has_remaining() {
        let before = bytes.clone();
        let (tag, wire) = decode_key(&mut bytes)?;
        if tag == 4 && wire == WireType::LengthDelimited {
            let field = delimited(&mut bytes)?;
            // The last member of a oneof wins, and a repeated occurrence of the same member is
            // merged.
            let mut txn = match op.request.take() {
                Some(Request::RequestTxn(txn)) => txn,
                _ => TxnRequest::default(),
            };
            merge_txn(&mut txn, field, levels)?;
            op.request = Some(Request::RequestTxn(txn));
        } else {
            skip_field(wire, tag, &mut bytes, DecodeContext::default())?;
            let field = before.slice(..before.len() - bytes.len());
            op.merge(field)?;
        }
    }
    Ok(op)
}

fn delimited(bytes: &mut Bytes) -> Result<Bytes, FallbackError> {
    let length = decode_varint(bytes)?;
    if length > bytes.len() as u64 {
        return Err(FallbackError::Malformed);
    }
    Ok(bytes.split_to(length as usize))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcdserverpb::{PutRequest, RequestHeader};

    /// Returns `levels` nested transactions with a put in the innermost one.
    fn nested(levels: usize) -> TxnRequest {
        let put = PutRequest {
            key: "k".into(),
            ..Default::default()
        };
        let mut request = Request::RequestPut(put);
        for level in 1..levels {
            let op = RequestOp {
                request: Some(request),
            };
            let compare = Compare {
                key: "c".into(),
                ..Default::default()
            };
            let mut txn = TxnRequest {
                compare: vec![compare; level % 2],
                ..Default::default()
            };
            if level % 3 == 0 {
                txn.failure.push(op);
            } else {
                txn.success.push(op);
            }
            request = Request::RequestTxn(txn);
        }
        TxnRequest {
            success: vec![RequestOp {
                request: Some(request),
            }],
            ..Default::default()
        }
    }

    #[test]
    fn decodes_deep_txn_in_requests_and_log_entries() {
        for levels in [1, 2, 48, 49, 50, 51, 52, 127, 128, 129, TXN_LEVELS] {
            let txn = nested(levels);
            let decoded = decode_txn(txn.encode_to_vec().into()).unwrap();
            assert!(decoded == txn, "{levels} levels");
            let request = InternalRaftRequest {
                header: Some(RequestHeader {
                    id: 7,
                    username: "u".into(),
                    auth_revision: 3,
                }),
                txn: Some(txn),
                ..Default::default()
            };
            let decoded = decode_internal(request.encode_to_vec().into()).unwrap();
            assert!(decoded == request, "{levels} levels");
        }
    }

    #[test]
    fn rejects_nesting_beyond_the_limit() {
        let bytes: Bytes = nested(TXN_LEVELS + 1).encode_to_vec().into();
        assert_eq!(decode_txn(bytes.clone()), Err(TxnError::TooDeep));
        assert!(decode_internal(bytes).is_err());
    }

    /// The bytes are assembled directly, because a message with 100,000 levels cannot be built as a
    /// value.
    #[test]
    fn rejects_maximal_nesting_without_stack_overflow() {
        let mut bytes: Vec<u8> = Vec::new();
        // Build from the inside out: each iteration wraps the result in an operation, and that in a
        // branch.
        let mut reversed: Vec<u8> = Vec::new();
        let mut length = 0_u64;
        while reversed.len() < 1_500_000 {
            for key in [0x22, 0x12] {
                let mut head = vec![key];
                prost::encoding::encode_varint(length, &mut head);
                length += head.len() as u64;
                reversed.extend(head.iter().rev());
            }
        }
        bytes.extend(reversed.iter().rev());
        assert_eq!(decode_txn(bytes.into()), Err(TxnError::TooDeep));
    }

    proptest::proptest! {
        #[test]
        fn agrees_with_prost_on_mutated_input(
            levels in 40..60_usize,
            at in proptest::prelude::any::<proptest::sample::Index>(),
            byte: u8,
        ) {
            let mut bytes = nested(levels).encode_to_vec();
            let at = at.index(bytes.len());
            bytes[at] = byte;
            // Whatever `prost` accepts must decode to the same value.
            let mut deep = TxnRequest::default();
            let result = merge_txn(&mut deep, bytes.clone().into(), TXN_LEVELS);
            if let Ok(shallow) = TxnRequest::decode(&bytes[..]) {
                proptest::prop_assert!(result.is_ok());
                proptest::prop_assert!(deep == shallow);
            }
        }
    }
}
