//! Apply rules by cluster version. While the cluster version is old, entries must have the effect
//! that they have on members of that release.
//!
//! Cluster version 3.0 selects the current rules, because a new cluster of any release has it until
//! all members have reported their versions. etcd has also changed some rules in patch releases. A
//! member makes the current checks before it proposes, so the patch matters only for requests that
//! an old member proposes.
//!
//! Up to 3.4, etcd checks no permissions during an alarm, unless it has restarted or received a
//! snapshot since. The outcome here must not depend on restarts, so it follows the members that
//! kept running.
//!
//! These faults of old releases are not copied:
//!
//! * A transaction whose range fails or is not permitted is rejected, as on the old member that
//!   proposed it.
//! * Every active alarm is enforced, not just one type.
//! * A role's permissions are sorted as by Go 1.19 and later. Older builds can order equal keys
//!   differently in a role with more than six permissions.
//! * A compaction keeps a deletion at exactly its revision. `HashKV` omits that record, so the
//!   hashes agree.

use api::etcdserverpb as pb;
use auth::{Caller, LeaseKeys, Permissions};
use membership::{Membership, Version};
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request as RequestOp;

use crate::Op;

/// The release whose rules apply to an entry. It depends only on the log, never on flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules(Version);

impl Rules {
    /// The rules of the release that Stele implements.
    pub const CURRENT: Self = Self(Version::RELEASE);

    /// Returns the rules for the cluster version.
    pub fn of(membership: &Membership) -> Self {
        membership.agreed_version().map_or(Self::CURRENT, Self)
    }

    /// Returns the rules of a release.
    pub fn of_release(release: Version) -> Self {
        Self(release)
    }

    pub(crate) fn auth(self) -> auth::Rules {
        auth::Rules::of_minor(self.0.minor)
    }

    /// Checks that `caller` has the permissions that a key or lease operation needs.
    pub fn check_permission(
        self,
        permissions: &Permissions,
        caller: Caller<'_>,
        op: &Op,
        leases: &impl LeaseKeys,
    ) -> Result<(), api::Error> {
        let rules = self.auth();
        match op {
            Op::Put(put) => rules.check_put(permissions, caller, put, leases),
            Op::Range(range) => permissions.check_range(caller, range),
            Op::DeleteRange(delete) => permissions.check_delete_range(caller, delete),
            Op::Txn(txn) => rules.check_txn(permissions, caller, txn, leases),
            Op::LeaseRevoke(revoke) => {
                rules.check_lease_revoke(permissions, caller, revoke.id, leases)
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the CORRUPT alarm has an effect. Up to 3.2, etcd only stores it.
    fn enforces_corrupt_alarm(self) -> bool {
        self.0 >= Version::V3_3
    }

    /// Returns whether an alarm suspends all permission checks, as it does up to 3.4. `is_active`
    /// reports the alarms of a type.
    pub(crate) fn skips_permissions(self, is_active: impl Fn(pb::AlarmType) -> bool) -> bool {
        if self.0 >= Version::V3_5 {
            return false;
        }
        let is_corrupt = self.enforces_corrupt_alarm() && is_active(pb::AlarmType::Corrupt);
        is_corrupt || is_active(pb::AlarmType::Nospace)
    }

    /// Returns whether the CORRUPT alarm rejects an operation.
    pub fn needs_integrity(self, op: &Op) -> bool {
        let uses_data = matches!(
            op,
            Op::Put(_)
                | Op::Range(_)
                | Op::DeleteRange(_)
                | Op::Txn(_)
                | Op::Compaction(_)
                | Op::LeaseGrant(_)
                | Op::LeaseRevoke(_)
        );
        uses_data && self.enforces_corrupt_alarm()
    }

    /// Returns whether the NOSPACE alarm rejects an operation. Up to 3.4, it overlooks puts in
    /// nested transactions.
    pub fn needs_space(self, op: &Op) -> bool {
        let is_put = |op: &pb::RequestOp| matches!(op.request, Some(RequestOp::RequestPut(_)));
        match op {
            Op::Put(_) | Op::LeaseGrant(_) => true,
            Op::Txn(txn) if self.0 < Version::V3_5 => {
                txn.success.iter().chain(&txn.failure).any(is_put)
            }
            Op::Txn(txn) => crate::txn_cost(txn) > 0,
            _ => false,
        }
    }

    /// Rewrites the compares of a transaction so that the current rules give the old result. Up to
    /// 3.2, a compare whose operand is missing or of another type finds both sides equal.
    pub(crate) fn rewrite_compares(self, txn: &mut pb::TxnRequest) {
        if self.0 >= Version::V3_3 {
            return;
        }
        for compare in txn.compare.iter_mut().filter(|c| !has_operand(c)) {
            let is_false = [
                CompareResult::Greater,
                CompareResult::Less,
                CompareResult::NotEqual,
            ]
            .iter()
            .any(|result| compare.result == *result as i32);
            // A value compare still requires the key to exist.
            let version_floor = match (is_false, compare.target == CompareTarget::Value as i32) {
                (true, _) => i64::MAX,
                (false, true) => 0,
                (false, false) => -1,
            };
            compare.target = CompareTarget::Version as i32;
            compare.result = CompareResult::Greater as i32;
            compare.target_union = Some(TargetUnion::Version(version_floor));
        }
    }
}

/// Returns whether a compare has an operand of the type that its target needs.
fn has_operand(compare: &pb::Compare) -> bool {
    let target = match compare.target_union {
        Some(TargetUnion::Version(_)) => CompareTarget::Version,
        Some(TargetUnion::CreateRevision(_)) => CompareTarget::Create,
        Some(TargetUnion::ModRevision(_)) => CompareTarget::Mod,
        Some(TargetUnion::Value(_)) => CompareTarget::Value,
        Some(TargetUnion::Lease(_)) => CompareTarget::Lease,
        None => return false,
    };
    compare.target == target as i32
}
