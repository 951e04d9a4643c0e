//! Keys: reads that may be remembered or must not go back, writes, transactions.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use api::etcdserverpb as pb;
use api::{Error, TxnError};
use bytes::{Bytes, BytesMut};
use frontend::grpc::relay::Asked;
use http::HeaderMap;
use pb::request_op::Request;
use pb::response_op::Response;
use prost::Message;
use tonic::{Code, Status};

use super::cache::{Cache, Span};
use super::leasing::Leasing;
use super::namespace::Namespace;
use crate::upstream::Upstream;

/// The part of any answer that tells its revision.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct OnlyHeader {
    #[prost(message, optional, tag = "1")]
    pub header: Option<pb::ResponseHeader>,
}

impl OnlyHeader {
    pub fn revision(answer: &Bytes) -> i64 {
        let parsed = Self::decode(answer.clone()).unwrap_or_default();
        parsed.header.map_or(0, |header| header.revision)
    }
}

/// How often a read is tried per member while they answer with the past.
const ORDER_ROUNDS: usize = 5;

/// `--experimental-serializable-ordering`: the newest revision that was answered.
#[derive(Debug, Default)]
struct Order(AtomicI64);

/// Who answers the KV service.
pub(crate) struct Kv {
    upstream: Arc<Upstream>,
    namespace: Namespace,
    cache: Arc<Cache>,
    order: Option<Order>,
    leasing: Option<Arc<Leasing>>,
}

impl Kv {
    pub fn new(
        upstream: Arc<Upstream>,
        namespace: Namespace,
        cache: Arc<Cache>,
        ordered: bool,
        leasing: Option<Arc<Leasing>>,
    ) -> Self {
        Self {
            upstream,
            namespace,
            cache,
            order: ordered.then(Order::default),
            leasing,
        }
    }

    /// Drops the keys that are served without a permission check.
    pub fn forget_owned_keys(&self) {
        if let Some(leasing) = &self.leasing {
            leasing.forget_all();
        }
    }

    pub async fn range(&self, asked: &Asked, request: Bytes) -> Result<Bytes, Status> {
        let mut range: pb::RangeRequest = decode(&request)?;
        let span = Span {
            key: range.key.clone(),
            end: range.range_end.clone(),
        };
        let serializable = range.serializable;
        let question = question(&mut range, &asked.headers);
        range.serializable = serializable;
        let newest = self.order.as_ref().map_or(0, Order::newest);
        if serializable && let Some(answer) = self.cache.get(&question, newest) {
            return Ok(answer);
        }
        if let Some(leasing) = &self.leasing
            && let Some(answer) = leasing.read(asked, &range).await
        {
            return Ok(answer.encode_to_vec().into());
        }
        let request = if self.namespace.is_empty() {
            request
        } else {
            self.namespace.range(&mut range)?;
            range.encode_to_vec().into()
        };
        let answer = self.ordered(asked, request).await?;
        let answer = self.shown(answer, Namespace::range_answer)?;
        let revision = OnlyHeader::revision(&answer);
        self.cache.add(question, span, answer.clone(), revision);
        Ok(answer)
    }

    pub async fn put(&self, asked: &Asked, request: Bytes) -> Result<Bytes, Status> {
        let mut put: pb::PutRequest = decode(&request)?;
        let spans = vec![Span {
            key: put.key.clone(),
            end: Bytes::new(),
        }];
        let change = self.change(spans.clone());
        if let Some(leasing) = &self.leasing {
            self.namespace.put(&mut put)?;
            let written = leasing.write(asked, spans, Request::RequestPut(put));
            return self.written(change, written.await?);
        }
        let request = if self.namespace.is_empty() {
            request
        } else {
            self.namespace.put(&mut put)?;
            put.encode_to_vec().into()
        };
        let answer = self.ask(asked, request).await?;
        change.done(&answer);
        self.shown(answer, Namespace::put_answer)
    }

    pub async fn delete_range(&self, asked: &Asked, request: Bytes) -> Result<Bytes, Status> {
        let mut delete: pb::DeleteRangeRequest = decode(&request)?;
        let spans = vec![Span {
            key: delete.key.clone(),
            end: delete.range_end.clone(),
        }];
        let change = self.change(spans.clone());
        if let Some(leasing) = &self.leasing {
            self.namespace.delete(&mut delete)?;
            let written = leasing.write(asked, spans, Request::RequestDeleteRange(delete));
            return self.written(change, written.await?);
        }
        let request = if self.namespace.is_empty() {
            request
        } else {
            self.namespace.delete(&mut delete)?;
            delete.encode_to_vec().into()
        };
        let answer = self.ask(asked, request).await?;
        change.done(&answer);
        self.shown(answer, Namespace::delete_answer)
    }

