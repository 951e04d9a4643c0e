//! Responses to auth operations.

use std::sync::Arc;

use api::etcdserverpb as pb;

/// The response to an applied [`AuthOp`](crate::AuthOp). The headers are empty; the frontend fills
/// them in.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs)] // the variants are named after the operations
pub enum AuthResponse {
    Authenticate(Login),
    Enable(pb::AuthEnableResponse),
    Disable(pb::AuthDisableResponse),
    Status(pb::AuthStatusResponse),
    UserAdd(pb::AuthUserAddResponse),
    UserDelete(pb::AuthUserDeleteResponse),
    UserChangePassword(pb::AuthUserChangePasswordResponse),
    UserGrantRole(pb::AuthUserGrantRoleResponse),
    UserGet(pb::AuthUserGetResponse),
    UserRevokeRole(pb::AuthUserRevokeRoleResponse),
    RoleAdd(pb::AuthRoleAddResponse),
    RoleGrantPermission(pb::AuthRoleGrantPermissionResponse),
    RoleGet(pb::AuthRoleGetResponse),
    RoleRevokePermission(pb::AuthRoleRevokePermissionResponse),
    RoleDelete(pb::AuthRoleDeleteResponse),
    UserList(pb::AuthUserListResponse),
    RoleList(pb::AuthRoleListResponse),
}

/// An applied login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    /// The user that logged in.
    pub username: Arc<str>,
    /// The auth revision when the login was applied. If the password was checked at a different
    /// one, the client must not get the token: check the password and propose the login again.
    pub revision: u64,
    /// The simple token, which is the same on all members. It is empty with JWT, where
    /// [`AuthView::finish_login`](crate::AuthView::finish_login) signs a token outside the apply
    /// thread.
    pub token: String,
}
