//! The refusal of writes by a quarantined member, in a form that makes clients try another member.
//!
//! The member rejects all requests for data with `Unavailable`. That is final for a write of Go's
//! client, which cannot know that nothing was proposed, and the recipes of locks would change its code.

use futures_util::FutureExt as _;
use member_api::Frontend;
use member_api::method::Method;
use tonic::Status;

use super::call::Call;
use super::services::Services;

impl<F: Frontend> Services<F> {
    /// Refuses a call that changes keys or permissions while the member is quarantined. It must precede
    /// every effect of the call.
    pub(super) fn check_quarantine(&self, call: &Call) -> Result<(), Status> {
        if !self.member.is_quarantined() || !needs_refusal(call.method) {
            return Ok(());
        }
        match self.member.quarantined().now_or_never() {
            // Go's client repeats any call after this code, as long as it has time left.
            Some(error) if call.fails_over() => Err(Status::deadline_exceeded(error.text())),
            Some(error) => Err(error.into()),
            None => Ok(()),
        }
    }
}

const fn needs_refusal(method: Method) -> bool {
    matches!(
        method,
        Method::Put
            | Method::DeleteRange
            | Method::Txn
            | Method::Lock
            | Method::Unlock
            | Method::Campaign
            | Method::Proclaim
            | Method::Leader
            | Method::Resign
            | Method::AuthEnable
            | Method::AuthDisable
            | Method::UserAdd
            | Method::UserDelete
            | Method::UserChangePassword
            | Method::UserGrantRole
            | Method::UserRevokeRole
            | Method::RoleAdd
            | Method::RoleDelete
            | Method::RoleGrantPermission
            | Method::RoleRevokePermission
    )
}
