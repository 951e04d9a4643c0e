//! The proxy's KV service: cached and ordered reads, writes and transactions.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use api::etcdserverpb as pb;
use api::namespace::Namespace;
use api::{Error, TxnError};
use bytes::{Bytes, BytesMut};
use frontend::grpc::relay::CallInfo;
use http::HeaderMap;
use pb::request_op::Request;
use pb::response_op::Response;
use prost::Message;
use tonic::{Code, Status};

use super::cache::{Cache, Span};
use super::deep_txn;
use super::leasing::Leasing;
use crate::upstream::Upstream;

/// Decodes only the header of any response.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct OnlyHeader {
    #[prost(message, optional, tag = "1")]
    pub header: Option<pb::ResponseHeader>,
}

impl OnlyHeader {
    pub fn revision(response: &Bytes) -> i64 {
        let parsed = Self::decode(response.clone()).unwrap_or_default();
        parsed.header.map_or(0, |header| header.revision)
    }
}

/// Number of attempts per member for a read whose responses are too old.
const ORDERING_ATTEMPTS_PER_MEMBER: usize = 5;

/// `--experimental-serializable-ordering`: the newest revision returned to any client.
#[derive(Debug, Default)]
struct Order(AtomicI64);

/// The handler for KV calls.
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

    pub async fn range(&self, info: &CallInfo, request: Bytes) -> Result<Bytes, Status> {
        let mut range: pb::RangeRequest = decode(&request)?;
        let span = Span {
            key: range.key.clone(),
            end: range.range_end.clone(),
        };
        let serializable = range.serializable;
        let cache_key = cache_key(&mut range, &info.headers);
        range.serializable = serializable;
        let newest = self.order.as_ref().map_or(0, Order::newest);
        if serializable && let Some(response) = self.cache.get(&cache_key, newest) {
            return Ok(response);
        }
        if let Some(leasing) = &self.leasing
            && let Some(response) = leasing.read(info, &range).await
        {
            return Ok(response.encode_to_vec().into());
        }
        let request = if self.namespace.is_empty() {
            request
        } else {
            self.namespace.range(&mut range)?;
            range.encode_to_vec().into()
        };
        let response = self.forward_ordered(info, request).await?;
        let response = self.strip_namespace(response, Namespace::strip_range)?;
        let revision = OnlyHeader::revision(&response);
        self.cache.add(cache_key, span, response.clone(), revision);
        Ok(response)
    }

    pub async fn put(&self, info: &CallInfo, request: Bytes) -> Result<Bytes, Status> {
        let mut put: pb::PutRequest = decode(&request)?;
        let spans = vec![Span {
            key: put.key.clone(),
            end: Bytes::new(),
        }];
        let guard = self.invalidation_guard(spans.clone());
        if let Some(leasing) = &self.leasing {
            self.namespace.put(&mut put)?;
            let (header, response) = leasing.write(info, spans, Request::RequestPut(put)).await?;
            return self.finish_leased_write(guard, header, response);
        }
        let request = if self.namespace.is_empty() {
            request
        } else {
            self.namespace.put(&mut put)?;
            put.encode_to_vec().into()
        };
        let response = self.forward(info, request).await?;
        guard.done(&response);
        self.strip_namespace(response, Namespace::strip_put)
    }

    pub async fn delete_range(&self, info: &CallInfo, request: Bytes) -> Result<Bytes, Status> {
        let mut delete: pb::DeleteRangeRequest = decode(&request)?;
        let spans = vec![Span {
            key: delete.key.clone(),
            end: delete.range_end.clone(),
        }];
        let guard = self.invalidation_guard(spans.clone());
        if let Some(leasing) = &self.leasing {
            self.namespace.delete(&mut delete)?;
            let (header, response) = leasing
                .write(info, spans, Request::RequestDeleteRange(delete))
                .await?;
            return self.finish_leased_write(guard, header, response);
        }
        let request = if self.namespace.is_empty() {
            request
        } else {
            self.namespace.delete(&mut delete)?;
            delete.encode_to_vec().into()
        };
        let response = self.forward(info, request).await?;
        guard.done(&response);
        self.strip_namespace(response, Namespace::strip_delete)
    }

    pub async fn txn(&self, info: &CallInfo, request: Bytes) -> Result<Bytes, Status> {
        let mut txn = api::decode_txn(request.clone()).map_err(|error| match error {
            TxnError::TooDeep => Error::TooManyOps.into(),
            TxnError::Malformed(error) => malformed(&error),
        })?;
        let mut spans = Vec::new();
        collect_written_spans(&txn, &mut spans);
        let guard = self.invalidation_guard(spans.clone());
        if let Some(leasing) = self.leasing.as_ref()
            && !spans.is_empty()
        {
            self.namespace.txn(&mut txn)?;
            let (header, response) = leasing.write(info, spans, Request::RequestTxn(txn)).await?;
            return self.finish_leased_write(guard, header, response);
        }
        let request = if self.namespace.is_empty() {
            request
        } else {
            self.namespace.txn(&mut txn)?;
            txn.encode_to_vec().into()
        };
        let response = if spans.is_empty() {
            self.forward_ordered(info, request).await?
        } else {
            // A write must not be repeated, and the log has ordered it already.
            let response = self.forward(info, request).await?;
            if let Some(order) = &self.order {
                order
                    .0
                    .fetch_max(OnlyHeader::revision(&response), Ordering::Relaxed);
            }
            response
        };
        guard.done(&response);
        if self.namespace.is_empty() {
            return Ok(response);
        }
        let mut response = deep_txn::decode_response(&response)?;
        self.namespace.strip_txn(&mut response);
        Ok(response.encode_to_vec().into())
    }

    /// Builds the response to a write that was executed inside a leasing transaction.
    fn finish_leased_write(
        &self,
        guard: InvalidationGuard<'_>,
        header: pb::ResponseHeader,
        response: Response,
    ) -> Result<Bytes, Status> {
        let header = Some(header);
        let encoded = match response {
            Response::ResponsePut(mut put) => {
                put.header = header;
                self.namespace.strip_put(&mut put);
                put.encode_to_vec()
            }
            Response::ResponseDeleteRange(mut delete) => {
                delete.header = header;
                self.namespace.strip_delete(&mut delete);
                delete.encode_to_vec()
            }
            Response::ResponseTxn(mut txn) => {
                txn.header = header;
                self.namespace.strip_txn(&mut txn);
                txn.encode_to_vec()
            }
            Response::ResponseRange(_) => {
                return Err(Status::internal(
                    "grpcproxy: malformed response from member",
                ));
            }
        };
        let encoded: Bytes = encoded.into();
        guard.done(&encoded);
        Ok(encoded)
    }

    async fn forward(&self, info: &CallInfo, request: Bytes) -> Result<Bytes, Status> {
        let method = info.method;
        let headers = &info.headers;
        self.upstream
            .unary(method, headers, info.timeout, request)
            .await
    }

    /// With ordering enabled, repeats the call until its response is at least as new as all earlier
    /// ones.
    async fn forward_ordered(&self, info: &CallInfo, request: Bytes) -> Result<Bytes, Status> {
        let Some(order) = &self.order else {
            return self.forward(info, request).await;
        };
        let newest = order.newest();
        let attempts = ORDERING_ATTEMPTS_PER_MEMBER * self.upstream.member_count() + 1;
        for _ in 0..attempts {
            let response = self.forward(info, request.clone()).await?;
            let revision = OnlyHeader::revision(&response);
            if revision >= newest {
                order.0.fetch_max(revision, Ordering::Relaxed);
                return Ok(response);
            }
        }
        Err(Status::unknown(
            "etcdclient: no cluster members have a revision higher than the previously received revision",
        ))
    }

    /// Strips the namespace prefix from the keys in a response.
    fn strip_namespace<M: Message + Default>(
        &self,
        response: Bytes,
        strip: impl FnOnce(&Namespace, &mut M),
    ) -> Result<Bytes, Status> {
        if self.namespace.is_empty() {
            return Ok(response);
        }
        let mut parsed: M = decode(&response)?;
        strip(&self.namespace, &mut parsed);
        Ok(parsed.encode_to_vec().into())
    }

    fn invalidation_guard(&self, spans: Vec<Span>) -> InvalidationGuard<'_> {
        InvalidationGuard {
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

/// A guard for keys that are being written. It invalidates their cache entries whatever the
/// outcome.
struct InvalidationGuard<'a> {
    cache: &'a Cache,
    spans: Vec<Span>,
}

