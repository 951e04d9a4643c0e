//! The subject of a call: the fields of its messages that a record shows.

use std::any::Any;

use api::{etcdserverpb as pb, stelepb, v3electionpb as election, v3lockpb as lock};
use pb::request_op::Request;
use pb::response_op::Response;

use crate::fields::Fields;

/// Maximum number of a transaction's operations in one record.
const MAX_OPERATIONS: usize = 256;

/// Runs the arm for the type of `$message`, in which that name refers to the typed message.
macro_rules! match_type {
    ($message:ident { $($($type:ty)|+ => $arm:expr,)* }) => {
        $($(if let Some($message) = $message.downcast_ref::<$type>() { $arm; } else)+)* {}
    };
}

/// Describes any request but a transaction.
pub(crate) fn request(m: &dyn Any, out: &mut Fields) {
    match_type!(m {
        pb::RangeRequest | pb::DeleteRangeRequest | pb::WatchCreateRequest | pb::Compare =>
            out.range(&m.key, &m.range_end),
        pb::PutRequest => out.text("key", &m.key).lease(m.lease),
        pb::LeaseGrantRequest => out.lease(m.id).number("ttl", m.ttl),
        pb::LeaseRevokeRequest | pb::LeaseTimeToLiveRequest | pb::LeaseKeepAliveRequest =>
            out.lease(m.id),
        lock::LockRequest | election::CampaignRequest => out.text("name", &m.name).lease(m.lease),
        lock::UnlockRequest => out.text("key", &m.key),
        election::LeaderRequest => out.text("name", &m.name),
        election::ProclaimRequest | election::ResignRequest => leader(m.leader.as_ref(), out),
        pb::CompactionRequest => out.number("compact_revision", m.revision),
        pb::MemberAddRequest => peer_urls(&m.peer_urls, out.flag("learner", m.is_learner)),
        pb::MemberUpdateRequest => peer_urls(&m.peer_urls, out.target_member(m.id)),
        pb::MemberRemoveRequest | pb::MemberPromoteRequest => out.target_member(m.id),
        pb::MoveLeaderRequest => out.target_member(m.target_id),
        pb::AlarmRequest => out
            .text("action", m.action().as_str_name())
            .text("alarm", m.alarm().as_str_name())
            .target_member(m.member_id),
        pb::DowngradeRequest =>
            out.text("action", m.action().as_str_name()).text("version", &m.version),
        pb::AuthenticateRequest => out.text("user", &m.name),
        pb::AuthUserAddRequest | pb::AuthUserGetRequest | pb::AuthUserDeleteRequest
        | pb::AuthUserChangePasswordRequest => out.text("target_user", &m.name),
        pb::AuthUserGrantRoleRequest => out.text("target_user", &m.user).text("role", &m.role),
        pb::AuthUserRevokeRoleRequest => out.text("target_user", &m.name).text("role", &m.role),
        pb::AuthRoleAddRequest => out.text("role", &m.name),
        pb::AuthRoleGetRequest | pb::AuthRoleDeleteRequest => out.text("role", &m.role),
        pb::AuthRoleGrantPermissionRequest => permission(m.perm.as_ref(), out.text("role", &m.name)),
        pb::AuthRoleRevokePermissionRequest => out.text("role", &m.role).range(&m.key, &m.range_end),
        stelepb::UsageRequest => out.text("prefix", &m.prefix),
    });
}

/// Completes the description of a request with its response.
pub(crate) fn response(m: &dyn Any, out: &mut Fields) {
    match_type!(m {
        pb::TxnResponse => out.flag("succeeded", m.succeeded),
        pb::DeleteRangeResponse => out.number("deleted", m.deleted),
        pb::LeaseGrantResponse => {
            // The server may have chosen the ID, and raised the TTL.
            *out = Fields::new();
            out.lease(m.id).number("ttl", m.ttl)
        },
        lock::LockResponse => out.text("key", &m.key),
        election::CampaignResponse => leader(m.leader.as_ref(), out),
        pb::MemberAddResponse => out.target_member(m.member.as_ref().map_or(0, |added| added.id)),
    });
}

