//! Which calls the proxy takes part in; all others it hands on as they are.

use std::sync::Arc;

use api::etcdserverpb as pb;
use bytes::Bytes;
use client::Encoded;
use frontend::grpc::relay::{Answers, Asked, Relay, Requests};
use pb::request_op::Request;
use prost::Message as _;
use service::method::Method;
use tonic::{Code, Status};

use super::cache::{Cache, Span};
use super::decode;
use super::kv::{Kv, OnlyHeader};
use super::lease;
use super::namespace::Namespace;
use super::registry::Registry;
use crate::upstream::{MemberStream, Upstream};
use crate::watch::Hub;

/// How often a server stream is started again while no response has arrived.
const MAX_STREAM_RESTARTS: u32 = 100;

/// The client API as the proxy serves it.
pub(crate) struct Service {
    pub upstream: Arc<Upstream>,
    pub namespace: Namespace,
    pub kv: Kv,
    pub cache: Arc<Cache>,
    pub watchers: Arc<Hub>,
    pub registry: Arc<Registry>,
    /// `--experimental-enable-grpc-logging`.
    pub logs_calls: bool,
}

impl Relay for Service {
    async fn unary(&self, asked: &Asked, request: Bytes) -> Result<Bytes, Status> {
        let length = request.len();
        let answer = match asked.method {
            Method::Range => self.kv.range(asked, request).await,
            Method::Put => self.kv.put(asked, request).await,
            Method::DeleteRange => self.kv.delete_range(asked, request).await,
            Method::Txn => self.kv.txn(asked, request).await,
            Method::LeaseTimeToLive if !self.namespace.is_empty() => {
                let answer = self.pass(asked, request).await;
                answer.and_then(|answer| self.time_to_live(&answer))
            }
            Method::MemberList => match self.registry.members() {
                Some(members) => Ok(members.encode_to_vec().into()),
                None => self.pass(asked, request).await,
            },
            method if may_change_reads(method) => {
                let answer = self.pass(asked, request).await;
                let revision = answer.as_ref().map_or(0, OnlyHeader::revision);
                self.cache.forget(&[Span::everything()], revision);
                if method == Method::AuthEnable {
                    self.kv.forget_owned_keys();
                }
                answer
            }
            _ => self.pass(asked, request).await,
        };
        if self.logs_calls {
            log_call(asked, length, &answer);
        }
        answer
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
        asked: Asked,
        requests: Requests,
        answers: Answers,
    ) -> Result<(), Status> {
        if self.logs_calls {
            tracing::info!(method = name(&asked), "started streaming call");
        }
        match asked.method {
            Method::Watch => self.watchers.serve(asked.headers, requests, answers).await,
            Method::LeaseKeepAlive => {
                lease::serve(&self.upstream, &asked.headers, requests, answers).await
            }
            _ => self.many(&asked, requests, answers).await,
        }
    }
}

impl Service {
    async fn pass(&self, asked: &Asked, request: Bytes) -> Result<Bytes, Status> {
        let (method, headers) = (asked.method, &asked.headers);
        self.upstream
            .unary(method, headers, asked.timeout, request)
            .await
    }

    fn time_to_live(&self, answer: &Bytes) -> Result<Bytes, Status> {
        let mut answer: pb::LeaseTimeToLiveResponse = decode(answer)?;
        answer.keys = self.namespace.keys(answer.keys);
        Ok(answer.encode_to_vec().into())
    }

    /// A call with one request and many answers.
    async fn many(
        &self,
        asked: &Asked,
        mut requests: Requests,
        out: Answers,
    ) -> Result<(), Status> {
        let Some(mut request) = requests.next().await? else {
            return Err(Status::new(Code::Internal, "unexpected EOF"));
        };
        let in_namespace = asked.method == Method::RangeStream && !self.namespace.is_empty();
        if in_namespace {
            let mut range: pb::RangeRequest = decode(&request)?;
            self.namespace.range(&mut range)?;
            request = range.encode_to_vec().into();
        }
        let request = Encoded(request);
        let mut stream = MemberStream::new(&self.upstream, asked.method, &asked.headers)?;
        stream.send_last(&request);
        let mut restarts = 0;
        loop {
            let mut answer = match stream.next().await {
                Ok(Some(answer)) => answer,
                Ok(None) => return Ok(()),
                Err(status) => {
                    if stream.has_responded()
                        || !stream.is_retryable(&status)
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
            if in_namespace {
                let mut range: pb::RangeStreamResponse = decode(&answer)?;
                if let Some(part) = &mut range.range_response {
                    self.namespace.range_answer(part);
                }
                answer = range.encode_to_vec().into();
            }
            out.send(&answer).await;
        }
    }
}

/// Locks and elections read the first key of a range; those reads must not queue behind lists.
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

/// Whether a call that is handed on as it is may change what some read is answered: keys, or who may read them.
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

fn name(asked: &Asked) -> String {
    let info = asked.method.info();
    format!("/{}/{}", info.service, info.name)
}

fn log_call(asked: &Asked, length: usize, answer: &Result<Bytes, Status>) {
    let code = answer.as_ref().err().map_or(Code::Ok, Status::code);
    tracing::info!(
        method = name(asked),
        "request-size" = length,
        "response-size" = answer.as_ref().map_or(0, Bytes::len),
        code = ?code,
        "finished unary call"
    );
}
