//! The Lease service.

use std::sync::Arc;
use std::time::Instant;

use api::etcdserverpb as pb;
use http::Response;
use http2::ReceivedData;
use member_api::Frontend;
use prost::Message as _;
use tonic::Status;

use super::body::{InlineResponder, ResponseBody};
use super::call::Call;
use super::frame::{self, BoundaryFlag};
use super::services::Services;
use super::single_renewal::SingleRenewal;
use super::stream::OpenStream;
use super::tally::Tally;
use super::trace;

impl<F: Frontend> Services<F> {
    pub(super) async fn lease_grant(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::LeaseGrantResponse, Status> {
        let request = self.receive(call, tally).await?;
        self.member.check_quota(apply::Quota::LEASE_COST).await?;
        let mut span = trace::lease_grant(tally, &request);
        let result = self.member.lease_grant(&call.caller(), request).await;
        if let Ok(response) = &result {
            trace::granted(&mut span, response);
        }
        trace::finish(span);
        Ok(result?)
    }

    pub(super) async fn lease_revoke(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::LeaseRevokeResponse, Status> {
        let request = self.receive(call, tally).await?;
        Ok(self.member.lease_revoke(&call.caller(), request).await?)
    }

    pub(super) async fn lease_time_to_live(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::LeaseTimeToLiveResponse, Status> {
        let request = self.receive(call, tally).await?;
        Ok(self
            .member
            .lease_time_to_live(&call.caller(), request)
            .await?)
    }

    pub(super) async fn lease_leases(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::LeaseLeasesResponse, Status> {
        let pb::LeaseLeasesRequest {} = self.receive(call, tally).await?;
        let leases = self
            .member
            .lease_leases(&call.caller())
            .await?
            .into_iter()
            .map(|id| pb::LeaseStatus { id })
            .collect();
        Ok(pb::LeaseLeasesResponse {
            header: Some(self.member.header()),
            leases,
        })
    }

    /// Serves a LeaseKeepAlive stream.
    pub(super) fn keep_alive_stream(self: Arc<Self>, call: Box<Call>) -> Response<ResponseBody> {
        match self.open_stream(&call) {
            Ok(opened) => Response::new(SingleRenewal::body(opened, call)),
            Err(rejection) => *rejection,
        }
    }

    /// Records a renewal that a fast path has served, with the sizes of its request and response.
    pub(super) fn count_renewal(
        &self,
        tally: &Tally,
        origin: &watch::Origin,
        at: Instant,
        received: usize,
        sent: usize,
    ) {
        tally.received(received);
        self.metrics.lease.renewed();
        tally.sent(sent);
        self.record_keep_alive(origin, at, received, sent);
    }
}

impl<F: Frontend> OpenStream<F> {
    /// Returns the body that serves the remaining requests of a keep-alive stream.
    pub fn keep_alive_body(self, mut call: Box<Call>) -> ResponseBody {
        let renewals = InlineRenewals {
            services: Arc::clone(&self.services),
            tally: Arc::clone(&self.tally),
            boundary: call.messages.boundary_flag(),
            origin: self.services.origin(&call),
        };
        let body = self.body(*call, Services::lease_keep_alive);
        body.running_ahead()
            .with_inline_responder(Box::new(renewals))
    }
}

/// Maximum size of a framed keep-alive response, which consists of six integers.
const MAX_KEEP_ALIVE_RESPONSE_BYTES: usize = 96;

/// Renews leases inline as requests arrive, provided that no other member has to be contacted.
struct InlineRenewals<F> {
    services: Arc<Services<F>>,
    tally: Arc<Tally>,
    boundary: BoundaryFlag,
    origin: watch::Origin,
}

impl<F: Frontend> InlineRenewals<F> {
    fn renew(&self, message: &[u8], at: Instant, out: &mut Vec<u8>) -> Option<()> {
        let request = pb::LeaseKeepAliveRequest::decode(message).ok()?;
        let services = &self.services;
        // The header reflects the state before the renewal.
        let state = services.member.header();
        let id = request.id;
        let start = out.len();
        let header = None;
        let ttl = services.member.lease_renew_now(id, at)?;
        frame::put_header(out, 0);
        services.headers.put(state.revision, state.raft_term, out);
        pb::LeaseKeepAliveResponse { header, id, ttl }.encode_raw(out);
        frame::fill_header(&mut out[start..]);
        let length = out.len() - start - frame::HEADER_BYTES;
        services.count_renewal(&self.tally, &self.origin, at, message.len(), length);
        Some(())
    }
}

impl<F: Frontend> InlineResponder for InlineRenewals<F> {
    fn respond(
        &mut self,
        ReceivedData { data, at }: ReceivedData<'_>,
        room: usize,
        out: &mut Vec<u8>,
    ) -> usize {
        if self.boundary.is_set()
            && room >= MAX_KEEP_ALIVE_RESPONSE_BYTES
            && let Some(message) = frame::first_complete_message(data)
            && self.renew(message, at, out).is_some()
        {
            frame::HEADER_BYTES + message.len()
        } else {
            0
        }
    }
}
