//! The KV service.

use std::sync::Arc;

use api::chunks::CHUNK_BYTES;
use api::etcdserverpb as pb;
use http::Response;
use member_api::{Frontend, Partial, Requirement, Rest};
use tonic::Status;

use super::body::ResponseBody;
use super::call::Call;
use super::chunks::{Chunks, Encoder};
use super::frame;
use super::layout::HasPairs;
use super::services::{Needs, Services};
use super::tally::Tally;
use super::{trace, validate};

impl<F: Frontend> Services<F> {
    pub(super) async fn range(&self, call: Box<Call>) -> Response<ResponseBody> {
        self.unary_body(call, async |call, tally| self.range_body(call, tally).await)
            .await
    }

    pub(super) async fn delete_range(&self, call: Box<Call>) -> Response<ResponseBody> {
        self.unary_body(call, async |call, tally| {
            self.delete_range_body(call, tally).await
        })
        .await
    }

    pub(super) async fn txn(&self, call: Box<Call>) -> Response<ResponseBody> {
        self.unary_body(call, async |call, tally| self.txn_body(call, tally).await)
            .await
    }

    /// Returns the body for a response, which is sent in chunks if it is large. `read` is the call,
    /// unless it may have written.
    pub(super) fn body(
        &self,
        partial: Partial<impl HasPairs + 'static>,
        tally: &Tally,
        read: Option<&Call>,
    ) -> Result<ResponseBody, Status> {
        tally.audit(|entry| entry.response(&partial.response));
        if partial.rest == Rest::None && partial.response.encoded_len() <= CHUNK_BYTES {
            let encoded = frame::encode(&partial.response);
            tally.sent(encoded.len() - frame::HEADER_BYTES);
            return Ok(ResponseBody::message(encoded));
        }
        let encoder = Encoder::new(partial)?;
        tally.sent(encoder.message_length());
        let agent = read.and_then(|call| call.header("user-agent"));
        let is_go = agent.is_some_and(|agent| agent.windows(8).any(|part| part == b"grpc-go/"));
        let chunks = Chunks::new(encoder, Arc::clone(&self.member));
        Ok(ResponseBody::chunks(chunks.resetting_if_unavailable(is_go)))
    }

    async fn range_body(&self, call: &mut Call, tally: &Tally) -> Result<ResponseBody, Status> {
        let is_local = |range: &_| validate::range(range).is_err();
        let request = self
            .receive_or_refuse(call, tally, Needs::of_range, is_local)
            .await?;
        validate::range(&request)?;
        let span = trace::range(tally, &request);
        let partial = self.member.begin_range(&call.caller(), request).await?;
        drop(span);
        tally.record_counts(partial.response.count, false);
        self.body(partial, tally, Some(call))
    }

    pub(super) async fn put(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::PutResponse, Status> {
        let is_local = |put: &_| validate::put(put).is_err();
        let request = self
            .receive_or_refuse(call, tally, |_| Needs::Cluster, is_local)
            .await?;
        self.member.check_quota(apply::put_cost(&request)).await?;
        validate::put(&request)?;
        let span = trace::put(tally, &request);
        let result = self.member.put(&call.caller(), request).await;
        trace::finish(span);
        Ok(result?)
    }

    async fn delete_range_body(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<ResponseBody, Status> {
        let is_local = |delete: &_| validate::delete_range(delete).is_err();
        let request = self
            .receive_or_refuse(call, tally, |_| Needs::Cluster, is_local)
            .await?;
        validate::delete_range(&request)?;
        let span = trace::delete_range(tally, &request);
        let result = self
            .member
            .begin_delete_range(&call.caller(), request)
            .await;
        trace::finish(span);
        let partial = result?;
        tally.record_counts(partial.response.deleted, false);
        self.body(partial, tally, None)
    }

    async fn txn_body(&self, call: &mut Call, tally: &Tally) -> Result<ResponseBody, Status> {
        let is_local = |txn: &_| {
            member_api::is_serializable(txn)
                || validate::txn(txn, self.settings.max_txn_ops).is_err()
        };
        let request = self
            .receive_or_refuse(call, tally, |_| Needs::Cluster, is_local)
            .await?;
        self.member.check_quota(apply::txn_cost(&request)).await?;
        validate::txn(&request, self.settings.max_txn_ops)?;
        let span = trace::txn(tally, &request);
        let is_read = member_api::is_read_only(&request);
        let result = self.member.begin_txn(&call.caller(), request).await;
        trace::finish(span);
        let partial = result?;
        tally.record_counts(0, partial.response.succeeded);
        self.body(partial, tally, is_read.then_some(call))
    }

    pub(super) async fn compact(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::CompactionResponse, Status> {
        let request = self.receive(call, tally).await?;
        self.member
            .authorize(&call.caller(), Requirement::Root)
            .await?;
        let span = trace::compact(tally, &request);
        let result = self.member.compact(request).await;
        trace::finish(span);
        Ok(result?)
    }
}
