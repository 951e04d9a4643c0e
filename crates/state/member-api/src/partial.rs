//! Completion of responses whose pairs were deferred, for callers that need all of them at once.

use api::etcdserverpb as pb;
use api::{Error, RawKv};
use pb::response_op::Response as Op;

use crate::{Kv, Rest};

/// Appends the deferred pairs to `kvs`.
pub(crate) async fn fill_list(
    kv: &(impl Kv + ?Sized),
    kvs: &mut Vec<RawKv>,
    rest: &Rest,
) -> Result<(), Error> {
    if let Some(range) = rest.pairs() {
        let total = kvs.len() + range.pairs();
        while kvs.len() < total {
            kvs.append(&mut Box::pin(kv.read_deferred(range)).await?);
        }
    }
    Ok(())
}

/// Adds the deferred pairs to the operations of `txn`.
pub(crate) async fn fill_txn(
    kv: &(impl Kv + ?Sized),
    txn: &mut pb::TxnResponse,
    rest: &Rest,
) -> Result<(), Error> {
    let mut pending = vec![(txn, rest)];
    while let Some((txn, rest)) = pending.pop() {
        for (position, operation) in txn.responses.iter_mut().enumerate() {
            match (&mut operation.response, rest.operation(position)) {
                (None, _) | (_, Rest::None) => {}
                (Some(Op::ResponseRange(range)), rest) => {
                    fill_list(kv, &mut range.kvs, rest).await?;
                }
                (Some(Op::ResponseDeleteRange(delete)), rest) => {
                    fill_list(kv, &mut delete.prev_kvs, rest).await?;
                }
                (Some(Op::ResponsePut(put)), rest) => {
                    let mut previous = Vec::new();
                    fill_list(kv, &mut previous, rest).await?;
                    put.prev_kv = previous.pop();
                }
                (Some(Op::ResponseTxn(nested)), rest) => pending.push((nested, rest)),
            }
        }
    }
    Ok(())
}
