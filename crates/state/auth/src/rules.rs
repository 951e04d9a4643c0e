//! Auth rules by etcd release. A member must accept and reject the same entries as the old members
//! of its cluster; otherwise their auth revisions or their keys diverge.

use api::etcdserverpb as pb;
use pb::request_op::Request as RequestOp;

use crate::identity::Caller;
use crate::permissions::{LeaseKeys, Permissions};

/// The auth rules of one minor release of etcd 3. The default is the current rules.
///
/// Some checks were added in patch releases, which the cluster version does not record. The rules
/// for 3.5 and 3.6 are those of their newest patches. The rules for 3.4 and earlier lack the checks
/// that came after 3.4.16.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    minor: u32,
}

impl Default for Rules {
    fn default() -> Self {
        Self::of_minor(u32::MAX)
    }
}

impl Rules {
    /// Returns the rules of etcd 3.`minor`.
    pub const fn of_minor(minor: u32) -> Self {
        Self { minor }
    }

    /// The root user and its role cannot be deleted while authentication is enabled.
    pub(crate) fn protects_root(self) -> bool {
        self.minor >= 2
    }

    /// Deleting a role also revokes it from its users.
    pub(crate) fn revokes_deleted_roles(self) -> bool {
        self.minor >= 2
    }

    /// User records have options.
    pub(crate) fn stores_user_options(self) -> bool {
        self.minor >= 4
    }

    /// A permission for an empty range is rejected.
    pub(crate) fn validates_ranges(self) -> bool {
        self.minor >= 5
    }

    /// In the tree of a user's permissions, those with equal keys are ordered by their ends, and not
    /// by insertion.
    pub(crate) fn orders_grants_by_end(self) -> bool {
        self.minor >= 7
    }

    /// Every plaintext password is hashed, even an empty or an overlong one.
    pub(crate) fn hashes_any_password(self) -> bool {
        self.minor < 5
    }

    /// Returns whether a simple token ends with the index of its login entry, and not with the
    /// index before it.
    pub fn tokens_have_own_index(self) -> bool {
        self.minor < 5
    }

    /// Both forms of a simple token are valid, because etcd changed the form in 3.5.3.
    pub(crate) fn accepts_both_token_forms(self) -> bool {
        self.minor <= 5
    }

    /// Checks a Put. Before 3.3, the other keys of its lease need no permission.
    pub fn check_put(
        self,
        permissions: &Permissions,
        caller: Caller<'_>,
        request: &pb::PutRequest,
        leases: &impl LeaseKeys,
    ) -> Result<(), api::Error> {
        if self.minor < 3 {
            return permissions.check_put(caller, request, &|_| None::<&[u8]>);
        }
        permissions.check_put(caller, request, leases)
    }

    /// Checks a Txn. Before 3.5, nested transactions need no permission, and a put needs only WRITE
    /// on its key.
    pub fn check_txn(
        self,
        permissions: &Permissions,
        caller: Caller<'_>,
        request: &pb::TxnRequest,
        leases: &impl LeaseKeys,
    ) -> Result<(), api::Error> {
        if self.minor >= 5 {
            return permissions.check_txn(caller, request, leases);
        }
        for compare in &request.compare {
            permissions.is_range_permitted(caller, &compare.key, &compare.range_end)?;
        }
        let mut operations = request.success.iter().chain(&request.failure);
        operations.try_for_each(|operation| match &operation.request {
            // Only the proposer checks ranges, so they must not make the entry count as outdated.
            Some(RequestOp::RequestRange(range)) => match permissions.check_range(caller, range) {
                Err(api::Error::AuthOldRevision) => Ok(()),
                checked => checked,
            },
            Some(RequestOp::RequestPut(put)) => permissions.is_put_permitted(caller, &put.key),
            Some(RequestOp::RequestDeleteRange(delete)) => {
                permissions.check_delete_range(caller, delete)
            }
            Some(RequestOp::RequestTxn(_)) | None => Ok(()),
        })
    }

    /// Checks a LeaseRevoke. Before 3.3 it needs no permission, and leaders propose expiry without
    /// a user. In 3.3 and 3.4, even root needs a current auth revision.
    pub fn check_lease_revoke(
        self,
        permissions: &Permissions,
        caller: Caller<'_>,
        lease: i64,
        leases: &impl LeaseKeys,
    ) -> Result<(), api::Error> {
        match self.minor {
            ..3 => Ok(()),
            3 | 4 => leases.visit(lease, &mut |key| permissions.is_put_permitted(caller, key)),
            _ => permissions.check_lease_write(caller, lease, leases),
        }
    }
}
