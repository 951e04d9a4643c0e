//! The auth operations in log entries.

use api::etcdserverpb as pb;
use bytes::BufMut;
use prost::encoding::message;

use crate::permissions::ROOT;
use crate::roles::is_valid_range;
use crate::store::check_name_len;
use crate::{HashError, MAX_PASSWORD_BYTES};

/// Declares each operation with its variant, its `InternalRaftRequest` field number and name, and
/// its message type.
macro_rules! operations {
    ($($(#[$doc:meta])* $variant:ident = $tag:literal $field:ident: $message:ident,)*) => {
        /// An auth request in a log entry.
        #[derive(Clone, Debug, PartialEq)]
        pub enum AuthOp {
            $($(#[$doc])* $variant(pb::$message),)*
        }

        impl AuthOp {
            /// Takes the auth operation out of a decoded log entry. No member sets more than one;
            /// if several are set, the first in etcd's dispatch order wins.
            pub fn take(request: &mut pb::InternalRaftRequest) -> Option<Self> {
                $(if let Some(message) = request.$field.take() {
                    return Some(Self::$variant(message));
                })*
                None
            }


            /// Returns the number of bytes that [`AuthOp::encode_field`] writes.
            pub fn field_len(&self) -> usize {
                match self {
                    $(Self::$variant(message) => message::encoded_len($tag, message),)*
                }
            }

            /// Appends the operation as a field of `InternalRaftRequest`: tag, length, message.
            pub fn encode_field(&self, buffer: &mut impl BufMut) {
                match self {
                    $(Self::$variant(message) => message::encode($tag, message, buffer),)*
                }
            }
        }
    };
}

operations! {
    /// Exchanges a verified password for a token.
    Authenticate = 1012 authenticate: InternalAuthenticateRequest,
    /// Enables authentication.
    Enable = 1000 auth_enable: AuthEnableRequest,
    /// Disables authentication.
    Disable = 1011 auth_disable: AuthDisableRequest,
    /// Returns whether authentication is enabled.
    Status = 1013 auth_status: AuthStatusRequest,
    /// Creates a user.
    UserAdd = 1100 auth_user_add: AuthUserAddRequest,
    /// Deletes a user.
    UserDelete = 1101 auth_user_delete: AuthUserDeleteRequest,
    /// Replaces a password.
    UserChangePassword = 1103 auth_user_change_password: AuthUserChangePasswordRequest,
    /// Grants a role to a user.
    UserGrantRole = 1104 auth_user_grant_role: AuthUserGrantRoleRequest,
    /// Returns a user's roles.
    UserGet = 1102 auth_user_get: AuthUserGetRequest,
    /// Revokes a role from a user.
    UserRevokeRole = 1105 auth_user_revoke_role: AuthUserRevokeRoleRequest,
    /// Creates a role.
    RoleAdd = 1200 auth_role_add: AuthRoleAddRequest,
    /// Grants a permission to a role.
    RoleGrantPermission = 1203 auth_role_grant_permission: AuthRoleGrantPermissionRequest,
    /// Returns a role's permissions.
    RoleGet = 1202 auth_role_get: AuthRoleGetRequest,
    /// Revokes a permission from a role.
    RoleRevokePermission = 1204 auth_role_revoke_permission: AuthRoleRevokePermissionRequest,
    /// Deletes a role and revokes it from all users.
    RoleDelete = 1201 auth_role_delete: AuthRoleDeleteRequest,
    /// Returns the names of all users.
    UserList = 1106 auth_user_list: AuthUserListRequest,
    /// Returns the names of all roles.
    RoleList = 1107 auth_role_list: AuthRoleListRequest,
}

impl AuthOp {
    /// Returns the operation's name in etcd's metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Authenticate(_) => "Authenticate",
            Self::Enable(_) => "AuthEnable",
            Self::Disable(_) => "AuthDisable",
            Self::Status(_) => "AuthStatus",
            Self::UserAdd(_) => "AuthUserAdd",
            Self::UserDelete(_) => "AuthUserDelete",
            Self::UserChangePassword(_) => "AuthUserChangePassword",
            Self::UserGrantRole(_) => "AuthUserGrantRole",
            Self::UserGet(_) => "AuthUserGet",
            Self::UserRevokeRole(_) => "AuthUserRevokeRole",
            Self::RoleAdd(_) => "AuthRoleAdd",
            Self::RoleGrantPermission(_) => "AuthRoleGrantPermission",
            Self::RoleGet(_) => "AuthRoleGet",
            Self::RoleRevokePermission(_) => "AuthRoleRevokePermission",
            Self::RoleDelete(_) => "AuthRoleDelete",
            Self::UserList(_) => "AuthUserList",
            Self::RoleList(_) => "AuthRoleList",
        }
    }

    /// Returns whether the operation is read-only, so that a member without a waiting client may
    /// skip it.
    pub fn is_read_only(&self) -> bool {
        matches!(
            self,
            Self::Status(_)
                | Self::UserGet(_)
                | Self::UserList(_)
                | Self::RoleGet(_)
                | Self::RoleList(_)
        )
    }

    /// Returns whether the operation always requires the root role. `Status` and `Authenticate` are
    /// open to everyone. `UserGet` and `RoleGet` are also allowed for the caller's own user and
    /// roles.
    pub fn needs_root(&self) -> bool {
        !matches!(
            self,
            Self::Status(_) | Self::Authenticate(_) | Self::UserGet(_) | Self::RoleGet(_)
        )
    }

    /// Returns whether the operation takes away the root user or its role.
    pub fn removes_root(&self) -> bool {
        match self {
            Self::UserDelete(request) => request.name == ROOT,
            Self::UserRevokeRole(request) => request.name == ROOT && request.role == ROOT,
            Self::RoleDelete(request) => request.role == ROOT,
            _ => false,
        }
    }

    /// Rejects a request that is invalid in any state. Old members store such a request, or crash
    /// on it.
    pub fn validate(&self) -> Result<(), api::Error> {
        let check_password = |password: &str| match password.len() {
            0..=MAX_PASSWORD_BYTES => Ok(()),
            _ => Err(HashError::TooLong.into()),
        };
        match self {
            Self::UserAdd(request) if request.name.is_empty() => Err(api::Error::UserEmpty),
            Self::UserAdd(request) => {
                check_name_len(&request.name).and_then(|()| check_password(&request.password))
            }
            Self::UserChangePassword(request) => check_password(&request.password),
            Self::RoleAdd(request) if request.name.is_empty() => Err(api::Error::RoleEmpty),
            Self::RoleAdd(request) => check_name_len(&request.name),
            Self::RoleGrantPermission(request) => match &request.perm {
                None => Err(api::Error::PermissionNotGiven),
                Some(perm) if is_valid_range(&perm.key, &perm.range_end) => Ok(()),
                Some(_) => Err(api::Error::InvalidAuthMgmt),
            },
            _ => Ok(()),
        }
    }

    /// Removes the plaintext password from the request, so that it does not reach the log. Returns
    /// it if it must be hashed; the caller then stores the hash with [`AuthOp::set_hash`].
    ///
    /// A new user always has a password, possibly the empty one, unless `no_password` is set.
    /// Changing a password to the empty string removes it.
    pub fn take_password(&mut self) -> Option<String> {
        match self {
            Self::UserAdd(request) => {
                let password = std::mem::take(&mut request.password);
                let no_password = request.options.is_some_and(|options| options.no_password);
                (!no_password).then_some(password)
            }
            Self::UserChangePassword(request) => {
                Some(std::mem::take(&mut request.password)).filter(|password| !password.is_empty())
            }
            _ => None,
        }
    }

    /// Stores a password hash from [`PasswordPool::hash`](crate::PasswordPool::hash) in the
    /// request, replacing any hash that the client supplied.
    pub fn set_hash(&mut self, hash: &str) {
        match self {
            Self::UserAdd(request) => request.hashed_password = crate::wrap_hash(hash),
            Self::UserChangePassword(request) => request.hashed_password = crate::wrap_hash(hash),
            _ => {}
        }
    }
}
