//! The KV service.

use api::etcdserverpb as pb;
use service::{Frontend, Requirement};
use tonic::Status;

use super::body::ResponseBody;
use super::call::Call;
use super::chunks::RangeChunks;
use super::frame;
use super::services::{Needs, Services};
use super::tally::Tally;
use super::{trace, validate};

impl<F: Frontend> Services<F> {
    pub(super) async fn range_body(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<ResponseBody, Status> {
        let request = self
            .receive_with(call, tally, |range: &pb::RangeRequest| {
                if range.serializable {
                    Needs::LocalData
                } else {
                    Needs::Cluster
                }
            })
            .await?;
        validate::range(&request)?;
        let span = trace::range(tally, &request);
        let response = self.member.range(&call.caller(), request).await?;
        drop(span);
        tally.record_counts(response.count, false);
        Ok(match RangeChunks::try_new(response) {
            Ok(chunks) => {
                frame::check_sendable(chunks.message_length())?;
                tally.sent(chunks.message_length());
                ResponseBody::chunks(chunks)
            }
            Err(small) => {
                let encoded = frame::encode(&small);
                tally.sent(encoded.len() - frame::HEADER_BYTES);
                ResponseBody::message(encoded)
            }
        })
    }

    pub(super) async fn put(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::PutResponse, Status> {
        let request: pb::PutRequest = self.receive(call, tally).await?;
        self.member.check_quota(apply::put_cost(&request))?;
        validate::put(&request)?;
        let span = trace::put(tally, &request);
        let result = self.member.put(&call.caller(), request).await;
        trace::finish(span);
        Ok(result?)
    }

    pub(super) async fn delete_range(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::DeleteRangeResponse, Status> {
        let request = self.receive(call, tally).await?;
        validate::delete_range(&request)?;
        let span = trace::delete_range(tally, &request);
        let result = self.member.delete_range(&call.caller(), request).await;
        trace::finish(span);
        let response = result?;
        tally.record_counts(response.deleted, false);
        Ok(response)
    }

    pub(super) async fn txn(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::TxnResponse, Status> {
        let request: pb::TxnRequest = self.receive(call, tally).await?;
        self.member.check_quota(apply::txn_cost(&request))?;
        validate::txn(&request, self.settings.max_txn_ops)?;
        let span = trace::txn(tally, &request);
        let result = self.member.txn(&call.caller(), request).await;
        trace::finish(span);
        let response = result?;
        tally.record_counts(0, response.succeeded);
        Ok(response)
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
