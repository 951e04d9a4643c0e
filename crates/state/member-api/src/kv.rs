//! The KV service.

use std::future::Future;

use api::etcdserverpb as pb;
use api::{Error, RawKv};

use super::partial::{fill_list, fill_txn};
use super::{Caller, DeferredRange, Partial};

/// Returns whether both branches of a transaction contain only ranges.
pub fn is_read_only(txn: &pb::TxnRequest) -> bool {
    let mut ops = txn.success.iter().chain(&txn.failure);
    ops.all(|op| matches!(op.request, Some(pb::request_op::Request::RequestRange(_))))
}

/// Returns whether both branches of a transaction contain only serializable ranges, or nothing.
pub fn is_serializable(txn: &pb::TxnRequest) -> bool {
    use pb::request_op::Request::RequestRange;
    let mut ops = txn.success.iter().chain(&txn.failure);
    ops.all(|op| matches!(&op.request, Some(RequestRange(range)) if range.serializable))
}

/// The KV service.
pub trait Kv: Sync {
    /// Reads keys. The read is linearizable unless the request is marked serializable.
    fn begin_range(
        &self,
        caller: &Caller,
        request: pb::RangeRequest,
    ) -> impl Future<Output = Result<Partial<pb::RangeResponse>, Error>> + Send;

    /// Like [`Kv::begin_range`], but returns the whole response.
    fn range(
        &self,
        caller: &Caller,
        request: pb::RangeRequest,
    ) -> impl Future<Output = Result<pb::RangeResponse, Error>> + Send {
        async move {
            let Partial { mut response, rest } = self.begin_range(caller, request).await?;
            fill_list(self, &mut response.kvs, &rest).await?;
            Ok(response)
        }
    }

    /// Stores one key.
    fn put(
        &self,
        caller: &Caller,
        request: pb::PutRequest,
    ) -> impl Future<Output = Result<pb::PutResponse, Error>> + Send;

    /// Deletes keys.
    fn begin_delete_range(
        &self,
        caller: &Caller,
        request: pb::DeleteRangeRequest,
    ) -> impl Future<Output = Result<Partial<pb::DeleteRangeResponse>, Error>> + Send;

    /// Like [`Kv::begin_delete_range`], but returns the whole response.
    fn delete_range(
        &self,
        caller: &Caller,
        request: pb::DeleteRangeRequest,
    ) -> impl Future<Output = Result<pb::DeleteRangeResponse, Error>> + Send {
        async move {
            let Partial { mut response, rest } = self.begin_delete_range(caller, request).await?;
            fill_list(self, &mut response.prev_kvs, &rest).await?;
            Ok(response)
        }
    }

    /// Runs a transaction.
    fn begin_txn(
        &self,
        caller: &Caller,
        request: pb::TxnRequest,
    ) -> impl Future<Output = Result<Partial<pb::TxnResponse>, Error>> + Send;

    /// Like [`Kv::begin_txn`], but returns the whole response.
    fn txn(
        &self,
        caller: &Caller,
        request: pb::TxnRequest,
    ) -> impl Future<Output = Result<pb::TxnResponse, Error>> + Send {
        async move {
            let Partial { mut response, rest } = self.begin_txn(caller, request).await?;
            fill_txn(self, &mut response, &rest).await?;
            Ok(response)
        }
    }

    /// Returns the next pairs of a [`Partial`] response. A batch may be empty, so the caller counts
    /// the pairs. Fails with `Unavailable` if the member has abandoned the response.
    fn read_deferred(
        &self,
        range: &DeferredRange,
    ) -> impl Future<Output = Result<Vec<RawKv>, Error>> + Send;

    /// Runs a read of the store on a thread that may wait for the disk. A store without a disk can
    /// run it at once.
    fn read_from_disk<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, Error>> + Send {
        std::future::ready(Ok(read()))
    }

    /// Compacts the history.
    fn compact(
        &self,
        request: pb::CompactionRequest,
    ) -> impl Future<Output = Result<pb::CompactionResponse, Error>> + Send;
}
