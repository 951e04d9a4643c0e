//! The Election service.

use std::sync::Arc;

use api::chunks::{Chunker, Owner, field_len};
use api::etcdserverpb as pb;
use api::v3electionpb as electionpb;
use bytes::Bytes;
use electionpb::LeaderKey;
use member_api::{Caller, Frontend};
use prost::Message as _;
use tonic::Status;
use watch::{Body, EventKind, WatchSpec};

use super::call::Call;
use super::frame;
use super::recipe::{self, WaitQueue};
use super::services::{ResponseSender, Services, single_message};
use super::tally::Tally;

impl<F: Frontend> Services<F> {
    /// Responds once the caller is the leader. A repeated call with the same lease is the same
    /// candidate, and updates its value immediately.
    pub(super) async fn campaign(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<electionpb::CampaignResponse, Status> {
        let request: electionpb::CampaignRequest = self.receive(call, tally).await?;
        let electionpb::CampaignRequest { name, lease, value } = request;
        let caller = &call.caller();
        let lease = self.session(caller, lease).await?;
        let queue = WaitQueue::new(&name);
        let key = queue.key(lease);
        let entered = self
            .recipe_txn(
                caller,
                recipe::if_created(
                    key.clone(),
                    0,
                    vec![recipe::put(key.clone(), value.clone(), lease)],
                    vec![recipe::read(recipe::get(key.clone()))],
                ),
            )
            .await?;
        let old = recipe::pair_read(&entered, 0);
        let leader = LeaderKey {
            name,
            key,
            rev: match old {
                Some(old) => old.create_revision(),
                None => recipe::revision(entered.header.as_ref()),
            },
            lease,
        };
        if old.is_some_and(|old| old.value_slice() != value)
            && let Err(status) = self.set_value(caller, &leader, value, lease).await
        {
            // A candidate that cannot update its value must not lead with the old one.
            self.cleanup_guard(caller, &leader.key, leader.rev)
                .run()
                .await;
            return Err(status);
        }
        self.wait_to_lead(caller, &queue, &leader).await?;
        Ok(electionpb::CampaignResponse {
            header: entered.header,
            leader: Some(leader),
        })
    }

    /// Waits for all earlier candidates to leave. A caller that disconnects, or whose member stops, resigns.
    /// After any other error it keeps its position and may campaign again. A candidate whose own key is
    /// gone by then has not won.
    async fn wait_to_lead(
        &self,
        caller: &Caller,
        queue: &WaitQueue,
        leader: &LeaderKey,
    ) -> Result<(), Status> {
        let caller = &self.member.pin_identity(caller).await;
        let guard = self.cleanup_guard(caller, &leader.key, leader.rev);
        let own = self
            .wait_for_turn(caller, queue, &leader.key, leader.rev)
            .await;
        if own.is_err() && self.stop.is_cancelled() {
            guard.run().await;
        } else {
            guard.disarm();
        }
        own?.map(drop)
            .ok_or_else(|| Status::unknown("election: session is expired"))
    }

    /// Updates the value of the leader or of a waiting candidate.
    pub(super) async fn proclaim(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<electionpb::ProclaimResponse, Status> {
        let request: electionpb::ProclaimRequest = self.receive(call, tally).await?;
        let leader = request.leader.ok_or_else(no_leader_key)?;
        let caller = &call.caller();
        let lease = self.session(caller, leader.lease).await?;
        let header = self
            .set_value(caller, &leader, request.value, lease)
            .await?;
        Ok(electionpb::ProclaimResponse { header })
    }

    async fn set_value(
        &self,
        caller: &Caller,
        leader: &LeaderKey,
        value: Bytes,
        lease: i64,
    ) -> Result<Option<pb::ResponseHeader>, Status> {
        let put = recipe::put(leader.key.clone(), value, lease);
        let request = recipe::if_created(leader.key.clone(), leader.rev, vec![put], Vec::new());
        let response = self.recipe_txn(caller, request).await?;
        if response.succeeded {
            Ok(response.header)
        } else {
            Err(Status::unknown("election: not leader"))
        }
    }

    /// Removes the caller from the election. Succeeds even if the caller is not a candidate.
    pub(super) async fn resign(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<electionpb::ResignResponse, Status> {
        let request: electionpb::ResignRequest = self.receive(call, tally).await?;
        let leader = request.leader.ok_or_else(no_leader_key)?;
        // As in etcd, a caller without a lease is granted one, even to resign.
        let caller = &call.caller();
        self.session(caller, leader.lease).await?;
        let response = self.recipe_txn(caller, resignation(&leader)).await?;
        Ok(electionpb::ResignResponse {
            header: response.header,
        })
    }

    /// Returns the current leader.
    pub(super) async fn leader(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<electionpb::LeaderResponse, Status> {
        let electionpb::LeaderRequest { name } = self.receive(call, tally).await?;
        let response = self
            .recipe_range(&call.caller(), WaitQueue::new(&name).first())
            .await?;
        let kv = response.kvs.into_iter().next();
        if kv.is_none() {
            return Err(Status::unknown("election: no leader"));
        }
        Ok(electionpb::LeaderResponse {
            header: response.header,
            kv,
        })
    }

    /// Streams each successive leader and each of its values. Sends nothing while there is no
    /// leader.
    pub(super) async fn observe(
        self: Arc<Self>,
        mut call: Call,
        out: ResponseSender,
    ) -> Result<(), Status> {
        let electionpb::LeaderRequest { name } = single_message(&mut call, &out.tally).await?;
        let queue = WaitQueue::new(&name);
        let mut caller = call.caller();
        let mut is_pinned = false;
        let mut last = None;
        loop {
            let response = self.recipe_range(&caller, queue.first()).await;
            if let Err(cause) = &response {
                // The client's error would hide a denial.
                out.tally.audit(|entry| entry.finish(Some(cause)));
            }
            let response = response.map_err(|_| closed_early())?;
            if !std::mem::replace(&mut is_pinned, true) {
                // Only now: the first read has checked the token, including its auth revision.
                caller = self.member.pin_identity(&caller).await;
            }
            let leading = match response.kvs.into_iter().next() {
                Some(kv) => Some(electionpb::LeaderResponse {
                    header: response.header,
                    kv: Some(kv),
                }),
                None => {
                    let next = recipe::revision(response.header.as_ref()) + 1;
                    self.next_candidate(&caller, &queue, next).await?
                }
            };
            let Some(leading) = leading else { continue };
            // After a compaction, the read finds the leader that was already reported.
            if leading.kv != last {
                send_leader(&out, leading.header, leading.kv.as_ref()).await;
            }
            last = self.observe_leader(&caller, leading, &out).await?;
        }
    }

    /// Waits for the first candidate to enter an empty queue. Returns `None` if that event is
    /// compacted.
    async fn next_candidate(
        &self,
        caller: &Caller,
        queue: &WaitQueue,
        start_revision: i64,
    ) -> Result<Option<electionpb::LeaderResponse>, Status> {
        let spec = queue.watch_puts(start_revision);
        let mut events = self.open_watch(caller, spec, closed_early).await?;
        loop {
            match self.next_watch_item(&mut events).await?.body {
                Body::Created | Body::Progress => {}
                Body::Events(events) => {
                    if let Some(event) = events.iter().next() {
                        let kv = event.kv.clone();
                        return Ok(Some(electionpb::LeaderResponse {
                            header: Some(self.header_at(kv.mod_revision())),
                            kv: Some(kv),
                        }));
                    }
                }
                Body::Compacted { .. } => return Ok(None),
                Body::Corrupt | Body::Rejected { .. } | Body::Canceled | Body::Interrupted => {
                    return Err(closed_early());
                }
            }
        }
    }

    /// Sends each new value of a leader until its key is deleted or the history is compacted.
    /// Returns the last value that the observer was sent.
    async fn observe_leader(
        &self,
        caller: &Caller,
        leading: electionpb::LeaderResponse,
        out: &ResponseSender,
    ) -> Result<Option<api::RawKv>, Status> {
        let mut last = leading.kv;
        let spec = WatchSpec {
            key: last.as_ref().map_or_default(api::RawKv::key),
            start_revision: recipe::revision(leading.header.as_ref()) + 1,
            ..WatchSpec::default()
        };
        let mut events = self.open_watch(caller, spec, closed_early).await?;
        loop {
            let item = self.next_watch_item(&mut events).await?;
            match item.body {
                Body::Created | Body::Progress => {}
                Body::Events(events) => {
                    for event in events.iter() {
                        if event.kind == EventKind::Delete {
                            return Ok(last);
                        }
                        last = Some(event.kv.clone());
                        send_leader(out, Some(self.header_at(item.revision)), last.as_ref()).await;
                    }
                }
                Body::Compacted { .. } => return Ok(last),
                Body::Corrupt | Body::Rejected { .. } | Body::Canceled | Body::Interrupted => {
                    return Err(closed_early());
                }
            }
        }
    }

    fn header_at(&self, revision: i64) -> pb::ResponseHeader {
        pb::ResponseHeader {
            revision,
            ..self.member.header()
        }
    }
}

/// Sends a `LeaderResponse`. A large value is not copied, so all observers share it.
async fn send_leader(
    out: &ResponseSender,
    header: Option<pb::ResponseHeader>,
    kv: Option<&api::RawKv>,
) {
    const KV_FIELD: u32 = 2;
    let head = electionpb::LeaderResponse { header, kv: None };
    let length = head.encoded_len() + kv.map_or(0, |kv| field_len(kv.encoded().len()));
    let mut chunks = Chunker::new(frame::HEADER_BYTES + length);
    chunks.put(&frame::header(length));
    chunks.put_message(&head);
    if let Some(kv) = kv {
        chunks.put_field(KV_FIELD, kv.encoded(), Owner::Shared);
    }
    while !chunks.is_finished() {
        out.outbox.send(chunks.take()).await;
    }
    out.tally.sent(length);
}

/// Returns a transaction that deletes the leader key if its create revision is unchanged.
fn resignation(leader: &LeaderKey) -> pb::TxnRequest {
    recipe::release(&leader.key, leader.rev)
}

fn no_leader_key() -> Status {
    Status::unknown("\"leader\" field must be provided")
}

fn closed_early() -> Status {
    Status::unknown("election: observe closed early")
}
