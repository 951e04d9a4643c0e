//! Ranges at an explicit revision inside a write transaction, in a cluster before 3.7.
//!
//! Members of those releases drop the top-level ranges of a transaction that another member has
//! proposed. If such a range fails, for example on a compacted revision, they apply the writes while
//! the proposer does not. Stele therefore reads these ranges first and leaves them out of the entry.
//! The transaction cannot change a past revision, so the results are the same.

use api::etcdserverpb as pb;
use apply::Op;
use member_api::{Caller, Kv as _, Partial, Rest};
use pb::request_op::Request as RequestOp;
use pb::response_op::Response as ResponseOp;

use crate::Member;
use crate::rpc::kv::txn_response;

/// The responses to the ranges that were removed from a branch, with their original positions, or
/// the error that fails the branch.
type Removed = Result<Vec<(usize, pb::RangeResponse)>, api::Error>;

fn is_historical(operation: &pb::RequestOp) -> bool {
    matches!(&operation.request, Some(RequestOp::RequestRange(range)) if range.revision != 0)
}

/// Proposes a write transaction so that old members reach the same outcome.
pub(crate) async fn txn_for_baseline(
    member: &Member,
    caller: &Caller,
    mut txn: pb::TxnRequest,
) -> Result<Partial<pb::TxnResponse>, api::Error> {
    if txn.success.iter().chain(&txn.failure).any(is_historical) {
        member.linearizable().await?;
    }
    let success = remove_ranges(member, caller, &mut txn.success).await?;
    let failure = remove_ranges(member, caller, &mut txn.failure).await?;
    let mut partial = txn_response(member.propose_for(caller, Op::Txn(txn)).await?);
    let response = &mut partial.response;
    let revision = response.header.as_ref().map_or(0, |header| header.revision);
    for (position, mut range) in if response.succeeded { success } else { failure }? {
        range.header = Some(pb::ResponseHeader {
            revision,
            ..Default::default()
        });
        let operation = pb::ResponseOp {
            response: Some(ResponseOp::ResponseRange(range)),
        };
        let position = position.min(response.responses.len());
        response.responses.insert(position, operation);
        partial.rest.insert(position, Rest::None);
    }
    Ok(partial)
}

/// Reads and removes the historical ranges of a branch. If one has an invalid revision, the
/// branch is emptied, so that taking it changes nothing.
async fn remove_ranges(
    member: &Member,
    caller: &Caller,
    branch: &mut Vec<pb::RequestOp>,
) -> Result<Removed, api::Error> {
    let mut removed = Vec::new();
    for (position, operation) in branch.iter_mut().enumerate() {
        let Some(RequestOp::RequestRange(range)) = &mut operation.request else {
            continue;
        };
        let read = match range.revision {
            0 => continue,
            1.. => {
                range.serializable = true;
                member.range(caller, range.clone()).await
            }
            negative if negative < member.store.compact_revision() => Err(api::Error::Compacted),
            // A negative revision that counts as valid means the latest.
            _ => {
                range.revision = 0;
                continue;
            }
        };
        match read {
            Ok(response) => removed.push((position, response)),
            Err(error @ (api::Error::Compacted | api::Error::FutureRev)) => {
                branch.clear();
                return Ok(Err(error));
            }
            Err(error) => return Err(error),
        }
    }
    branch.retain(|operation| !is_historical(operation));
    Ok(Ok(removed))
}
