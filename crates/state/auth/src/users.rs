//! Operations on users.

use api::authpb::{User as UserRecord, UserAddOptions};
use api::etcdserverpb as pb;
use backend::Records;

use crate::identity::Caller;
use crate::permissions::ROOT;
use crate::store::{AuthStore, Entry, check_name_len, has_role, no_password};

impl AuthStore {
    pub(crate) fn user_add(
        &mut self,
        records: &mut impl Records,
        request: pb::AuthUserAddRequest,
        entry: &Entry<'_>,
    ) -> Result<pb::AuthUserAddResponse, api::Error> {
        if request.name.is_empty() {
            return Err(api::Error::UserEmpty);
        }
        check_name_len(&request.name)?;
        if self.users.contains_key(request.name.as_bytes()) {
            return Err(api::Error::UserAlreadyExist);
        }
        // Store the options even if they are empty, as etcd does. Only records of old releases have
        // none.
        let options = request
            .options
            .unwrap_or(UserAddOptions { no_password: false });
        let mut user = UserRecord {
            options: self.rules.stores_user_options().then_some(options),
            ..Default::default()
        };
        if !options.no_password {
            let plain = &request.password;
            let hashed = &request.hashed_password;
            user.password = self.stored_password(plain, hashed, &request.name, entry)?;
        }
        tracing::info!("user-name" = request.name, "added a user");
        user.name = request.name.into();
        self.put_user(records, user);
        self.bump_revision(records);
        Ok(pb::AuthUserAddResponse::default())
    }

    pub(crate) fn user_delete(
        &mut self,
        records: &mut impl Records,
        request: &pb::AuthUserDeleteRequest,
    ) -> Result<pb::AuthUserDeleteResponse, api::Error> {
        if self.protects_root() && request.name == ROOT {
            return Err(api::Error::InvalidAuthMgmt);
        }
        let user = self
            .users
            .get(request.name.as_bytes())
            .ok_or(api::Error::UserNotFound)?;
        tracing::info!("user-name" = request.name, "user-roles" = ?user.roles, "deleted a user");
        self.remove_user(records, &request.name);
        self.bump_revision(records);
        Ok(pb::AuthUserDeleteResponse::default())
    }

    /// The password of a `no_password` user stays empty, regardless of the request.
    pub(crate) fn user_change_password(
        &mut self,
        records: &mut impl Records,
        request: &pb::AuthUserChangePasswordRequest,
        entry: &Entry<'_>,
    ) -> Result<pb::AuthUserChangePasswordResponse, api::Error> {
        let user = self
            .users
            .get(request.name.as_bytes())
            .ok_or(api::Error::UserNotFound)?;
        let mut user = UserRecord {
            password: bytes::Bytes::new(),
            ..user.clone()
        };
        if !no_password(&user) {
            let plain = &request.password;
            let hashed = &request.hashed_password;
            user.password = self.stored_password(plain, hashed, &request.name, entry)?;
        }
        tracing::info!(
            "user-name" = request.name,
            "user-roles" = ?user.roles,
            "changed a password of a user"
        );
        self.put_user(records, user);
        self.bump_revision(records);
        self.view().provider().drop_user(&request.name);
        Ok(pb::AuthUserChangePasswordResponse::default())
    }

    /// The root role can be granted even if it has no record.
    pub(crate) fn user_grant_role(
        &mut self,
        records: &mut impl Records,
        request: &pb::AuthUserGrantRoleRequest,
    ) -> Result<pb::AuthUserGrantRoleResponse, api::Error> {
        let user = self
            .users
            .get(request.user.as_bytes())
            .ok_or(api::Error::UserNotFound)?;
        if request.role != ROOT && !self.roles.contains_key(request.role.as_bytes()) {
            return Err(api::Error::RoleNotFound);
        }
        if has_role(user, &request.role) {
            tracing::warn!(
                "user-name" = request.user,
                "user-roles" = ?user.roles,
                "duplicate-role-name" = request.role,
                "ignored grant role request to a user"
            );
            return Ok(pb::AuthUserGrantRoleResponse::default());
        }
        let mut user = user.clone();
        user.roles.push(request.role.clone());
        user.roles.sort_unstable();
        tracing::info!(
            "user-name" = request.user,
            "user-roles" = ?user.roles,
            "added-role-name" = request.role,
            "granted a role to a user"
        );
        self.put_user(records, user);
        self.bump_revision(records);
        Ok(pb::AuthUserGrantRoleResponse::default())
    }

    pub(crate) fn user_revoke_role(
        &mut self,
        records: &mut impl Records,
        request: &pb::AuthUserRevokeRoleRequest,
    ) -> Result<pb::AuthUserRevokeRoleResponse, api::Error> {
        if self.protects_root() && request.name == ROOT && request.role == ROOT {
            return Err(api::Error::InvalidAuthMgmt);
        }
        let user = self
            .users
            .get(request.name.as_bytes())
            .ok_or(api::Error::UserNotFound)?;
        if !has_role(user, &request.role) {
            return Err(api::Error::RoleNotGranted);
        }
        let mut changed = user.clone();
        changed.roles.retain(|role| *role != request.role);
        tracing::info!(
            "user-name" = request.name,
            "old-user-roles" = ?user.roles,
            "new-user-roles" = ?changed.roles,
            "revoked-role-name" = request.role,
            "revoked a role from a user"
        );
        self.put_user(records, changed);
        self.bump_revision(records);
        Ok(pb::AuthUserRevokeRoleResponse::default())
    }

    /// Allowed for root and for the user in question.
    pub(crate) fn user_get(
        &self,
        request: &pb::AuthUserGetRequest,
        caller: Caller<'_>,
    ) -> Result<pb::AuthUserGetResponse, api::Error> {
        if request.name != caller.username {
            self.permissions().is_admin(caller)?;
        }
        let user = self
            .users
            .get(request.name.as_bytes())
            .ok_or(api::Error::UserNotFound)?;
        Ok(pb::AuthUserGetResponse {
            header: None,
            roles: user.roles.clone(),
        })
    }

    pub(crate) fn user_list(&self) -> pb::AuthUserListResponse {
        pb::AuthUserListResponse {
            header: None,
            users: names(self.users.keys()),
        }
    }
}

pub(crate) fn names<'a>(keys: impl Iterator<Item = &'a bytes::Bytes>) -> Vec<String> {
    keys.map(|name| String::from_utf8_lossy(name).into_owned())
        .collect()
}
