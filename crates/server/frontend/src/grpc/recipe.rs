//! Wait queue of leased keys, shared by the Lock and Election services.
//!
//! Each waiter puts a key under `<name>/`. The key with the lowest create revision holds the lock
//! or the leadership, and every other waiter watches for the deletion of its predecessor. A client
//! could do the same with transactions and watches, so the errors are those that a client-side
//! recipe would report.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use api::Error;
use api::etcdserverpb as pb;
use bytes::{Bytes, BytesMut};
use member_api::{Caller, Frontend, Requirement};
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::range_request::{SortOrder, SortTarget};
use pb::request_op::Request as Op;
use pb::response_op::Response as Outcome;
use tonic::Status;
use watch::{Body, Filters, StreamConfig, StreamReceiver, WatchItem, WatchSpec};

use super::services::Services;
use super::validate;

/// TTL of the lease that is granted to a caller without one. This lease is never renewed.
const DEFAULT_LEASE_TTL_SECONDS: i64 = 60;
/// Maximum number of attempts to delete a waiter's key while the auth revision or the leader keeps changing.
const MAX_CLEANUP_ATTEMPTS: usize = 100;

/// The key range `<name>/`.
#[derive(Debug)]
pub(super) struct WaitQueue {
    prefix: Bytes,
    end: Bytes,
}

impl WaitQueue {
    /// Returns the queue for `name`. Locks and elections share one namespace.
    pub fn new(name: &[u8]) -> Self {
        Self {
            prefix: [name, b"/"].concat().into(),
            // The byte after the slash.
            end: [name, b"0"].concat().into(),
        }
    }

    /// Returns the key for a lease: the prefix and the unpadded hexadecimal ID, with a minus sign
    /// if it is negative.
    pub fn key(&self, lease: i64) -> Bytes {
        let sign = if lease < 0 { "-" } else { "" };
        let id = format!("{sign}{:x}", lease.unsigned_abs());
        let mut key = BytesMut::from(&self.prefix[..]);
        key.extend_from_slice(id.as_bytes());
        key.freeze()
    }

    /// Returns a request for the key at the head of the queue.
    pub fn first(&self) -> pb::RangeRequest {
        self.range_one(SortOrder::Ascend)
    }

    /// Returns a request for the predecessor of the key created at `revision`.
    fn predecessor(&self, revision: i64) -> pb::RangeRequest {
        pb::RangeRequest {
            max_create_revision: revision - 1,
            ..self.range_one(SortOrder::Descend)
        }
    }

    fn range_one(&self, order: SortOrder) -> pb::RangeRequest {
        pb::RangeRequest {
            key: self.prefix.clone(),
            range_end: self.end.clone(),
            limit: 1,
            sort_order: order as i32,
            sort_target: SortTarget::Create as i32,
            ..Default::default()
        }
    }

    /// Returns a watch for all puts in the queue.
    pub fn watch_puts(&self, start_revision: i64) -> WatchSpec {
        WatchSpec {
            key: self.prefix.clone(),
            end: self.end.clone(),
            start_revision,
            filters: Filters {
                no_delete: true,
                ..Filters::default()
            },
            ..WatchSpec::default()
        }
    }
}

/// Returns a request for one key.
pub(super) fn get(key: Bytes) -> pb::RangeRequest {
    pb::RangeRequest {
        key,
        ..Default::default()
    }
}

/// Returns a transaction operation that reads `range`.
pub(super) fn read(range: pb::RangeRequest) -> pb::RequestOp {
    op(Op::RequestRange(range))
}

/// Returns a transaction operation that puts a key attached to `lease`.
pub(super) fn put(key: Bytes, value: Bytes, lease: i64) -> pb::RequestOp {
    op(Op::RequestPut(pb::PutRequest {
        key,
        value,
        lease,
        ..Default::default()
    }))
}

/// Returns a transaction operation that deletes a key.
fn delete(key: Bytes) -> pb::RequestOp {
    op(Op::RequestDeleteRange(pb::DeleteRangeRequest {
        key,
        ..Default::default()
    }))
}

fn op(request: Op) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(request),
    }
}

/// Returns a transaction that runs `success` if the key has this create revision (0: the key does
/// not exist), and `failure` otherwise.
pub(super) fn if_created(
    key: Bytes,
    revision: i64,
    success: Vec<pb::RequestOp>,
    failure: Vec<pb::RequestOp>,
) -> pb::TxnRequest {
    let compare = pb::Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Create as i32,
        key,
        range_end: Bytes::new(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
    };
    pb::TxnRequest {
        compare: vec![compare],
        success,
        failure,
    }
}

/// Returns a transaction that deletes a key if it still has this create revision.
pub(super) fn release(key: &Bytes, created: i64) -> pb::TxnRequest {
    if_created(key.clone(), created, vec![delete(key.clone())], Vec::new())
}

/// Returns the first pair that the transaction's operation at `index` read.
pub(super) fn pair_read(txn: &pb::TxnResponse, index: usize) -> Option<&api::RawKv> {
    match &txn.responses.get(index)?.response {
        Some(Outcome::ResponseRange(range)) => range.kvs.first(),
        _ => None,
    }
}

