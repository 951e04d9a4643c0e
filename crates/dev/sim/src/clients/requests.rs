//! Translation between the operations of a history and the member's API.

use api::etcdserverpb as pb;
use member::Member;
use member_api::{Caller, Kv as _};
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request as OpRequest;
use pb::response_op::Response as OpResponse;
use testkit::checked::history::{KeyState, Request, ResponseBody};

/// Returns the end of a range that contains no key but `key`.
pub(super) fn delete_end(key: &str, number: usize) -> String {
    format!("{key}\0{number}")
}

/// Sends a request and returns the header revision and the response body.
///
/// A unique `number` makes the encoded request unique. Members that use the same request IDs can
/// tell requests apart only by their bytes.
pub(super) async fn send(
    member: &Member,
    caller: &Caller,
    operation: &Request,
    number: usize,
) -> Result<(i64, ResponseBody), api::Error> {
    let pair = |kv: &api::RawKv| KeyState::from_kv(kv).1;
    let (header, body) = match operation {
        Request::Put { key, value, lease } => {
            let request = pb::PutRequest {
                lease: *lease,
                prev_kv: true,
                ..put(key, value)
            };
            let response = member.put(caller, request).await?;
            (
                response.header,
                ResponseBody::Put(response.prev_kv.as_ref().map(pair)),
            )
        }
        Request::Delete { key } => {
            let request = pb::DeleteRangeRequest {
                key: key.clone().into(),
                range_end: delete_end(key, number).into(),
                prev_kv: true,
            };
            let response = member.delete_range(caller, request).await?;
            (
                response.header,
                ResponseBody::Deleted(response.prev_kvs.first().map(pair)),
            )
        }
        Request::Swap { expects, writes } => {
            let response = member.txn(caller, swap(expects, writes)).await?;
            (response.header, swapped(&response))
        }
        Request::Read {
            from,
            end,
            serializable,
            revision,
        } => {
            let request = pb::RangeRequest {
                serializable: *serializable,
                revision: *revision,
                ..range(from, end)
            };
            let response = member.range(caller, request).await?;
            (
                response.header,
                ResponseBody::Read(response.kvs.iter().map(KeyState::from_kv).collect()),
            )
        }
    };
    Ok((header.unwrap_or_default().revision, body))
}

fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..Default::default()
    }
}

fn swap(expects: &[(String, i64)], writes: &[(String, String)]) -> pb::TxnRequest {
    let write =
        |(key, value): &(String, String)| request_op(OpRequest::RequestPut(put(key, value)));
    let read = |(key, _): &(String, i64)| request_op(OpRequest::RequestRange(range(key, "")));
    let compare = |expected| [unchanged(expected), has_no_lease(expected)];
    pb::TxnRequest {
        compare: expects.iter().flat_map(compare).collect(),
        success: writes.iter().map(write).collect(),
        failure: expects.iter().map(read).collect(),
    }
}

fn swapped(response: &pb::TxnResponse) -> ResponseBody {
    if response.succeeded {
        return ResponseBody::Swapped;
    }
    let ranges = response
        .responses
        .iter()
        .filter_map(|op| match &op.response {
            Some(OpResponse::ResponseRange(range)) => Some(&range.kvs),
            _ => None,
        });
    ResponseBody::CompareFailed(ranges.flatten().map(KeyState::from_kv).collect())
}

fn range(from: &str, end: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: from.to_owned().into(),
        range_end: end.to_owned().into(),
        ..Default::default()
    }
}

fn request_op(request: OpRequest) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(request),
    }
}

fn unchanged((key, modified): &(String, i64)) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Mod as i32,
        key: key.clone().into(),
        target_union: Some(TargetUnion::ModRevision(*modified)),
        ..Default::default()
    }
}

/// Returns a compare that always holds for swapped keys, but that needs the stored record. No
/// member can apply the transaction without reading it.
fn has_no_lease((key, _): &(String, i64)) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Lease as i32,
        key: key.clone().into(),
        target_union: Some(TargetUnion::Lease(0)),
        ..Default::default()
    }
}
