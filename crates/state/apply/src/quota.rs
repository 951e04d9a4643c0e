//! The quota's flag, and the cost of requests as etcd counts it. [`mvcc::quota`] has the policy.

use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request as RequestOp;

/// etcd's default quota: 2 GiB.
const DEFAULT_QUOTA_BYTES: i64 = 2 * 1024 * 1024 * 1024;
/// Cost of a put in addition to its key and value.
const PUT_OVERHEAD_BYTES: u64 = 256;

/// The limit on the size of the database file (`--quota-backend-bytes`).
#[derive(Clone, Copy, Debug)]
pub struct Quota {
    bytes: i64,
}

impl Quota {
    /// Cost of a lease grant in bytes.
    pub const LEASE_COST: u64 = 64;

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

    /// Returns the value that the status, the metrics and the logs report. Decisions use [`Self::limit`].
    pub fn bytes(self) -> i64 {
        self.bytes
    }

    /// Returns the limit in bytes, unless it is unlimited.
    pub fn limit(self) -> Option<u64> {
        self.bytes.try_into().ok()
    }

    /// Returns the cost of an operation in bytes, or 0 if the quota does not apply to it.
    pub fn cost(op: &crate::Op) -> u64 {
        match op {
            crate::Op::Put(put) => put_cost(put),
            crate::Op::Txn(txn) => txn_cost(txn),
            crate::Op::LeaseGrant(_) => Self::LEASE_COST,
            _ => 0,
        }
    }
}

/// Returns the number of bytes that a put may add to the file.
pub fn put_cost(put: &pb::PutRequest) -> u64 {
    PUT_OVERHEAD_BYTES + put.key.len() as u64 + put.value.len() as u64
}

/// Returns the number of bytes that a transaction may add: the cost of its more expensive branch.
pub fn txn_cost(txn: &pb::TxnRequest) -> u64 {
    branch_cost(&txn.success).max(branch_cost(&txn.failure))
}

fn branch_cost(ops: &[pb::RequestOp]) -> u64 {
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
    fn zero_selects_the_default_and_a_negative_quota_is_unlimited() {
        assert_eq!(Quota::new(0).limit(), Some(2147483648));
        assert_eq!(Quota::new(10).limit(), Some(10));
        assert_eq!(Quota::new(-1).limit(), None);
    }
}
