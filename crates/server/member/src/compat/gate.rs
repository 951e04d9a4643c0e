//! Checks that run before a proposal while the baseline is old. The current release makes them when
//! it applies an entry, but old members lack some and would apply what Stele rejects.

use apply::{Op, Rules};
use auth::{AuthInfo, AuthOp, LeaseKeys};
use membership::Version;
use service::Caller;

use crate::Member;

/// The keys of the member's leases. The lessor is locked only if a request names a lease.
struct AttachedKeys<'a>(&'a Member);

impl LeaseKeys for AttachedKeys<'_> {
    fn visit(
        &self,
        lease: i64,
        visit: &mut dyn FnMut(&[u8]) -> Result<(), api::Error>,
    ) -> Result<(), api::Error> {
        let lessor = self.0.lessor();
        let mut keys = lessor.keys(lease).into_iter().flatten();
        keys.try_for_each(|key| visit(key.as_ref()))
    }
}

impl Member {
    /// Identifies the caller, and rejects the operation if the current rules would.
    ///
    /// A change of permissions between this check and apply raises the auth revision, and every
    /// release then rejects a put, delete or transaction as outdated.
    pub(crate) async fn check_before_proposing(
        &self,
        caller: &Caller,
        op: &Op,
    ) -> Result<Option<AuthInfo>, api::Error> {
        let info = self.identify(caller).await?;
        let is_behind = |info: &AuthInfo| info.revision > self.auth.revision();
        if !info.as_ref().is_some_and(is_behind) && self.check_now(&info, op).is_ok() {
            return Ok(info);
        }
        // This member may not have applied a change that the client already knows of.
        self.linearizable().await?;
        let info = self.identify(caller).await?;
        self.check_now(&info, op)?;
        Ok(info)
    }

    #[allow(clippy::ref_option)] // `auth::Caller` converts from this form
    fn check_now(&self, info: &Option<AuthInfo>, op: &Op) -> Result<(), api::Error> {
        if matches!(op, Op::Txn(_)) && self.alarms.no_space() && Rules::CURRENT.needs_space(op) {
            return Err(api::Error::NoSpace);
        }
        let permissions = self.auth.permissions();
        let Op::Auth(op) = op else {
            let keys = AttachedKeys(self);
            if let Op::LeaseRevoke(revoke) = op
                && self.proposer.baseline.get() < Version::V3_6
            {
                // Up to 3.5.9, even root needs a current auth revision.
                let rules = auth::Rules::of_minor(Version::V3_4.minor);
                return rules.check_lease_revoke(&permissions, info.into(), revoke.id, &keys);
            }
            return Rules::CURRENT.check_permission(&permissions, info.into(), op, &keys);
        };
        if op.needs_root() {
            permissions.is_admin(info.into())?;
        }
        if permissions.enabled() && op.removes_root() {
            return Err(api::Error::InvalidAuthMgmt);
        }
        op.validate()
    }

    /// Returns the status of authentication without a proposal if old members do not know that
    /// request. Returns `None` for any other request.
    pub(crate) async fn local_auth_status(
        &self,
        op: &AuthOp,
    ) -> Result<Option<auth::AuthResponse>, api::Error> {
        if !matches!(op, AuthOp::Status(_)) || self.proposer.baseline.get() >= Version::V3_5 {
            return Ok(None);
        }
        self.linearizable().await?;
        let permissions = self.auth.permissions();
        let status = api::etcdserverpb::AuthStatusResponse {
            header: None,
            enabled: permissions.enabled(),
            auth_revision: permissions.revision(),
        };
        Ok(Some(auth::AuthResponse::Status(status)))
    }

    /// Waits until everything that was committed before the call is applied locally, by proposing a
    /// read. etcd 3.0 has no ReadIndex, so it reads this way too.
    pub(crate) async fn read_through_log(&self) -> Result<(), api::Error> {
        let read = api::etcdserverpb::RangeRequest {
            key: "\0".into(),
            count_only: true,
            ..Default::default()
        };
        match self.propose(Op::Range(read)).await {
            // The read has no user, but it was applied all the same.
            Ok(_) | Err(api::Error::UserEmpty) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
