//! Classification of calls and their errors, which decides what is recorded.

use api::{Code, Error};
use member_api::method::Method;

/// When a call is recorded. A denial always is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// Never: probes and renewals.
    Routine,
    /// With `--audit-log-reads`, unless the user is excluded.
    Read,
    /// Unless the user is excluded.
    Write,
    /// Always: logins, snapshots and administration.
    Privileged,
}

impl Class {
    /// Returns the class of a method. The request may refine it.
    #[allow(clippy::enum_glob_use)] // the match lists every method
    pub fn of(method: Method) -> Self {
        use Method::*;
        match method {
            HealthCheck | HealthList | HealthWatch | Status | LeaseKeepAlive | Watch => {
                Self::Routine
            }
            Range | RangeStream | LeaseTimeToLive | LeaseLeases | MemberList | Hash | HashKv
            | AuthStatus | UserGet | UserList | RoleGet | RoleList | Leader | Observe | Top
            | Usage | StoredRange | BackupStatus => Self::Read,
            Put | DeleteRange | Txn | LeaseGrant | LeaseRevoke | Lock | Unlock | Campaign
            | Proclaim | Resign => Self::Write,
            Compact | MemberAdd | MemberRemove | MemberUpdate | MemberPromote | Alarm
            | Defragment | Snapshot | MoveLeader | Downgrade | Authenticate | AuthEnable
            | AuthDisable | UserAdd | UserDelete | UserChangePassword | UserGrantRole
            | UserRevokeRole | RoleAdd | RoleDelete | RoleGrantPermission
            | RoleRevokePermission | BackupNow => Self::Privileged,
        }
    }
}

/// Returns whether an error rejects the caller's credentials or permissions.
pub(crate) fn is_denial(error: &Error, is_caller_unknown: impl FnOnce() -> bool) -> bool {
    match error {
        Error::AuthFailed | Error::NoPasswordUser | Error::UserEmpty | Error::AuthOldRevision => {
            true
        }
        // The unknown user is either in the client's certificate or in its request.
        Error::UserNotFound => is_caller_unknown(),
        _ => matches!(error.code(), Code::PermissionDenied | Code::Unauthenticated),
    }
}

/// Returns whether an error proves that the call has no effect. `NoSpace` does not: as in etcd, the
/// write that exceeds the quota is applied.
pub(crate) fn is_rejection(error: &Error) -> bool {
    matches!(
        error,
        Error::TooManyRequests | Error::Unhealthy | Error::MemberNotEnoughStarted
    ) || matches!(
        error.code(),
        Code::InvalidArgument | Code::NotFound | Code::FailedPrecondition | Code::OutOfRange
    ) || error.text().starts_with(member_api::PREFIX_LIMIT_EXCEEDED)
}
