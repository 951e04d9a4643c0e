//! Checks of the promises that a linearizable history does not cover: a refused write never applies,
//! and an expiry ends with its term.

use api::etcdserverpb::InternalRaftRequest;
use api::etcdserverpb::request_op::Request as OpRequest;
use api::{Code, Error};
use prost::Message as _;
use testkit::checked::history::Request;

use super::requests;
use crate::world::{MS, World};

/// The shortest TTL in microseconds of true time, given that clocks may run slightly fast.
const MIN_TTL: u64 = 999 * MS;

/// The part of a write that no other write has.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WriteId {
    /// The first value, without its padding.
    Value(String),
    /// The end of the deleted range.
    Delete(String),
    /// The lease ID.
    Grant(i64),
}

impl WriteId {
    /// Identifies a request that is sent with `number`, unless it is a read.
    pub fn of(request: &Request, number: usize) -> Option<Self> {
        match request {
            Request::Delete { key } => Some(Self::Delete(requests::delete_end(key, number))),
            _ => Some(Self::value(request.writes().first()?.1.as_bytes())),
        }
    }

    fn of_entry(request: &InternalRaftRequest) -> Option<Self> {
        if let Some(put) = &request.put {
            return Some(Self::value(&put.value));
        }
        if let Some(delete) = &request.delete_range {
            return Some(Self::Delete(
                String::from_utf8_lossy(&delete.range_end).into(),
            ));
        }
        if let Some(grant) = &request.lease_grant {
            return Some(Self::Grant(grant.id));
        }
        match &request.txn.as_ref()?.success.first()?.request {
            Some(OpRequest::RequestPut(put)) => Some(Self::value(&put.value)),
            _ => None,
        }
    }

    fn value(bytes: &[u8]) -> Self {
        Self::Value(
            String::from_utf8_lossy(bytes)
                .trim_end_matches('.')
                .to_owned(),
        )
    }
}

/// Returns whether an error tells the caller that it may send a write again. etcd's timeout errors
/// leave the outcome unknown.
pub(super) fn is_refusal(error: &Error) -> bool {
    matches!(error.code(), Code::DeadlineExceeded | Code::Cancelled)
        || matches!(
            error,
            Error::TooManyRequests | Error::ProposalDropped | Error::NoLeader
        )
}

impl World {
    pub(super) fn record_refusal(&mut self, member: usize, write: WriteId, error: &Error) {
        self.report.calls.refused += 1;
        let reason = format!("member {member} refused it with {:?}", error.text());
        self.clients.void_writes.insert(write, reason);
    }

    /// Checks that the log has no write that was refused or withdrawn, and no stale expiry.
    pub(crate) fn check_log(&self) {
        for entry in self.oracle.proposals() {
            let index = entry.index;
            let term = entry.term;
            let request = InternalRaftRequest::decode(entry.data).unwrap_or_default();
            if let Some(write) = WriteId::of_entry(&request)
                && let Some(reason) = self.clients.void_writes.get(&write)
            {
                let violation = format!("entry {index} applies {write:?}, although {reason}");
                self.oracle.report_violation(violation);
            }
            // No client revokes a lease, and an election restarts every TTL.
            if let Some(revoke) = request.lease_revoke
                && let Some(age) = entry.term_age.filter(|age| *age < MIN_TTL)
            {
                let lease = revoke.id;
                let millis = age / MS;
                return self.oracle.report_violation(format!(
                    "entry {index} expires lease {lease} only {millis} ms into term {term}"
                ));
            }
        }
    }
}
