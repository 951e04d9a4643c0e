//! The proxy's method dispatch. Calls without special handling are forwarded unchanged.

use std::sync::Arc;

use api::etcdserverpb as pb;
use api::namespace::Namespace;
use api::v3electionpb::LeaderResponse;
use bytes::Bytes;
use client::Encoded;
use frontend::grpc::relay::{CallInfo, Relay, Requests, Responses};
use member_api::method::Method;
use pb::request_op::Request;
use prost::Message as _;
use tonic::{Code, Status};

use super::cache::{Cache, Span};
use super::decode;
use super::kv::{Kv, OnlyHeader};
use super::lease;
use super::registry::Registry;
use crate::upstream::{MemberStream, Upstream};
use crate::watch::WatchService;

/// Maximum number of times that a server stream is restarted before its first response.
const MAX_STREAM_RESTARTS: u32 = 100;

/// The client API as the proxy serves it.
pub(crate) struct Service {
    pub upstream: Arc<Upstream>,
    pub namespace: Namespace,
    pub kv: Kv,
    pub cache: Arc<Cache>,
    pub watchers: Arc<WatchService>,
    pub registry: Arc<Registry>,
    /// `--experimental-enable-grpc-logging`.
    pub logs_calls: bool,
}

impl Relay for Service {
    async fn unary(&self, info: &CallInfo, request: Bytes) -> Result<Bytes, Status> {
        let length = request.len();
        let response = match info.method {
            Method::Range => self.kv.range(info, request).await,
            Method::Put => self.kv.put(info, request).await,
            Method::DeleteRange => self.kv.delete_range(info, request).await,
            Method::Txn => self.kv.txn(info, request).await,
            Method::LeaseTimeToLive if !self.namespace.is_empty() => {
                let response = self.forward(info, request).await;
                response.and_then(|response| self.time_to_live(&response))
            }
            // The responses would show the keys of all namespaces.
            Method::Top | Method::Usage | Method::StoredRange if !self.namespace.is_empty() => Err(
                Status::unimplemented("grpc-proxy does not serve this call with --namespace"),
            ),
            Method::MemberList => match self.registry.members() {
                Some(members) => Ok(members.encode_to_vec().into()),
                None => self.forward(info, request).await,
            },
            method if may_change_reads(method) => {
                let response = self.forward(info, request).await;
                let revision = response.as_ref().map_or(0, OnlyHeader::revision);
                self.cache.invalidate(&[Span::everything()], revision);
                if method == Method::AuthEnable {
                    self.kv.forget_owned_keys();
                }
                response
            }
            _ => self.forward(info, request).await,
        };
        if self.logs_calls {
            log_call(info, length, &response);
        }
        response
    }

    fn is_list(&self, method: Method, request: &Bytes) -> bool {
        match method {
            Method::Range => decode(request).is_ok_and(|range| reads_many(&range)),
            Method::Txn => api::decode_txn(request.clone()).is_ok_and(|txn| txn_reads_many(&txn)),
            _ => false,
        }
    }

    async fn stream(
        self: Arc<Self>,
        info: CallInfo,
        requests: Requests,
        responses: Responses,
    ) -> Result<(), Status> {
        if self.logs_calls {
            tracing::info!(method = name(&info), "started streaming call");
        }
        match info.method {
            Method::Watch => self.watchers.serve(info.headers, requests, responses).await,
            Method::LeaseKeepAlive => {
                lease::serve(&self.upstream, &info.headers, requests, responses).await
            }
            _ => self.server_stream(&info, requests, responses).await,
        }
    }
}

impl Service {
    async fn forward(&self, info: &CallInfo, request: Bytes) -> Result<Bytes, Status> {
        let method = info.method;
        let headers = &info.headers;
        self.upstream
            .unary(method, headers, info.timeout, request)
            .await
    }

    fn time_to_live(&self, response: &Bytes) -> Result<Bytes, Status> {
        let mut response: pb::LeaseTimeToLiveResponse = decode(response)?;
        response.keys = self.namespace.keys(response.keys);
        Ok(response.encode_to_vec().into())
    }

