//! The layout of a KV response: its encoding as a sequence of pieces, in which the key-value pairs
//! are references.

use std::collections::VecDeque;

use api::RawKv;
use api::chunks::field_len;
use api::etcdserverpb as pb;
use bytes::Bytes;
use member_api::{DeferredRange, Partial, Rest};
use pb::response_op::Response as Op;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};

/// A part of an encoded message. A number is that of the field in which the pairs are.
#[derive(Debug)]
pub(super) enum Piece {
    Encoded(Bytes),
    Pairs(u32, std::vec::IntoIter<RawKv>),
    /// A range, and the number of its pairs that have yet to be read.
    Deferred(u32, DeferredRange, usize),
}

/// The pieces of a message.
#[derive(Debug, Default)]
pub(super) struct Layout {
    pub pieces: VecDeque<Piece>,
    /// The length of the message.
    pub length: usize,
}

/// A response that can have any number of pairs.
pub(super) trait HasPairs: Message + Sized {
    /// Appends the fields to `layout` in the order of their numbers.
    fn lay_out(self, rest: &Rest, layout: &mut Layout);
}

/// Returns the length of pairs together with their tags and their length prefixes.
pub(super) fn pairs_len(kvs: &[RawKv]) -> usize {
    kvs.iter().map(|kv| field_len(kv.encoded().len())).sum()
}

impl Layout {
    pub fn new(Partial { response, rest }: Partial<impl HasPairs>) -> Self {
        let mut layout = Self::default();
        response.lay_out(&rest, &mut layout);
        layout
    }

    /// Appends the fields of a message that has no pairs.
    fn fields(&mut self, message: &impl Message) {
        let encoded = message.encode_to_vec();
        self.length += encoded.len();
        self.pieces.push_back(Piece::Encoded(encoded.into()));
    }

    fn pairs(&mut self, field: u32, kvs: Vec<RawKv>, rest: &Rest) {
        self.length += pairs_len(&kvs) + rest.encoded_len();
        self.pieces.push_back(Piece::Pairs(field, kvs.into_iter()));
        if let Some(range) = rest.pairs() {
            self.pieces
                .push_back(Piece::Deferred(field, range.clone(), range.pairs()));
        }
    }

    /// Appends a field whose message `lay_out` appends.
    fn nested(&mut self, field: u32, lay_out: impl FnOnce(&mut Self)) {
        let position = self.pieces.len();
        let before = self.length;
        self.pieces.push_back(Piece::Encoded(Bytes::new()));
        lay_out(self);
        let mut prefix = Vec::new();
        encode_key(field, WireType::LengthDelimited, &mut prefix);
        encode_varint((self.length - before) as u64, &mut prefix);
        self.length += prefix.len();
        self.pieces[position] = Piece::Encoded(prefix.into());
    }
}

impl HasPairs for pb::RangeResponse {
    fn lay_out(self, rest: &Rest, layout: &mut Layout) {
        let Self {
            header,
            kvs,
            more,
            count,
        } = self;
        layout.fields(&Self {
            header,
            ..Self::default()
        });
        layout.pairs(2, kvs, rest);
        layout.fields(&Self {
            more,
            count,
            ..Self::default()
        });
    }
}

impl HasPairs for pb::RangeStreamResponse {
    fn lay_out(self, rest: &Rest, layout: &mut Layout) {
        if let Some(range) = self.range_response {
            layout.nested(1, |layout| range.lay_out(rest, layout));
        }
    }
}

impl HasPairs for pb::PutResponse {
    fn lay_out(mut self, rest: &Rest, layout: &mut Layout) {
        let previous = self.prev_kv.take();
        layout.fields(&self);
        layout.pairs(2, previous.into_iter().collect(), rest);
    }
}

impl HasPairs for pb::DeleteRangeResponse {
    fn lay_out(mut self, rest: &Rest, layout: &mut Layout) {
        let previous = std::mem::take(&mut self.prev_kvs);
        layout.fields(&self);
        layout.pairs(3, previous, rest);
    }
}

impl HasPairs for pb::TxnResponse {
    fn lay_out(mut self, rest: &Rest, layout: &mut Layout) {
        let operations = std::mem::take(&mut self.responses);
        layout.fields(&self);
        for (position, operation) in operations.into_iter().enumerate() {
            let rest = rest.operation(position);
            layout.nested(3, |layout| match operation.response {
                Some(Op::ResponseRange(range)) => layout.nested(1, |it| range.lay_out(rest, it)),
                Some(Op::ResponsePut(put)) => layout.nested(2, |it| put.lay_out(rest, it)),
                Some(Op::ResponseDeleteRange(delete)) => {
                    layout.nested(3, |it| delete.lay_out(rest, it));
                }
                Some(Op::ResponseTxn(txn)) => layout.nested(4, |it| txn.lay_out(rest, it)),
                None => {}
            });
        }
    }
}