/// Returns the revision of a response, if its call writes or reads keys.
pub(crate) fn revision(m: &dyn Any) -> Option<i64> {
    let mut header = None;
    match_type!(m {
        pb::TxnResponse | pb::PutResponse | pb::RangeResponse | pb::DeleteRangeResponse
        | pb::LeaseRevokeResponse | lock::LockResponse | lock::UnlockResponse
        | election::CampaignResponse | election::ProclaimResponse | election::ResignResponse
        | election::LeaderResponse => header = m.header.as_ref(),
        pb::ResponseHeader => header = Some(m),
    });
    header.map(|header| header.revision)
}

fn leader(leader: Option<&election::LeaderKey>, out: &mut Fields) {
    if let Some(leader) = leader {
        out.text("key", &leader.key);
    }
}

fn permission(permission: Option<&api::authpb::Permission>, out: &mut Fields) {
    if let Some(permission) = permission {
        out.text("permission", permission.perm_type().as_str_name());
        out.range(&permission.key, &permission.range_end);
    }
}

fn peer_urls(urls: &[String], out: &mut Fields) {
    // A URL may have a password.
    let redact = |url: &String| match url.rsplit_once('@') {
        Some((_, host)) => format!("{}@{host}", logging::REDACTED),
        None => url.clone(),
    };
    let urls: Vec<_> = urls.iter().map(redact).collect();
    out.text("peer_urls", urls.join(","));
}

/// Describes the operations of a transaction that have run, or without a response, all of them.
pub(crate) fn txn(txn: &pb::TxnRequest, response: Option<&pb::TxnResponse>, out: &mut Fields) {
    let mut operations = Operations::default();
    operations.add_txn(txn, response);
    // A write whose comparisons held is the common case. Otherwise, the compared keys may be all that
    // the call has touched.
    let is_plain_write = operations.has_write && response.is_some_and(|it| it.succeeded);
    let own = if is_plain_write {
        &[][..]
    } else {
        &txn.compare
    };
    // Comparisons come last, so that they do not push writes out of the record.
    let nested = std::mem::take(&mut operations.nested_compares);
    for compare in own.iter().chain(nested) {
        operations.add("Compare", compare, None);
    }
    out.list("operations", &operations.listed);
    if operations.omitted > 0 {
        out.number("omitted_operations", operations.omitted);
    }
}

/// The operations of a transaction and of those nested in it.
#[derive(Default)]
struct Operations<'a> {
    listed: Vec<Fields>,
    omitted: i64,
    has_write: bool,
    /// The comparisons of the nested transactions, which are not in `listed` yet.
    nested_compares: Vec<&'a pb::Compare>,
}

impl<'a> Operations<'a> {
    fn add_txn(&mut self, txn: &'a pb::TxnRequest, response: Option<&pb::TxnResponse>) {
        let branches: [&[_]; 2] = match response {
            Some(response) if response.succeeded => [&txn.success, &[]],
            Some(_) => [&[], &txn.failure],
            None => [&txn.success, &txn.failure],
        };
        for (index, op) in branches.into_iter().flatten().enumerate() {
            let result = response.and_then(|txn| txn.responses.get(index)?.response.as_ref());
            match &op.request {
                Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) => {
                    self.has_write = true;
                }
                Some(Request::RequestTxn(m)) => self.nested_compares.extend(&m.compare),
                Some(Request::RequestRange(_)) | None => {}
            }
            match (&op.request, result) {
                (Some(Request::RequestPut(m)), _) => self.add("Put", m, result),
                (Some(Request::RequestRange(m)), _) => self.add("Range", m, result),
                (Some(Request::RequestDeleteRange(m)), _) => self.add("DeleteRange", m, result),
                (Some(Request::RequestTxn(m)), Some(Response::ResponseTxn(result))) => {
                    self.add_txn(m, Some(result));
                }
                (Some(Request::RequestTxn(m)), _) => self.add_txn(m, None),
                (None, _) => {}
            }
        }
    }

    fn add(&mut self, method: &str, message: &dyn Any, result: Option<&Response>) {
        if self.listed.len() == MAX_OPERATIONS {
            self.omitted += 1;
            return;
        }
        let mut fields = Fields::new();
        request(message, fields.text("method", method));
        if let Some(Response::ResponseDeleteRange(result)) = result {
            response(result, &mut fields);
        }
        self.listed.push(fields);
    }
}
