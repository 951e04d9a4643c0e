//! The KV service.

use std::future::Future;

use api::Error;
use api::etcdserverpb as pb;

use super::Caller;

/// The KV service.
pub trait Kv {
    /// Reads keys. The read is linearizable unless the request is marked serializable.
    fn range(
        &self,
        caller: &Caller,
        request: pb::RangeRequest,
    ) -> impl Future<Output = Result<pb::RangeResponse, Error>> + Send;

    /// Stores one key.
    fn put(
        &self,
        caller: &Caller,
        request: pb::PutRequest,
    ) -> impl Future<Output = Result<pb::PutResponse, Error>> + Send;

    /// Deletes keys.
    fn delete_range(
        &self,
        caller: &Caller,
        request: pb::DeleteRangeRequest,
    ) -> impl Future<Output = Result<pb::DeleteRangeResponse, Error>> + Send;

    /// Runs a transaction.
    fn txn(
        &self,
        caller: &Caller,
        request: pb::TxnRequest,
    ) -> impl Future<Output = Result<pb::TxnResponse, Error>> + Send;

    /// Compacts the history.
    fn compact(
        &self,
        request: pb::CompactionRequest,
    ) -> impl Future<Output = Result<pb::CompactionResponse, Error>> + Send;
}
