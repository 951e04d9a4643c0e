//! The stage of the seeding, which follows from the auth store alone.

use auth::{Permissions, Switch};
use auth_file::SEEDING_USER;

/// Why a member does not start at [`Stage::Unprotected`].
pub(crate) const UNPROTECTED: &str = "the cluster has users, but authentication has never been \
    enabled; run 'etcdctl auth apply FILE' and 'etcdctl auth enable' against a member without \
    --initial-auth-file, and then start this member again";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The cluster has no users, and must be seeded.
    Empty,
    /// A leader is seeding the cluster, or was interrupted.
    Begun,
    /// Only the deletion of the seeding user remains.
    Enabled,
    /// The cluster has users that the file must not replace, but is open to everyone.
    Unprotected,
    /// The cluster has authentication, or an operator has disabled it.
    Done,
}

impl Stage {
    pub fn of(auth: &Permissions) -> Self {
        match (auth.switch(), auth.has_user(SEEDING_USER)) {
            (Switch::NeverEnabled, true) => Self::Begun,
            (Switch::NeverEnabled, false) if auth.has_users() => Self::Unprotected,
            (Switch::NeverEnabled, false) => Self::Empty,
            (Switch::Enabled, true) => Self::Enabled,
            (Switch::Enabled, false) | (Switch::Disabled, _) => Self::Done,
        }
    }

    /// Returns for how many election timeouts a follower lets the leader make no progress. A leader
    /// with the file begins at once, but its later steps hash passwords.
    pub fn patience(self) -> u32 {
        match self {
            Self::Begun | Self::Enabled => 10,
            Self::Empty => 2,
            Self::Unprotected | Self::Done => 0,
        }
    }
}
