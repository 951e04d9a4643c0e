//! Decoding of responses.
//!
//! `prost` hands a [`RawKv`] its fields one by one, so the pair would be encoded again into a growing
//! buffer. The responses that have many pairs are therefore taken apart here, and each pair is cut
//! out whole. All other fields are left to `prost`.

use std::any::Any;

use api::etcdserverpb::response_op::Response;
use api::etcdserverpb::{
    DeleteRangeResponse, RangeResponse, RangeStreamResponse, ResponseOp, TxnResponse, WatchResponse,
};
use api::mvccpb::Event;
use api::{Code, RawKv};
use bytes::Bytes;
use prost::encoding::{self, DecodeContext, WireType, decode_key};
use prost::{DecodeError, Message};

use crate::Status;

/// Where the pairs of a response keep their bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Pairs {
    /// Each has an allocation of its own.
    #[default]
    Copied,
    /// They stay in the receive buffer, all of which lives as long as any of them.
    Shared,
}

/// Decodes a message.
pub(crate) fn decode<M>(encoded: Bytes, pairs: Pairs) -> Result<M, Status>
where
    M: Message + Default + 'static,
{
    let mut message = M::default();
    if merge_with_pairs(&mut message, &encoded, pairs) {
        return Ok(message);
    }
    M::decode(encoded).map_err(|error| {
        Status::new(
            Code::Internal,
            format!("grpc: failed to unmarshal the received message: {error}"),
        )
    })
}

/// Returns `false` for a type that has no list of pairs, and for a malformed message.
fn merge_with_pairs(message: &mut dyn Any, encoded: &Bytes, pairs: Pairs) -> bool {
    merge_as::<RangeResponse>(message, encoded, pairs)
        || merge_as::<WatchResponse>(message, encoded, pairs)
        || merge_as::<TxnResponse>(message, encoded, pairs)
        || merge_as::<DeleteRangeResponse>(message, encoded, pairs)
        || merge_as::<RangeStreamResponse>(message, encoded, pairs)
}

fn merge_as<M: HasPairs>(message: &mut dyn Any, encoded: &Bytes, pairs: Pairs) -> bool {
    let message = message.downcast_mut::<M>();
    message.is_some_and(|message| merge(message, encoded.clone(), pairs).is_ok())
}

fn merge(message: &mut impl HasPairs, mut rest: Bytes, pairs: Pairs) -> Result<(), DecodeError> {
    while !rest.is_empty() {
        let (tag, wire_type) = decode_key(&mut rest)?;
        message.add(Field {
            tag,
            wire_type,
            rest: &mut rest,
            pairs,
        })?;
    }
    Ok(())
}

/// A field whose value is at the start of `rest`.
struct Field<'a> {
    tag: u32,
    wire_type: WireType,
    rest: &'a mut Bytes,
    pairs: Pairs,
}

impl Field<'_> {
    fn bytes(&mut self) -> Result<Bytes, DecodeError> {
        let mut bytes = Bytes::new();
        encoding::bytes::merge(
            self.wire_type,
            &mut bytes,
            self.rest,
            DecodeContext::default(),
        )?;
        Ok(bytes)
    }

    fn pair(mut self) -> Result<RawKv, DecodeError> {
        let pair = RawKv::from_encoded(self.bytes()?);
        pair.check()?;
        Ok(match self.pairs {
            Pairs::Copied => RawKv::from_encoded(Bytes::copy_from_slice(pair.encoded())),
            Pairs::Shared => pair,
        })
    }

    fn message<M: HasPairs>(mut self) -> Result<M, DecodeError> {
        let mut message = M::default();
        merge(&mut message, self.bytes()?, self.pairs)?;
        Ok(message)
    }

    fn leave_to_prost(self, parent: &mut impl Message) -> Result<(), DecodeError> {
        parent.merge_field(
            self.tag,
            self.wire_type,
            self.rest,
            DecodeContext::default(),
        )
    }
}

/// A message that contains pairs. A singular field that occurs again is merged by `prost`, and a
/// nested transaction is decoded by it, within its limit of recursion.
trait HasPairs: Message + Default + 'static {
    fn add(&mut self, field: Field<'_>) -> Result<(), DecodeError>;
}

impl HasPairs for RangeResponse {
    fn add(&mut self, field: Field<'_>) -> Result<(), DecodeError> {
        match field.tag {
            2 => self.kvs.push(field.pair()?),
            _ => field.leave_to_prost(self)?,
        }
        Ok(())
    }
}

impl HasPairs for RangeStreamResponse {
    fn add(&mut self, field: Field<'_>) -> Result<(), DecodeError> {
        match (field.tag, &self.range_response) {
            (1, None) => self.range_response = Some(field.message()?),
            _ => field.leave_to_prost(self)?,
        }
        Ok(())
    }
}

