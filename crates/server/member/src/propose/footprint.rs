//! Footprints: what requests touch, to tell whether their order can matter.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use api::etcdserverpb::TxnRequest;
use api::etcdserverpb::request_op::Request;
use apply::Op;

/// The number of keys above which a footprint covers everything.
const MAX_KEYS: usize = 1 << 16;

/// An overestimate of what some requests change or compare.
#[derive(Debug, Default)]
pub(super) struct Footprint {
    /// Hashes of single keys.
    keys: BTreeSet<u64>,
    /// Set by a range of keys, and by a change that can affect any key.
    covers_all: bool,
}

impl Footprint {
    pub fn of(op: &Op) -> Self {
        let mut footprint = Self::default();
        footprint.add(op);
        footprint
    }

    pub fn add(&mut self, op: &Op) {
        match op {
            Op::Put(put) => self.add_range(&put.key, &[]),
            Op::DeleteRange(delete) => self.add_range(&delete.key, &delete.range_end),
            Op::Txn(txn) => self.add_txn(txn),
            // The revocation of a lease covers everything, and so conflicts with its grant.
            Op::LeaseGrant(grant) => self.add_range(&grant.id.to_be_bytes(), &[]),
            Op::Auth(_) => self.covers_all |= op.changes_auth(),
            Op::LeaseRevoke(_) | Op::Alarm(_) | Op::DowngradeInfoSet(_) => self.cover_all(),
            Op::Range(_)
            | Op::Compaction(_)
            | Op::LeaseCheckpoint(_)
            | Op::ClusterVersionSet(_)
            | Op::ClusterMemberAttrSet(_)
            | Op::DowngradeVersionTest
            | Op::Skipped { .. } => {}
        }
    }

    pub const fn cover_all(&mut self) {
        self.covers_all = true;
    }

    pub fn overlaps(&self, other: &Self) -> bool {
        let is_empty = |it: &Self| !it.covers_all && it.keys.is_empty();
        if is_empty(self) || is_empty(other) {
            return false;
        }
        self.covers_all || other.covers_all || !self.keys.is_disjoint(&other.keys)
    }

    fn add_txn(&mut self, txn: &TxnRequest) {
        for compare in &txn.compare {
            self.add_range(&compare.key, &compare.range_end);
        }
        for op in txn.success.iter().chain(&txn.failure) {
            match &op.request {
                Some(Request::RequestPut(put)) => self.add_range(&put.key, &[]),
                Some(Request::RequestDeleteRange(it)) => self.add_range(&it.key, &it.range_end),
                Some(Request::RequestTxn(nested)) => self.add_txn(nested),
                Some(Request::RequestRange(_)) | None => {}
            }
        }
    }

    fn add_range(&mut self, key: &[u8], end: &[u8]) {
        if end.is_empty() && self.keys.len() < MAX_KEYS {
            let hasher = BuildHasherDefault::<DefaultHasher>::new();
            self.keys.insert(hasher.hash_one(key));
        } else {
            self.cover_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use api::etcdserverpb as pb;

    use super::*;

    fn put(key: &'static str) -> pb::PutRequest {
        pb::PutRequest {
            key: key.into(),
            ..Default::default()
        }
    }

    fn txn(request: Request) -> TxnRequest {
        let request = Some(request);
        TxnRequest {
            failure: vec![pb::RequestOp { request }],
            ..Default::default()
        }
    }

    #[test]
    fn put_overlaps_only_what_can_change_its_key() {
        let nested = |key| Op::Txn(txn(Request::RequestTxn(txn(Request::RequestPut(put(key))))));
        let range = pb::DeleteRangeRequest {
            key: "a".into(),
            range_end: "z".into(),
            ..Default::default()
        };
        let own = Footprint::of(&Op::Put(put("k")));
        for (op, overlaps) in [
            (Op::Put(put("k")), true),
            (Op::Put(put("other")), false),
            (nested("k"), true),
            (nested("other"), false),
            (Op::DeleteRange(range), true),
            (Op::LeaseRevoke(pb::LeaseRevokeRequest::default()), true),
            (Op::Compaction(pb::CompactionRequest::default()), false),
        ] {
            let other = Footprint::of(&op);
            assert_eq!(own.overlaps(&other), overlaps, "{op:?}");
            assert_eq!(other.overlaps(&own), overlaps, "{op:?}");
        }
    }
}
