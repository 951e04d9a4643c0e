//! Decoder for the response to a transaction of any depth that the proxy forwards.
//!
//! `prost` follows 100 nested messages, which is 50 nested transactions. A response that the proxy
//! cannot decode would report a committed transaction as failed.

use api::etcdserverpb as pb;
use bytes::{Buf as _, Bytes};
use pb::response_op::Response;
use prost::Message as _;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tonic::Status;

/// Maximum depth of a response: that of a request, inside the transaction that leasing adds.
const MAX_LEVELS: usize = api::TXN_LEVELS + 1;
/// Field number of `responses` in a `TxnResponse`.
const RESPONSES_FIELD: u32 = 3;
/// Field number of `response_txn` in a `ResponseOp`.
const TXN_FIELD: u32 = 4;

/// Decodes a member's response to a transaction.
pub(super) fn decode_response(bytes: &Bytes) -> Result<pb::TxnResponse, Status> {
    let response = pb::TxnResponse::decode(bytes.clone()).ok();
    response
        .or_else(|| decode_txn(bytes.clone(), MAX_LEVELS))
        .ok_or_else(|| Status::internal("grpcproxy: malformed response from member"))
}

fn decode_txn(mut bytes: Bytes, levels: usize) -> Option<pb::TxnResponse> {
    let mut txn = pb::TxnResponse::default();
    let levels = levels.checked_sub(1)?;
    while let Some(op) = merge_until(&mut txn, &mut bytes, RESPONSES_FIELD).ok()? {
        txn.responses.push(decode_op(op, levels)?);
    }
    Some(txn)
}

fn decode_op(mut bytes: Bytes, levels: usize) -> Option<pb::ResponseOp> {
    let mut op = pb::ResponseOp::default();
    while let Some(txn) = merge_until(&mut op, &mut bytes, TXN_FIELD).ok()? {
        op.response = Some(Response::ResponseTxn(decode_txn(txn, levels)?));
    }
    Some(op)
}

struct Malformed;

impl From<prost::DecodeError> for Malformed {
    fn from(_: prost::DecodeError) -> Self {
        Self
    }
}

/// Merges fields into `message` up to the next one with the number `nested`, and returns that
/// field's contents undecoded.
fn merge_until(
    message: &mut impl prost::Message,
    bytes: &mut Bytes,
    nested: u32,
) -> Result<Option<Bytes>, Malformed> {
    while bytes.has_remaining() {
        let before = bytes.clone();
        let (number, wire) = decode_key(bytes)?;
        if (number, wire) == (nested, WireType::LengthDelimited) {
            let length = usize::try_from(decode_varint(bytes)?).ok();
            let length = length.filter(|length| *length <= bytes.len());
            return Ok(Some(bytes.split_to(length.ok_or(Malformed)?)));
        }
        skip_field(wire, number, bytes, DecodeContext::default())?;
        message.merge(before.slice(..before.len() - bytes.len()))?;
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nested(levels: usize) -> pb::TxnResponse {
        let op = |response| pb::ResponseOp {
            response: Some(response),
        };
        let put = op(Response::ResponsePut(pb::PutResponse {
            header: None,
            prev_kv: Some(api::RawKv::encode(b"k", 1, 2, 3, b"v", 0)),
        }));
        (1..levels).fold(pb::TxnResponse::default(), |inner, level| pb::TxnResponse {
            header: Some(pb::ResponseHeader::default()),
            succeeded: level % 2 == 0,
            responses: vec![put.clone(), op(Response::ResponseTxn(inner)), put.clone()],
        })
    }

    #[test]
    fn decodes_the_response_to_every_request_that_is_forwarded() {
        for levels in [1, 49, 50, 51, 128, MAX_LEVELS] {
            let bytes = Bytes::from(nested(levels).encode_to_vec());
            let decoded = decode_response(&bytes).unwrap();
            assert!(decoded.encode_to_vec() == bytes, "{levels} levels");
        }
    }

    #[test]
    fn rejects_truncated_and_deeper_responses() {
        let bytes = Bytes::from(nested(60).encode_to_vec());
        assert!(decode_response(&bytes.slice(..bytes.len() / 2)).is_err());
        assert!(decode_response(&nested(MAX_LEVELS + 1).encode_to_vec().into()).is_err());
    }
}
