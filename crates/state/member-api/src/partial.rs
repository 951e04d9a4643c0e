//! Responses whose pairs are read while they are sent.

use api::etcdserverpb as pb;
use api::{Error, RawKv};
use pb::response_op::Response as Op;

use crate::{DeferredRange, Kv, is_placeholder};

/// A response in which a list of pairs may end with a [placeholder](is_placeholder).
#[derive(Debug)]
pub struct Partial<R> {
    /// The response.
    pub response: R,
    /// The pairs that the placeholders stand for, in the order of the response's encoding.
    pub deferred: Vec<DeferredRange>,
}

impl<R> From<R> for Partial<R> {
    fn from(response: R) -> Self {
        Self {
            response,
            deferred: Vec::new(),
        }
    }
}

/// The pairs of the deferred ranges that have yet to replace their placeholders.
type Lists = std::vec::IntoIter<Vec<RawKv>>;

impl<R> Partial<R> {
    /// Reads all deferred pairs, and has `fill` put them into the response.
    pub(crate) async fn complete(
        mut self,
        kv: &(impl Kv + ?Sized),
        fill: fn(&mut R, &mut Lists),
    ) -> Result<R, Error> {
        let mut lists = Vec::new();
        for range in &self.deferred {
            let mut pairs = Vec::new();
            while pairs.len() < range.pairs() {
                pairs.append(&mut Box::pin(kv.read_deferred(range)).await?);
            }
            lists.push(pairs);
        }
        if !lists.is_empty() {
            fill(&mut self.response, &mut lists.into_iter());
        }
        Ok(self.response)
    }
}

pub(crate) fn fill_list(kvs: &mut Vec<RawKv>, lists: &mut Lists) {
    if kvs.pop_if(|kv| is_placeholder(kv)).is_some() {
        kvs.extend(lists.next().into_iter().flatten());
    }
}

pub(crate) fn fill_txn(txn: &mut pb::TxnResponse, lists: &mut Lists) {
    for op in txn
        .responses
        .iter_mut()
        .filter_map(|op| op.response.as_mut())
    {
        match op {
            Op::ResponseRange(range) => fill_list(&mut range.kvs, lists),
            Op::ResponseDeleteRange(delete) => fill_list(&mut delete.prev_kvs, lists),
            Op::ResponsePut(put) if put.prev_kv.as_ref().is_some_and(is_placeholder) => {
                put.prev_kv = lists.next().and_then(|mut pairs| pairs.pop());
            }
            Op::ResponsePut(_) => {}
            Op::ResponseTxn(nested) => fill_txn(nested, lists),
        }
    }
}