/// Returns the revision of a response header, or 0 without one.
pub(super) fn revision(header: Option<&pb::ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

/// Converts an error into a status with the usual message but code `Unknown`. Deadline,
/// cancellation, shutdown and prefix limit errors keep their codes, because clients act on them.
pub(super) fn recipe_status(error: Error) -> Status {
    match error {
        Error::DeadlineExceeded | Error::ContextCanceled | Error::Stopped => error.into(),
        error if error.text().starts_with(member_api::PREFIX_LIMIT_EXCEEDED) => error.into(),
        error => Status::unknown(error.to_string()),
    }
}

impl<F: Frontend> Services<F> {
    /// Returns the caller's lease, or grants a new one if `lease` is 0.
    pub(super) async fn session(&self, caller: &Caller, lease: i64) -> Result<i64, Status> {
        if lease != 0 {
            return Ok(lease);
        }
        let request = pb::LeaseGrantRequest {
            ttl: DEFAULT_LEASE_TTL_SECONDS,
            id: 0,
        };
        let granted = async {
            self.member.check_quota(apply::Quota::LEASE_COST).await?;
            self.member.lease_grant(caller, request).await
        };
        Ok(granted.await.map_err(recipe_status)?.id)
    }

    /// Runs a transaction with the same checks as a client's Txn request.
    pub(super) async fn recipe_txn(
        &self,
        caller: &Caller,
        request: pb::TxnRequest,
    ) -> Result<pb::TxnResponse, Status> {
        let response = async {
            self.member.check_quota(apply::txn_cost(&request)).await?;
            validate::txn(&request, self.settings.max_txn_ops)?;
            self.member.txn(caller, request).await
        };
        response.await.map_err(recipe_status)
    }

    /// Returns a guard that deletes `key` if it still has the create revision `created`.
    pub(super) fn cleanup_guard(&self, caller: &Caller, key: &Bytes, created: i64) -> CleanupGuard {
        let member = Arc::clone(&self.member);
        let caller = caller.clone();
        let request = release(key, created);
        let failover_time = 3 * self.settings.election_timeout;
        CleanupGuard::new(async move {
            let caller = member.pin_identity(&caller).await;
            let delete = || member.txn(&caller, request.clone());
            // No client is left to retry after an auth change, or if the deletion is lost with its
            // leader. The comparison makes a second deletion harmless.
            for _ in 0..MAX_CLEANUP_ATTEMPTS {
                match tokio::time::timeout(failover_time, delete()).await {
                    Ok(Err(Error::AuthOldRevision | Error::TimeoutLeaderFail)) => {}
                    Ok(result) => return result.map(drop),
                    Err(_) => break,
                }
            }
            delete().await.map(drop)
        })
    }

    /// Reads a range, retrying after a leader change.
    pub(super) async fn recipe_range(
        &self,
        caller: &Caller,
        request: pb::RangeRequest,
    ) -> Result<pb::RangeResponse, Status> {
        loop {
            match self.member.range(caller, request.clone()).await {
                // A failover must not cost a waiter its position.
                Err(Error::LeaderChanged) => {}
                response => {
                    let response = response.map_err(recipe_status)?;
                    self.metrics.mvcc.ranges.inc();
                    return Ok(response);
                }
            }
        }
    }

    /// Reads the caller's own key. Returns `None` if the key created at `created` is gone: a key
    /// that was created again has a later position in the queue.
    async fn read_own(
        &self,
        caller: &Caller,
        key: &Bytes,
        created: i64,
    ) -> Result<Option<pb::RangeResponse>, Status> {
        let own = self.recipe_range(caller, get(key.clone())).await?;
        let exists = own.kvs.iter().any(|kv| kv.create_revision() == created);
        Ok(exists.then_some(own))
    }

    /// Waits until the `key` created at revision `created` has no predecessor, and then
    /// [reads](Self::read_own) it.
    pub(super) async fn wait_for_turn(
        &self,
        caller: &Caller,
        queue: &WaitQueue,
        key: &Bytes,
        created: i64,
    ) -> Result<Option<pb::RangeResponse>, Status> {
        loop {
            let response = self
                .recipe_range(caller, queue.predecessor(created))
                .await?;
            let Some(predecessor) = response.kvs.first() else {
                return self.read_own(caller, key, created).await;
            };
            let next = revision(response.header.as_ref()) + 1;
            self.wait_deleted(caller, predecessor.key(), next).await?;
        }
    }

    /// Waits until `key` is deleted at or after `start_revision`. May return early, so the caller
    /// must check again.
    async fn wait_deleted(
        &self,
        caller: &Caller,
        key: Bytes,
        start_revision: i64,
    ) -> Result<(), Status> {
        let spec = WatchSpec {
            key,
            start_revision,
            filters: Filters {
                no_put: true,
                ..Filters::default()
            },
            ..WatchSpec::default()
        };
        let lost = || Status::unknown("lost watcher waiting for delete");
        let mut events = self.open_watch(caller, spec, lost).await?;
        loop {
            match self.next_watch_item(&mut events).await?.body {
                Body::Created | Body::Progress => {}
                Body::Events(_) | Body::Compacted { .. } | Body::Corrupt => return Ok(()),
                Body::Rejected { .. } | Body::Canceled | Body::Interrupted => {
                    return Err(lost());
                }
            }
        }
    }

    /// Opens a watch stream with one watcher. `denied` builds the error for a caller without
    /// permission.
    pub(super) async fn open_watch(
        &self,
        caller: &Caller,
        spec: WatchSpec,
        denied: impl FnOnce() -> Status,
    ) -> Result<StreamReceiver, Status> {
        let need = Requirement::Watch(&spec.key, &spec.end);
        if self.member.authorize(caller, need).await.is_err() {
            return Err(denied());
        }
        let (control, receiver) = self.member.watch_hub().stream(StreamConfig::default());
        // A stream's first request is always accepted, unless the hub has shut down.
        control.create(spec).map_err(|_| Error::Stopped)?;
        Ok(receiver)
    }

    /// Returns the next item of a watch stream, or an error at shutdown.
    pub(super) async fn next_watch_item(
        &self,
        events: &mut StreamReceiver,
    ) -> Result<WatchItem, Status> {
        tokio::select! {
            item = events.recv() => item.ok_or_else(|| Error::Stopped.into()),
            () = self.stop.cancelled() => Err(Error::Stopped.into()),
        }
    }
}

/// A drop guard that removes a waiter's key if the call is canceled or fails while it waits.
///
/// The cleanup runs in a separate task, so that its proposal is not withdrawn when the caller leaves.
/// It calls the member directly, and so is never refused early.
pub(super) struct CleanupGuard(Option<Work>);

type Work = Pin<Box<dyn Future<Output = Result<(), Error>> + Send>>;

impl CleanupGuard {
    /// Creates a guard that spawns `work` when dropped.
    pub fn new(work: impl Future<Output = Result<(), Error>> + Send + 'static) -> Self {
        Self(Some(Box::pin(work)))
    }

    /// Disarms the guard, so that the caller keeps its key.
    pub fn disarm(mut self) {
        self.0 = None;
    }

    /// Runs the cleanup before the call fails. A graceful stop waits for calls but not for tasks, and the
    /// client's retry must not lose its key to a late cleanup.
    pub async fn run(mut self) {
        if let Some(task) = self.spawn() {
            // The task has logged its error.
            let _ = task.await;
        }
    }

    fn spawn(&mut self) -> Option<tokio::task::JoinHandle<()>> {
        let work = self.0.take()?;
        // Without a runtime the member has stopped. The key is deleted when its lease expires.
        let runtime = tokio::runtime::Handle::try_current().ok()?;
        Some(runtime.spawn(threads::task(async {
            if let Err(error) = work.await {
                tracing::warn!(%error, "failed to delete the key of a caller that has left");
            }
        })))
    }
}

impl Drop for CleanupGuard {
    fn drop(&mut self) {
        self.spawn();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_end_with_the_lease_in_hexadecimal() {
        let cases: [(&[u8], i64, &[u8]); 5] = [
            (b"lk", 255, b"lk/ff"),
            (b"", 1, b"/1"),
            (b"a/b\xff", -7, b"a/b\xff/-7"),
            (b"n", i64::MAX, b"n/7fffffffffffffff"),
            (b"n", i64::MIN, b"n/-8000000000000000"),
        ];
        for (name, lease, expected) in cases {
            assert_eq!(WaitQueue::new(name).key(lease), expected);
        }
    }

    #[test]
    fn queue_covers_the_name_prefix() {
        let first = WaitQueue::new(b"n").first();
        assert_eq!(
            (&first.key[..], &first.range_end[..]),
            (&b"n/"[..], &b"n0"[..])
        );
        assert_eq!(first.limit, 1);
        assert_eq!(WaitQueue::new(b"n").predecessor(9).max_create_revision, 8);
    }

    #[test]
    fn errors_keep_their_message_with_code_unknown() {
        let status = recipe_status(Error::LeaseNotFound);
        assert_eq!(status.code(), tonic::Code::Unknown);
        assert_eq!(status.message(), "etcdserver: requested lease not found");
        assert_eq!(
            recipe_status(Error::DeadlineExceeded).code(),
            tonic::Code::DeadlineExceeded
        );
    }

    #[test]
    fn prefix_limit_keeps_its_code() {
        let code = api::Code::ResourceExhausted;
        let error = Error::other(code, member_api::PREFIX_LIMIT_EXCEEDED);
        assert_eq!(recipe_status(error).code(), code);
    }

    #[tokio::test]
    async fn guard_runs_on_drop_unless_disarmed() {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        drop(CleanupGuard::new(async move {
            let _ = sender.send(());
            Ok(())
        }));
        assert_eq!(receiver.await, Ok(()));
        let (sender, receiver) = tokio::sync::oneshot::channel();
        CleanupGuard::new(async move {
            let _ = sender.send(());
            Ok(())
        })
        .disarm();
        assert!(receiver.await.is_err());
    }
}