    pub async fn txn(&self, asked: &Asked, request: Bytes) -> Result<Bytes, Status> {
        let mut txn = api::decode_txn(request.clone()).map_err(|error| match error {
            TxnError::TooDeep => Error::TooManyOps.into(),
            TxnError::Malformed(error) => malformed(&error),
        })?;
        let mut spans = Vec::new();
        changed(&txn, &mut spans);
        let change = self.change(spans.clone());
        if let Some(leasing) = self.leasing.as_ref().filter(|_| !spans.is_empty()) {
            self.namespace.txn(&mut txn)?;
            let written = leasing.write(asked, spans, Request::RequestTxn(txn));
            return self.written(change, written.await?);
        }
        let request = if self.namespace.is_empty() {
            request
        } else {
            self.namespace.txn(&mut txn)?;
            txn.encode_to_vec().into()
        };
        let answer = self.ordered(asked, request).await?;
        change.done(&answer);
        self.shown(answer, Namespace::txn_answer)
    }

    /// The answer to a change that was made as a part of a transaction.
    fn written(
        &self,
        change: Change<'_>,
        (header, response): (pb::ResponseHeader, Response),
    ) -> Result<Bytes, Status> {
        let header = Some(header);
        let answer = match response {
            Response::ResponsePut(mut put) => {
                put.header = header;
                self.namespace.put_answer(&mut put);
                put.encode_to_vec()
            }
            Response::ResponseDeleteRange(mut delete) => {
                delete.header = header;
                self.namespace.delete_answer(&mut delete);
                delete.encode_to_vec()
            }
            Response::ResponseTxn(mut txn) => {
                txn.header = header;
                self.namespace.txn_answer(&mut txn);
                txn.encode_to_vec()
            }
            Response::ResponseRange(_) => {
                return Err(Status::internal("a member gave a malformed answer"));
            }
        };
        let answer: Bytes = answer.into();
        change.done(&answer);
        Ok(answer)
    }

    async fn ask(&self, asked: &Asked, request: Bytes) -> Result<Bytes, Status> {
        let (method, headers) = (asked.method, &asked.headers);
        self.upstream
            .unary(method, headers, asked.timeout, request)
            .await
    }

    /// Asks until the answer is not older than one that somebody got before.
    async fn ordered(&self, asked: &Asked, request: Bytes) -> Result<Bytes, Status> {
        let Some(order) = &self.order else {
            return self.ask(asked, request).await;
        };
        let newest = order.newest();
        let attempts = ORDER_ROUNDS * self.upstream.member_count() + 1;
        for _ in 0..attempts {
            let answer = self.ask(asked, request.clone()).await?;
            let revision = OnlyHeader::revision(&answer);
            if revision >= newest {
                order.0.fetch_max(revision, Ordering::Relaxed);
                return Ok(answer);
            }
        }
        Err(Status::unknown(
            "etcdclient: no cluster members have a revision higher than the previously received revision",
        ))
    }

    /// An answer as clients shall see it.
    fn shown<M: Message + Default>(
        &self,
        answer: Bytes,
        show: impl FnOnce(&Namespace, &mut M),
    ) -> Result<Bytes, Status> {
        if self.namespace.is_empty() {
            return Ok(answer);
        }
        let mut parsed: M = decode(&answer)?;
        show(&self.namespace, &mut parsed);
        Ok(parsed.encode_to_vec().into())
    }

    fn change(&self, spans: Vec<Span>) -> Change<'_> {
        Change {
            cache: &self.cache,
            spans,
        }
    }
}

impl Order {
    fn newest(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Keys that are being changed. Whatever becomes of it, what was remembered of them is forgotten in the end.
struct Change<'a> {
    cache: &'a Cache,
    spans: Vec<Span>,
}

impl Change<'_> {
    fn done(mut self, answer: &Bytes) {
        let spans = std::mem::take(&mut self.spans);
        if !spans.is_empty() {
            self.cache.forget(&spans, OnlyHeader::revision(answer));
        }
    }
}

impl Drop for Change<'_> {
    fn drop(&mut self) {
        if !self.spans.is_empty() {
            self.cache.forget(&self.spans, 0);
        }
    }
}

/// Collects the keys that a transaction may change.
fn changed(txn: &pb::TxnRequest, spans: &mut Vec<Span>) {
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Request::RequestPut(put)) => spans.push(Span {
                key: put.key.clone(),
                end: Bytes::new(),
            }),
            Some(Request::RequestDeleteRange(delete)) => spans.push(Span {
                key: delete.key.clone(),
                end: delete.range_end.clone(),
            }),
            Some(Request::RequestTxn(txn)) => changed(txn, spans),
            Some(Request::RequestRange(_)) | None => {}
        }
    }
}

/// What tells a read from all that may have another answer: what is read, and who reads.
fn question(range: &mut pb::RangeRequest, headers: &HeaderMap) -> Bytes {
    range.serializable = true;
    let mut question = BytesMut::with_capacity(range.encoded_len() + 64);
    for name in ["token", "authorization"] {
        let value = headers.get(name).map_or(&b""[..], |value| value.as_bytes());
        question.extend_from_slice(&(value.len() as u32).to_be_bytes());
        question.extend_from_slice(value);
    }
    question.extend_from_slice(&range.encode_to_vec());
    question.freeze()
}

pub(crate) fn decode<M: Message + Default>(bytes: &Bytes) -> Result<M, Status> {
    M::decode(bytes.clone()).map_err(|error| malformed(&error))
}

fn malformed(error: &prost::DecodeError) -> Status {
    let text = format!("grpc: error unmarshalling request: {error}");
    Status::new(Code::Internal, text)
}
