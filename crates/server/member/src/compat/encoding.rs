//! Encoding of proposals for old members. They crash on entry types that they do not know, and
//! ignore fields that they do not know.

use std::time::Duration;

use api::etcdserverpb as pb;
use apply::{Op, Request};
use auth::AuthOp;
use bytes::Bytes;
use membership::{LegacyRequest, Version};
use pb::compare::{CompareResult, CompareTarget};
use pb::request_op::Request as RequestOp;

use super::Baseline;
use crate::Runtime;

/// How long an unsupported request waits for the cluster version to rise. The leader raises it
/// shortly after the last old member is gone.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often such a request checks the cluster version.
const UPGRADE_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A feature of a request, and the first release that applies it correctly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Feature {
    since: Version,
    name: &'static str,
}

fn feature(is_used: bool, since: Version, name: &'static str) -> Option<Feature> {
    is_used.then_some(Feature { since, name })
}

impl Baseline {
    /// Encodes a request in a form that all members understand.
    pub(crate) async fn encode(
        &self,
        request: &Request,
        runtime: &(dyn Runtime + 'static),
    ) -> Result<Bytes, api::Error> {
        if self.is_old() {
            // Boxed, because this is rare and would enlarge the future of every request.
            return Box::pin(self.encode_for_baseline(request, runtime)).await;
        }
        Ok(apply::encode(request))
    }

    async fn encode_for_baseline(
        &self,
        request: &Request,
        runtime: &(dyn Runtime + 'static),
    ) -> Result<Bytes, api::Error> {
        if let Some(feature) = newest_feature(&request.op) {
            self.require(feature.since, feature.name, runtime).await?;
        }
        let legacy = as_v2_request(&request.op).filter(|_| self.get() < Version::V3_5);
        Ok(legacy.map_or_else(
            || apply::encode(request),
            |legacy| legacy.encode(request.id).into(),
        ))
    }

    /// Fails unless the baseline is at least `since`, or gets there shortly.
    pub(super) async fn require(
        &self,
        since: Version,
        feature: &str,
        runtime: &(dyn Runtime + 'static),
    ) -> Result<(), api::Error> {
        let began = runtime.now();
        while self.get() < since {
            if self.release < since || runtime.since(began) > UPGRADE_TIMEOUT {
                tracing::warn!(
                    feature,
                    "required-version" = since.short(),
                    "cluster-version" = self.get().short(),
                    "rejected a request that the cluster version does not support"
                );
                return Err(api::Error::NotCapable);
            }
            runtime.sleep(UPGRADE_POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Returns the v2 request with which releases before 3.5 log this operation, if they use one.
fn as_v2_request(op: &Op) -> Option<LegacyRequest> {
    match op {
        Op::ClusterMemberAttrSet(set) => {
            let attributes = set.member_attributes.clone().unwrap_or_default();
            Some(LegacyRequest::SetAttributes {
                member_id: set.member_id,
                name: attributes.name,
                client_urls: attributes.client_urls,
            })
        }
        // All members have reported at least this version, so from 3.5 on they know the v3 form.
        Op::ClusterVersionSet(set) => {
            let version = set.ver.parse().ok().filter(|to| *to < Version::V3_5);
            version.map(LegacyRequest::SetVersion)
        }
        _ => None,
    }
}

/// Returns the newest feature that an operation uses, or `None` if etcd 3.0 has them all.
fn newest_feature(op: &Op) -> Option<Feature> {
    match op {
        Op::Put(put) => put_feature(put),
        Op::Txn(txn) => txn_feature(txn),
        // A restart of these releases loses such a lease.
        Op::LeaseGrant(grant) => feature(
            grant.id < 0 || grant.id == i64::MAX,
            Version::V3_5,
            "negative or maximal lease ID",
        ),
        Op::LeaseCheckpoint(_) => feature(true, Version::V3_4, "lease checkpoint"),
        Op::Alarm(alarm) => alarm_feature(alarm),
        Op::DowngradeInfoSet(_) => feature(true, Version::V3_5, "downgrade"),
        Op::DowngradeVersionTest => feature(true, Version::V3_6, "downgrade test"),
        Op::Auth(op) => auth_feature(op),
        _ => None,
    }
}

fn put_feature(put: &pb::PutRequest) -> Option<Feature> {
    let is_used = put.ignore_value || put.ignore_lease;
    feature(is_used, Version::V3_2, "ignore_value or ignore_lease")
}

fn txn_feature(txn: &pb::TxnRequest) -> Option<Feature> {
    let old_targets = CompareTarget::Version as i32..=CompareTarget::Value as i32;
    let of_compares = txn.compare.iter().flat_map(|compare| {
        let is_not_equal = compare.result == CompareResult::NotEqual as i32;
        let is_lease = !old_targets.contains(&compare.target);
        let is_range = !compare.range_end.is_empty();
        [
            feature(is_not_equal, Version::V3_1, "NOT_EQUAL compare"),
            feature(is_lease, Version::V3_3, "lease compare"),
            feature(is_range, Version::V3_3, "range compare"),
        ]
    });
    let operations = txn.success.iter().chain(&txn.failure);
    // The features inside a nested transaction are no newer than nesting itself.
    let of_operations = operations.map(|operation| match &operation.request {
        Some(RequestOp::RequestPut(put)) => put_feature(put),
        Some(RequestOp::RequestTxn(_)) => feature(true, Version::V3_3, "nested transaction"),
        _ => None,
    });
    of_compares.chain(of_operations).max().flatten()
}

fn alarm_feature(alarm: &pb::AlarmRequest) -> Option<Feature> {
    let is_raised = alarm.action == pb::alarm_request::AlarmAction::Activate as i32;
    match pb::AlarmType::try_from(alarm.alarm) {
        Ok(pb::AlarmType::Nospace) => None,
        Ok(pb::AlarmType::Corrupt) => feature(is_raised, Version::V3_3, "CORRUPT alarm"),
        Ok(pb::AlarmType::None) => feature(is_raised, Version::V3_5, "alarm without a type"),
        Err(_) => feature(is_raised, Version::V3_6, "alarm of an unknown type"),
    }
}

fn auth_feature(op: &AuthOp) -> Option<Feature> {
    match op {
        AuthOp::Enable(_) => feature(true, Version::V3_1, "authentication"),
        AuthOp::Status(_) => feature(true, Version::V3_5, "auth status"),
        // Old members would give the user the empty password.
        AuthOp::UserAdd(add) if !add.hashed_password.is_empty() => {
            feature(true, Version::V3_5, "password hash")
        }
        AuthOp::UserChangePassword(change) if !change.hashed_password.is_empty() => {
            feature(true, Version::V3_5, "password hash")
        }
        AuthOp::UserAdd(add) => feature(
            add.options.is_some_and(|options| options.no_password),
            Version::V3_4,
            "user without a password",
        ),
        _ => None,
    }
}
