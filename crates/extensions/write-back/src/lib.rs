//! The rules for writing earlier values back into a running cluster.
//!
//! `etcdctl undelete` takes the values from the cluster's history, and `etcdutl backup diff` from
//! the backups. Both follow these rules:
//!
//! 1. A value is written only if its key is still as the tool has seen it ([`GuardedPut`]). A repeated
//!    write therefore changes nothing.
//! 2. A key that had a lease returns only on request ([`Rules::admits`]). It gets the same lease, so
//!    the cluster refuses it if that has ended.
//! 3. Kubernetes objects are checked for conflicts, and written in order ([`Rules::plan`]).
//!
//! Architecture invariant: this crate does not know where the values come from, and sends no request.

pub mod script;

use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{Compare, PutRequest, RequestOp, TxnRequest};
use api::mvccpb::KeyValue;
use kube_objects::{Change, Cluster, Pair, PutOptions, Puts, Survey};

/// Why [`Rules::admits`] has refused a key.
pub const HAD_LEASE: &str = "it had a lease; --leased includes it while that lease lives";

/// What the operator has asked for.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// Whether keys that had a lease return too.
    pub with_leased: bool,
    /// Whether Kubernetes objects return in spite of a conflict.
    pub is_forced: bool,
    /// Whether the keys were selected as a Kubernetes namespace.
    pub is_namespace: bool,
}

impl Rules {
    /// Returns whether a pair may return. A lock that returns unasked would have two holders.
    pub const fn admits(self, before: &KeyValue) -> bool {
        before.lease == 0 || self.with_leased
    }

    /// Decides which of the admitted changes to undo, and in which order.
    pub fn plan(self, changes: &[Change<'_>], cluster: &Cluster, survey: Survey) -> Puts {
        let options = PutOptions {
            is_namespace: self.is_namespace,
            is_forced: self.is_forced,
        };
        Puts::plan(changes, cluster, survey, options)
    }
}

/// The write of an earlier value and lease, on the condition that the key has not changed again.
#[derive(Clone, Copy)]
pub struct GuardedPut<'a> {
    /// The pair that returns.
    pub before: &'a KeyValue,
    /// The mod revision that the key must still have; 0 for a deleted key.
    pub revision_after: i64,
}

/// Returns the transaction that makes all of these writes, or none.
pub fn transaction<'a>(puts: impl Iterator<Item = GuardedPut<'a>>) -> TxnRequest {
    let mut txn = TxnRequest::default();
    for put in puts {
        txn.compare.push(Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Mod.into(),
            key: put.before.key.clone(),
            target_union: Some(TargetUnion::ModRevision(put.revision_after)),
            ..Compare::default()
        });
        let request = Some(Request::RequestPut(PutRequest {
            key: put.before.key.clone(),
            value: put.before.value.clone(),
            lease: put.before.lease,
            ..PutRequest::default()
        }));
        txn.success.push(RequestOp { request });
    }
    txn
}

/// Describes a key that has lost its value. `after` is its present pair, if it exists.
pub fn change<'a>(before: &'a KeyValue, after: Option<&'a KeyValue>) -> Change<'a> {
    Change {
        before: as_pair(before),
        after: after.map(as_pair),
        is_key_recreated: after.is_some_and(|kv| kv.create_revision != before.create_revision),
    }
}

/// Returns the view of a pair that `kube_objects` takes.
pub fn as_pair(kv: &KeyValue) -> Pair<'_> {
    Pair {
        key: &kv.key,
        value: &kv.value,
        mod_revision: kv.mod_revision,
    }
}