    /// Forwards a server-streaming call.
    async fn server_stream(
        &self,
        info: &CallInfo,
        mut requests: Requests,
        out: Responses,
    ) -> Result<(), Status> {
        let Some(mut request) = requests.next().await? else {
            return Err(Status::new(Code::Internal, "unexpected EOF"));
        };
        let in_namespace = info.method == Method::RangeStream && !self.namespace.is_empty();
        if in_namespace {
            let mut range: pb::RangeRequest = decode(&request)?;
            self.namespace.range(&mut range)?;
            request = range.encode_to_vec().into();
        }
        let request = Encoded(request);
        let mut stream = MemberStream::new(&self.upstream, info.method, &info.headers)?;
        stream.send_last(&request);
        // Observe begins with the current leader, so it can start over at another member.
        let is_observe = info.method == Method::Observe;
        let mut restarts = 0;
        let mut observed = None;
        loop {
            let has_begun = is_observe && (restarts > 0 || observed.is_some());
            let mut response = match unless_ended_early(stream.next().await, has_begun) {
                Ok(Some(response)) => response,
                Ok(None) => return Ok(()),
                Err(status) => {
                    if stream.has_responded() && !is_observe
                        || !(stream.is_retryable(&status) || failed_to_resume(&status, restarts))
                        || restarts == MAX_STREAM_RESTARTS
                    {
                        return Err(status);
                    }
                    restarts += 1;
                    stream.restart();
                    stream.send_last(&request);
                    continue;
                }
            };
            if is_observe {
                restarts = 0;
                let leader = decode::<LeaderResponse>(&response)?.kv;
                if leader == observed {
                    continue;
                }
                observed = leader;
            }
            if in_namespace {
                let mut range: pb::RangeStreamResponse = decode(&response)?;
                if let Some(part) = &mut range.range_response {
                    self.namespace.strip_range(part);
                }
                response = range.encode_to_vec().into();
            }
            out.send(&response).await;
        }
    }
}

/// Returns whether a member has failed the first read of an Observe that was moved to it, as one
/// does that lacks a quorum or is stopping. On a stream that was not just moved, the same status
/// more likely hides a denial, which the client must see at once.
fn failed_to_resume(status: &Status, restarts: u32) -> bool {
    restarts > 0 && status.message() == "election: observe closed early"
}

/// Turns the end of an Observe that `has_begun` into an error that is retried. etcd ends it with
/// the status OK if a read fails, and the client would silently miss all later leaders.
fn unless_ended_early(
    next: Result<Option<Bytes>, Status>,
    has_begun: bool,
) -> Result<Option<Bytes>, Status> {
    match next {
        Ok(None) if has_begun => Err(Status::new(Code::Unavailable, "the member ended the call")),
        other => other,
    }
}

/// Returns whether a Range may return many keys. Locks and elections read only the first key of a
/// range, and must not queue behind lists.
fn reads_many(range: &pb::RangeRequest) -> bool {
    !range.range_end.is_empty() && !range.count_only && range.limit != 1
}

fn txn_reads_many(txn: &pb::TxnRequest) -> bool {
    let mut ops = txn.success.iter().chain(&txn.failure);
    ops.any(|op| match &op.request {
        Some(Request::RequestRange(range)) => reads_many(range),
        Some(Request::RequestTxn(txn)) => txn_reads_many(txn),
        _ => false,
    })
}

/// Returns whether a forwarded call may change the result of a read, by changing keys or
/// permissions.
fn may_change_reads(method: Method) -> bool {
    match method {
        Method::Authenticate | Method::AuthStatus | Method::Leader => false,
        Method::LeaseRevoke | Method::Compact => true,
        _ => matches!(
            method.info().service,
            "etcdserverpb.Auth" | "v3lockpb.Lock" | "v3electionpb.Election"
        ),
    }
}

fn name(call: &CallInfo) -> String {
    let info = call.method.info();
    format!("/{}/{}", info.service, info.name)
}

fn log_call(info: &CallInfo, length: usize, response: &Result<Bytes, Status>) {
    let code = response.as_ref().err().map_or(Code::Ok, Status::code);
    tracing::info!(
        method = name(info),
        "request-size" = length,
        "response-size" = response.as_ref().map_or(0, Bytes::len),
        code = ?code,
        "finished unary call"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_observer_outlasts_a_member_that_ends_the_call_without_an_error() {
        let status = unless_ended_early(Ok(None), true).unwrap_err();
        assert_eq!(status.code(), Code::Unavailable);
        assert!(matches!(unless_ended_early(Ok(None), false), Ok(None)));
    }

    #[test]
    fn a_moved_observer_outlasts_a_member_that_cannot_read() {
        let closed = Status::unknown("election: observe closed early");
        assert!(failed_to_resume(&closed, 1));
        assert!(!failed_to_resume(&closed, 0));
        assert!(!failed_to_resume(&Status::permission_denied("denied"), 1));
    }
}
