//! The Auth service.

use api::Error;
use api::etcdserverpb as pb;
use auth::{AuthOp, AuthResponse};
use member_api::method::Method;
use member_api::{Caller, Frontend, Requirement};
use prost::Message as _;
use tonic::Status;

use super::call::Call;
use super::services::Services;
use super::tally::Tally;
use super::upload::SMALL_BYTES;

/// Defines the methods that each map to one `AuthOp` in the Raft log.
macro_rules! operations {
    ($($method:ident: $op:ident($request:ident) -> $response:ident;)*) => {
        impl<F: Frontend> Services<F> {
            $(pub(super) async fn $method(
                &self,
                call: &mut Call,
                tally: &Tally,
            ) -> Result<pb::$response, Status> {
                let request: pb::$request = self.receive(call, tally).await?;
                self.identify_for_audit(call, tally).await?;
                match self.member.auth(&call.caller(), AuthOp::$op(request)).await? {
                    AuthResponse::$op(mut response) => {
                        response.header = Some(self.member.header());
                        Ok(response)
                    }
                    other => unreachable!("unexpected response to {}: {other:?}", stringify!($op)),
                }
            })*
        }
    };
}

operations! {
    auth_enable: Enable(AuthEnableRequest) -> AuthEnableResponse;
    auth_disable: Disable(AuthDisableRequest) -> AuthDisableResponse;
    auth_status: Status(AuthStatusRequest) -> AuthStatusResponse;
    user_add: UserAdd(AuthUserAddRequest) -> AuthUserAddResponse;
    user_get: UserGet(AuthUserGetRequest) -> AuthUserGetResponse;
    user_list: UserList(AuthUserListRequest) -> AuthUserListResponse;
    user_delete: UserDelete(AuthUserDeleteRequest) -> AuthUserDeleteResponse;
    user_change_password: UserChangePassword(AuthUserChangePasswordRequest) -> AuthUserChangePasswordResponse;
    user_grant_role: UserGrantRole(AuthUserGrantRoleRequest) -> AuthUserGrantRoleResponse;
    user_revoke_role: UserRevokeRole(AuthUserRevokeRoleRequest) -> AuthUserRevokeRoleResponse;
    role_add: RoleAdd(AuthRoleAddRequest) -> AuthRoleAddResponse;
    role_get: RoleGet(AuthRoleGetRequest) -> AuthRoleGetResponse;
    role_list: RoleList(AuthRoleListRequest) -> AuthRoleListResponse;
    role_delete: RoleDelete(AuthRoleDeleteRequest) -> AuthRoleDeleteResponse;
    role_grant_permission: RoleGrantPermission(AuthRoleGrantPermissionRequest) -> AuthRoleGrantPermissionResponse;
    role_revoke_permission: RoleRevokePermission(AuthRoleRevokePermissionRequest) -> AuthRoleRevokePermissionResponse;
}

impl<F: Frontend> Services<F> {
    /// Names the user of a call that may invalidate its own token. A lagging member first waits for
    /// the token's login, as the call would anyway.
    async fn identify_for_audit(&self, call: &mut Call, tally: &Tally) -> Result<(), Status> {
        if let Some(entry) = &tally.audit_entry
            && let Method::AuthDisable | Method::UserDelete | Method::UserChangePassword =
                call.method
            && let caller @ Caller::Token(_) = call.caller()
        {
            self.member.authorize(&caller, Requirement::User).await?;
            entry.identify();
        }
        Ok(())
    }

    /// Issues a token. The call's own credentials are ignored.
    pub(super) async fn authenticate(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::AuthenticateResponse, Status> {
        let fails_over = call.fails_over();
        tokio::select! {
            biased;
            // If all members are stopping, the login would time out, or yield a token that their restart
            // forgets. Either is final for the watch that Go's client is about to resume.
            () = self.stop.cancelled(), if fails_over => Err(retry_login()),
            result = self.log_in(call, tally) => result,
        }
    }

    async fn log_in(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::AuthenticateResponse, Status> {
        let mut request: pb::AuthenticateRequest = self.receive(call, tally).await?;
        // Thousands of checks may wait for long, so each keeps only the bytes that it needs.
        if request.name.len() <= SMALL_BYTES {
            request.password = auth::significant_part(&request.password).to_owned();
            call.request = request.encode_to_vec().into();
            call.messages.upload.release();
        }
        let token = match self.member.authenticate(call.remote, request).await {
            // The login may be for a stream that a stuck member has ended, and that etcd would have kept.
            Err(Error::Timeout | Error::TimeoutConnLost | Error::TimeoutLeaderFail)
                if call.requires_leader() && call.fails_over() =>
            {
                return Err(retry_login());
            }
            // A stopping leader ends its streams just before it hands over, so their logins meet the change.
            Err(Error::LeaderChanged) if call.fails_over() => return Err(retry_login()),
            result => result?,
        };
        Ok(pb::AuthenticateResponse {
            header: Some(self.member.header()),
            token,
        })
    }
}

/// Returns the status that makes Go's client repeat a login. The client matches this message. It also repeats a
/// login after `DeadlineExceeded`, but then closes its watches once it runs out of attempts.
pub(super) fn retry_login() -> Status {
    Status::unavailable("there is no connection available")
}