impl InvalidationGuard<'_> {
    fn done(mut self, response: &Bytes) {
        let spans = std::mem::take(&mut self.spans);
        if !spans.is_empty() {
            self.cache
                .invalidate(&spans, OnlyHeader::revision(response));
        }
    }
}

impl Drop for InvalidationGuard<'_> {
    fn drop(&mut self) {
        if !self.spans.is_empty() {
            self.cache.invalidate(&self.spans, 0);
        }
    }
}

/// Collects the keys that a transaction may change.
fn collect_written_spans(txn: &pb::TxnRequest, spans: &mut Vec<Span>) {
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
            Some(Request::RequestTxn(txn)) => collect_written_spans(txn, spans),
            Some(Request::RequestRange(_)) | None => {}
        }
    }
}

/// Builds the cache key of a read from the request and the caller's credentials.
fn cache_key(range: &mut pb::RangeRequest, headers: &HeaderMap) -> Bytes {
    range.serializable = true;
    let mut cache_key = BytesMut::with_capacity(range.encoded_len() + 64);
    for name in ["token", "authorization"] {
        let value = headers.get(name).map_or(&b""[..], |value| value.as_bytes());
        cache_key.extend_from_slice(&(value.len() as u32).to_be_bytes());
        cache_key.extend_from_slice(value);
    }
    cache_key.extend_from_slice(&range.encode_to_vec());
    cache_key.freeze()
}

pub(crate) fn decode<M: Message + Default>(bytes: &Bytes) -> Result<M, Status> {
    M::decode(bytes.clone()).map_err(|error| malformed(&error))
}

fn malformed(error: &prost::DecodeError) -> Status {
    let text = format!("grpc: error unmarshalling request: {error}");
    Status::new(Code::Internal, text)
}
