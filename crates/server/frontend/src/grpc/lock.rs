//! The Lock service.

use api::etcdserverpb as pb;
use api::v3lockpb as lockpb;
use bytes::Bytes;
use member_api::{Caller, Frontend};
use tonic::Status;

use super::call::Call;
use super::recipe::{self, WaitQueue, recipe_status};
use super::services::Services;
use super::tally::Tally;
use super::validate;

impl<F: Frontend> Services<F> {
    /// Responds once the caller holds the lock. A repeated call with the same lease refers to the
    /// same lock.
    pub(super) async fn lock(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<lockpb::LockResponse, Status> {
        let request: lockpb::LockRequest = self.receive(call, tally).await?;
        let caller = call.caller();
        let lease = self.session(&caller, request.lease).await?;
        let queue = WaitQueue::new(&request.name);
        let key = queue.key(lease);
        let entered = self
            .recipe_txn(
                &caller,
                recipe::if_created(
                    key.clone(),
                    0,
                    vec![
                        recipe::put(key.clone(), Bytes::new(), lease),
                        recipe::read(queue.first()),
                    ],
                    vec![
                        recipe::read(recipe::get(key.clone())),
                        recipe::read(queue.first()),
                    ],
                ),
            )
            .await?;
        let created = if entered.succeeded {
            recipe::revision(entered.header.as_ref())
        } else {
            recipe::pair_read(&entered, 0).map_or(0, api::RawKv::create_revision)
        };
        let holder = recipe::pair_read(&entered, 1).map(api::RawKv::create_revision);
        let header = if holder.is_none_or(|holder| holder == created) {
            entered.header
        } else {
            self.wait_for_lock(&caller, &queue, &key, created).await?
        };
        Ok(lockpb::LockResponse { header, key })
    }

    /// Waits for all earlier waiters to leave, then checks that the caller's key still exists.
    async fn wait_for_lock(
        &self,
        caller: &Caller,
        queue: &WaitQueue,
        key: &Bytes,
        created: i64,
    ) -> Result<Option<pb::ResponseHeader>, Status> {
        let caller = &self.member.pin_identity(caller).await;
        let guard = self.cleanup_guard(caller, key, created);
        let own = self.wait_for_turn(caller, queue, key, created).await;
        if own.is_err() {
            guard.run().await;
        } else {
            guard.disarm();
        }
        let own = own?.ok_or_else(|| Status::unknown("mutex: session is expired"))?;
        Ok(own.header)
    }

    /// Deletes the lock key regardless of its owner. Succeeds even if the key does not exist.
    pub(super) async fn unlock(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<lockpb::UnlockResponse, Status> {
        let lockpb::UnlockRequest { key } = self.receive(call, tally).await?;
        let request = pb::DeleteRangeRequest {
            key,
            ..Default::default()
        };
        validate::delete_range(&request).map_err(recipe_status)?;
        let response = self
            .member
            .delete_range(&call.caller(), request)
            .await
            .map_err(recipe_status)?;
        Ok(lockpb::UnlockResponse {
            header: response.header,
        })
    }
}
