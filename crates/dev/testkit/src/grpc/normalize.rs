//! Response normalization and rendering for the gRPC differential tests.

use std::fmt;

use api::RawKv;
use api::etcdserverpb::{
    RangeRequest, RangeResponse, ResponseHeader, TxnRequest, TxnResponse, request_op, response_op,
};
use tonic::Status;

/// A response rendered with one field per line, or an error.
#[derive(Clone, PartialEq, Eq)]
pub struct RenderedResponse(pub String);

impl RenderedResponse {
    /// Renders a response message.
    pub fn of(message: &impl fmt::Debug) -> Self {
        Self(format!("{message:#?}"))
    }

    /// Renders an error's code and message.
    pub fn error(status: &Status) -> Self {
        Self(format!("error {:?}: {}", status.code(), status.message()))
    }

    /// Returns the first pair of lines in which two responses differ.
    pub fn first_difference(&self, other: &Self) -> Option<(String, String)> {
        let mut left = self.0.lines();
        let mut right = other.0.lines();
        loop {
            match (left.next(), right.next()) {
                (None, None) => return None,
                (l, r) if l == r => {}
                (l, r) => {
                    let show = |line: Option<&str>| line.unwrap_or("<nothing>").trim().to_owned();
                    return Some((show(l), show(r)));
                }
            }
        }
    }
}

impl fmt::Debug for RenderedResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Masks the Raft term. A term of 0 stays visible, because a member that responds must have a term.
pub(super) fn header(header: &mut Option<ResponseHeader>) {
    if let Some(header) = header
        && header.raft_term > 0
    {
        header.raft_term = 1;
    }
}

/// Normalises a range response.
///
/// etcd's sort is not stable, so keys with equal sort values come in any order; they are put in key
/// order here. If a limit cuts through such a group, even the set of keys is unspecified, so only
/// the sort value is kept.
pub(super) fn range(request: &RangeRequest, response: &mut RangeResponse) {
    header(&mut response.header);
    let target = request.sort_target;
    // Sorting by key has no ties.
    if target == 0 {
        return;
    }
    let sort_value = |kv: &RawKv| -> (i64, Vec<u8>) {
        match target {
            1 => (kv.version(), Vec::new()),
            2 => (kv.create_revision(), Vec::new()),
            3 => (kv.mod_revision(), Vec::new()),
            _ => (0, kv.value().to_vec()),
        }
    };
    let mut start = 0;
    while start < response.kvs.len() {
        let group = sort_value(&response.kvs[start]);
        let len = response.kvs[start..]
            .iter()
            .take_while(|kv| sort_value(kv) == group)
            .count();
        let end = start + len;
        response.kvs[start..end].sort_by_key(RawKv::key);
        if len > 1 && request.limit > 0 {
            for kv in &mut response.kvs[start..end] {
                *kv = RawKv::encode(b"<tie>", 0, 0, group.0, &group.1, 0);
            }
        }
        start = end;
    }
    // The last key may be tied with others that the limit cut off.
    if request.limit > 0
        && response.more
        && let Some(last) = response.kvs.last_mut()
    {
        let group = sort_value(last);
        *last = RawKv::encode(b"<tie>", 0, 0, group.0, &group.1, 0);
    }
}

/// Normalises a transaction response, including nested range responses.
pub(super) fn txn(request: &TxnRequest, response: &mut TxnResponse) {
    header(&mut response.header);
    let branch = if response.succeeded {
        &request.success
    } else {
        &request.failure
    };
    for (request, response) in branch.iter().zip(&mut response.responses) {
        match (&request.request, &mut response.response) {
            (
                Some(request_op::Request::RequestRange(request)),
                Some(response_op::Response::ResponseRange(response)),
            ) => range(request, response),
            (
                Some(request_op::Request::RequestTxn(request)),
                Some(response_op::Response::ResponseTxn(response)),
            ) => txn(request, response),
            _ => {}
        }
    }
}