impl HasPairs for DeleteRangeResponse {
    fn add(&mut self, field: Field<'_>) -> Result<(), DecodeError> {
        match field.tag {
            3 => self.prev_kvs.push(field.pair()?),
            _ => field.leave_to_prost(self)?,
        }
        Ok(())
    }
}

impl HasPairs for TxnResponse {
    fn add(&mut self, field: Field<'_>) -> Result<(), DecodeError> {
        match field.tag {
            3 => self.responses.push(field.message()?),
            _ => field.leave_to_prost(self)?,
        }
        Ok(())
    }
}

impl HasPairs for ResponseOp {
    fn add(&mut self, field: Field<'_>) -> Result<(), DecodeError> {
        match (field.tag, &self.response) {
            (1, None) => self.response = Some(Response::ResponseRange(field.message()?)),
            (3, None) => self.response = Some(Response::ResponseDeleteRange(field.message()?)),
            _ => field.leave_to_prost(self)?,
        }
        Ok(())
    }
}

impl HasPairs for WatchResponse {
    fn add(&mut self, field: Field<'_>) -> Result<(), DecodeError> {
        match field.tag {
            11 => self.events.push(field.message()?),
            _ => field.leave_to_prost(self)?,
        }
        Ok(())
    }
}

impl HasPairs for Event {
    fn add(&mut self, field: Field<'_>) -> Result<(), DecodeError> {
        match field.tag {
            2 if self.kv.is_none() => self.kv = Some(field.pair()?),
            3 if self.prev_kv.is_none() => self.prev_kv = Some(field.pair()?),
            _ => field.leave_to_prost(self)?,
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use api::etcdserverpb::ResponseHeader;

    use super::*;

    /// Checks the message, its concatenation with itself, and each truncation against `prost`, and
    /// that the pair which `last_pair` selects is copied or shared as requested.
    fn check<M: HasPairs + PartialEq + Debug>(message: &M, last_pair: fn(&M) -> Option<&RawKv>) {
        let twice = Bytes::from(message.encode_to_vec().repeat(2));
        let once = twice.slice(..message.encoded_len());
        for (pairs, is_shared) in [(Pairs::Copied, false), (Pairs::Shared, true)] {
            for encoded in (0..=twice.len()).map(|length| twice.slice(..length)) {
                assert_eq!(decode(encoded.clone(), pairs).ok(), M::decode(encoded).ok());
            }
            let decoded = decode(once.clone(), pairs).unwrap();
            let start = last_pair(&decoded).unwrap().encoded().as_ptr();
            assert_eq!(once.as_ptr_range().contains(&start), is_shared);
        }
    }

    #[test]
    fn responses_equal_those_of_prost_and_share_only_on_request() {
        let pair = |lease| RawKv::encode(b"key", 1, 2, 3, b"value", lease);
        let range = RangeResponse {
            header: Some(ResponseHeader::default()),
            kvs: vec![pair(0), pair(7)],
            more: true,
            count: 9,
        };
        check(&range, |it| it.kvs.last());
        let range_response = Some(range.clone());
        check(&RangeStreamResponse { range_response }, |it| {
            it.range_response.as_ref()?.kvs.last()
        });
        let delete = DeleteRangeResponse {
            prev_kvs: range.kvs.clone(),
            ..Default::default()
        };
        check(&delete, |it| it.prev_kvs.last());
        for response in [
            Response::ResponseRange(range),
            Response::ResponseDeleteRange(delete),
        ] {
            let response = Some(response);
            let txn = TxnResponse {
                responses: vec![ResponseOp { response }],
                ..Default::default()
            };
            check(&txn, |it| match it.responses.last()?.response.as_ref()? {
                Response::ResponseRange(range) => range.kvs.last(),
                Response::ResponseDeleteRange(delete) => delete.prev_kvs.last(),
                _ => None,
            });
        }
        let event = Event {
            r#type: 1,
            kv: Some(pair(0)),
            prev_kv: Some(pair(7)),
        };
        let watch = WatchResponse {
            events: vec![event],
            ..Default::default()
        };
        check(&watch, |it| it.events.last()?.kv.as_ref());
        check(&watch, |it| it.events.last()?.prev_kv.as_ref());
    }

    #[test]
    fn a_malformed_pair_is_an_error() {
        let response = RangeResponse {
            kvs: vec![RawKv::from_encoded(Bytes::from_static(b"\x0a\x05key"))],
            ..Default::default()
        };
        decode::<RangeResponse>(response.encode_to_vec().into(), Pairs::Shared).unwrap_err();
    }
}
