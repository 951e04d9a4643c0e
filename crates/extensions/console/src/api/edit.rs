//! Changing a key, provided that it is still as the user saw it.

use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use bytes::Bytes;
use http::StatusCode;
use member_api::{Caller, Frontend};
use serde::Deserialize;
use serde_json::json;

use crate::Console;
use crate::wire::{Binary, Failure, Response};

#[derive(Deserialize)]
pub(super) struct Put {
    pub key: Binary,
    value: Binary,
    /// The revision of the value to replace; 0 for a new key.
    mod_revision: i64,
}

#[derive(Deserialize)]
pub(super) struct Delete {
    pub key: Binary,
    mod_revision: i64,
}

impl<F: Frontend> Console<F> {
    pub(super) async fn put(&self, caller: &Caller, request: Put) -> Response {
        let put = Request::RequestPut(PutRequest {
            key: request.key.0.clone(),
            value: request.value.0,
            // An edit must not make an expiring key permanent.
            ignore_lease: request.mod_revision != 0,
            ..PutRequest::default()
        });
        self.swap(caller, request.key.0, request.mod_revision, put)
            .await
    }

    pub(super) async fn delete(&self, caller: &Caller, request: Delete) -> Response {
        let delete = Request::RequestDeleteRange(DeleteRangeRequest {
            key: request.key.0.clone(),
            ..DeleteRangeRequest::default()
        });
        self.swap(caller, request.key.0, request.mod_revision, delete)
            .await
    }

    async fn swap(
        &self,
        caller: &Caller,
        key: Bytes,
        mod_revision: i64,
        change: Request,
    ) -> Response {
        if !self.options.allows_edits {
            let message = "the console is read-only without --enable-console-edit";
            return Err(Failure::new(StatusCode::FORBIDDEN, message));
        }
        if key.is_empty() {
            return Err(api::Error::EmptyKey.into());
        }
        if self.member.is_learner() {
            return Err(api::Error::NotSupportedForLearner.into());
        }
        if !self.member.has_leader() {
            return Err(api::Error::NoLeader.into());
        }
        let is_put = matches!(change, Request::RequestPut(_));
        let txn = TxnRequest {
            compare: vec![Compare {
                result: CompareResult::Equal.into(),
                target: CompareTarget::Mod.into(),
                key,
                target_union: Some(TargetUnion::ModRevision(mod_revision)),
                ..Compare::default()
            }],
            success: vec![RequestOp {
                request: Some(change),
            }],
            failure: Vec::new(),
        };
        if is_put {
            self.member.check_quota(apply::txn_cost(&txn)).await?;
        }
        let response = self.member.txn(caller, txn).await?;
        if !response.succeeded {
            let message = "the key has changed since it was read; nothing was written";
            return Err(Failure::new(StatusCode::CONFLICT, message));
        }
        Ok(json!({ "revision": response.header.map(|header| header.revision) }))
    }
}
