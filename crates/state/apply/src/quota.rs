//! The backend quota and the estimated cost of requests.
//!
//! The quota limits the growth of the file. As in etcd, a write is admitted if the file stays below
//! the quota even when the write is appended to it. Unlike in etcd, a write may also use the pages
//! that a compaction has freed, but only until a commit grows the file beyond the quota: free pages
//! that are scattered do not hold a large value.

use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request as RequestOp;

/// etcd's default quota: 2 GiB.
const DEFAULT_QUOTA_BYTES: i64 = 2 * 1024 * 1024 * 1024;
/// Free space that the file always has, because a commit writes new pages before it releases the
/// old ones. Only free space beyond this counts as available.
const RESERVED_FREE_BYTES: i64 = 256 * 1024;
/// Cost of a put in addition to its key and value.
const PUT_OVERHEAD_BYTES: i64 = 256;

/// The limit on the size of the database file (`--quota-backend-bytes`).
#[derive(Clone, Copy, Debug)]
pub struct Quota {
    bytes: i64,
}

impl Quota {
    /// Cost of a lease grant in bytes.
    pub const LEASE_COST: i64 = 64;

    /// Creates a quota from the flag's value: 0 selects the default, and a negative value means
    /// unlimited.
    pub fn new(configured: i64) -> Self {
        Self {
            bytes: if configured == 0 {
                DEFAULT_QUOTA_BYTES
            } else {
                configured
            },
        }
    }

    /// Returns the limit in bytes. A negative value means unlimited.
    pub fn bytes(self) -> i64 {
        self.bytes
    }

    /// Returns the limit in bytes, unless it is unlimited.
    pub fn limit(self) -> Option<u64> {
        self.bytes.try_into().ok()
    }

    /// Returns whether a request of this cost is allowed. A member that does not lead allows any
    /// while it compacts: it may lag behind the leader's compactions, and applies more slowly instead.
    pub fn admits(
        self,
        backend: &backend::Backend,
        store: &mvcc::Store,
        cost: i64,
        is_leader: bool,
    ) -> bool {
        let size = backend.size();
        self.available(size, size, cost)
            || !is_leader && store.is_compacting(i64::MAX)
            || store.compact_revision() > 0
                && !self.is_outgrown(backend)
                && self.available(size, backend.size_in_use(), cost)
    }

    /// Returns whether the file has grown beyond the quota. One that was larger already has not.
    pub fn is_outgrown(self, backend: &backend::Backend) -> bool {
        backend.has_grown() && self.limit().is_some_and(|limit| backend.size() >= limit)
    }

    /// Returns whether a request of this cost fits into a file of `size` bytes, of which `in_use`
    /// are in use.
    ///
    /// A file at the quota still admits a request that fits into its free pages, since the file
    /// will not grow. A request with cost 0 always fits, so that deletes can free a full store.
    pub fn available(self, size: u64, in_use: u64, cost: i64) -> bool {
        if cost == 0 || self.bytes < 0 {
            return true;
        }
        let fits = |size: u64| (size as i64).saturating_add(cost) < self.bytes;
        let free = size.saturating_sub(in_use) as i64;
        fits(size) || fits(in_use) && free.saturating_sub(RESERVED_FREE_BYTES) >= cost
    }

    /// Returns the cost of an operation in bytes, or 0 if the quota does not apply to it.
    pub fn cost(op: &crate::Op) -> i64 {
        match op {
            crate::Op::Put(put) => put_cost(put),
            crate::Op::Txn(txn) => txn_cost(txn),
            crate::Op::LeaseGrant(_) => Self::LEASE_COST,
            _ => 0,
        }
    }
}

/// Returns the number of bytes that a put may add to the file.
pub fn put_cost(put: &pb::PutRequest) -> i64 {
    PUT_OVERHEAD_BYTES + put.key.len() as i64 + put.value.len() as i64
}

/// Returns the number of bytes that a transaction may add: the cost of its more expensive branch.
pub fn txn_cost(txn: &pb::TxnRequest) -> i64 {
    branch_cost(&txn.success).max(branch_cost(&txn.failure))
}

fn branch_cost(ops: &[pb::RequestOp]) -> i64 {
    ops.iter()
        .map(|op| match &op.request {
            Some(RequestOp::RequestPut(put)) => put_cost(put),
            Some(RequestOp::RequestTxn(txn)) => txn_cost(txn),
            _ => 0,
        })
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(value: usize) -> pb::RequestOp {
        pb::RequestOp {
            request: Some(RequestOp::RequestPut(pb::PutRequest {
                key: "k".into(),
                value: vec![0; value].into(),
                ..Default::default()
            })),
        }
    }

    #[test]
    fn txn_cost_is_maximum_over_branches_including_nested() {
        let nested = pb::TxnRequest {
            success: vec![put(10), put(1)],
            ..Default::default()
        };
        let txn = pb::TxnRequest {
            success: vec![put(0)],
            failure: vec![pb::RequestOp {
                request: Some(RequestOp::RequestTxn(nested)),
            }],
            ..Default::default()
        };
        assert_eq!(txn_cost(&txn), 2 * 257 + 11);
    }

    #[test]
    fn zero_cost_always_fits_and_negative_quota_is_unlimited() {
        assert!(Quota::new(10).available(100, 100, 0));
        assert!(!Quota::new(10).available(9, 9, 1));
        assert!(Quota::new(10).available(8, 8, 1));
        assert!(Quota::new(-1).available(u64::MAX >> 1, u64::MAX >> 1, 1));
        assert_eq!(Quota::new(0).bytes(), 2147483648);
    }

    #[test]
    fn full_file_admits_requests_that_fit_free_pages() {
        const MIB: u64 = 1 << 20;
        let quota = Quota::new(10 * MIB as i64);
        let cost = MIB as i64;
        assert!(!quota.available(10 * MIB, 10 * MIB, 1));
        assert!(!quota.available(10 * MIB, 9 * MIB + MIB / 2, cost));
        assert!(quota.available(10 * MIB, 8 * MIB, cost));
        // The reserved free pages do not count as available.
        assert!(!quota.available(10 * MIB, 10 * MIB - 64 * 1024, 1));
        // Free pages do not help if the bytes in use exceed the quota.
        assert!(!quota.available(20 * MIB, 10 * MIB, 1));
    }
}
