//! The plan: the requests that make a cluster match a file.

use std::collections::BTreeSet;

use api::authpb::{Permission, UserAddOptions, permission::Type};
use api::etcdserverpb as pb;
use auth::AuthOp;
use bytes::Bytes;
use go_compat::quote;

use crate::print::permission;
use crate::{Accounts, AuthFile, Error, Login, ROOT, User, access_by_range};

/// One request of a plan.
pub struct Change {
    /// The request, which may contain a password.
    pub op: AuthOp,
    /// What the request does, for the operator.
    pub description: String,
    /// Whether it deletes a user or a role that the file does not name.
    pub is_pruning: bool,
}

#[derive(Default)]
struct Plan(Vec<Change>);

impl AuthFile {
    /// Returns the changes that turn `current` into this file. They never lock root out. If the
    /// cluster has authentication, pass them through [`order`](crate::order()).
    pub fn plan(&self, current: &Accounts) -> Result<Vec<Change>, Error> {
        let wanted = &self.accounts;
        let mut plan = Plan::default();
        for (name, permissions) in &wanted.roles {
            let old = current.roles.get(name).map(Vec::as_slice);
            if old.is_none() {
                let op = AuthOp::RoleAdd(pb::AuthRoleAddRequest { name: name.clone() });
                plan.push(op, format!("add role {}", quote(name)));
            }
            plan.set_permissions(name, permissions, old.unwrap_or_default());
        }
        for (name, user) in &wanted.users {
            plan.set_user(name, user, current.users.get(name))
                .map_err(|problem| self.user_error(name, problem))?;
        }
        for name in current.users.keys() {
            if name != ROOT && !wanted.users.contains_key(name) {
                let op = AuthOp::UserDelete(pb::AuthUserDeleteRequest { name: name.clone() });
                plan.push(op, format!("delete user {}", quote(name)))
                    .is_pruning = true;
            }
        }
        for role in current.roles.keys() {
            if !wanted.roles.contains_key(role) {
                let op = AuthOp::RoleDelete(pb::AuthRoleDeleteRequest { role: role.clone() });
                plan.push(op, format!("delete role {}", quote(role)))
                    .is_pruning = true;
            }
        }
        Ok(plan.0)
    }
}

/// Returns the changes that take roles from a user, and grant them again.
pub(crate) fn leave_and_rejoin(name: &str, roles: &BTreeSet<String>) -> Vec<Change> {
    let mut plan = Plan::default();
    let none = BTreeSet::new();
    plan.set_roles(name, &none, roles);
    plan.set_roles(name, roles, &none);
    plan.0
}

impl Plan {
    fn push(&mut self, op: AuthOp, description: String) -> &mut Change {
        let at = self.0.len();
        let is_pruning = false;
        self.0.push(Change {
            op,
            description,
            is_pruning,
        });
        &mut self.0[at]
    }

    fn set_permissions(&mut self, role: &str, wanted: &[Permission], stored: &[Permission]) {
        let mut old = access_by_range(stored);
        let mut grants = Vec::new();
        for ((key, end), access) in access_by_range(wanted) {
            match old.remove(&(key, end)) {
                Some(had) if had == access => {}
                Some(had) => {
                    // If ranges share a start key, a grant may add to the old access instead of replacing it.
                    let shares_key = stored.iter().filter(|it| it.key == key).count() > 1;
                    if shares_key && access != Type::Readwrite {
                        self.revoke(role, had, key, end);
                    }
                    self.grant(role, access, key, end);
                }
                None => grants.push((access, key, end)),
            }
        }
        // New ranges follow, because they could make a start key shared.
        for (access, key, end) in grants {
            self.grant(role, access, key, end);
        }
        for ((key, end), access) in old {
            self.revoke(role, access, key, end);
        }
    }

    fn grant(&mut self, role: &str, access: Type, key: &Bytes, end: &Bytes) {
        let perm = Some(Permission {
            perm_type: access as i32,
            key: key.clone(),
            range_end: end.clone(),
        });
        let name = role.to_owned();
        let what = permission(access, key, end);
        let op = AuthOp::RoleGrantPermission(pb::AuthRoleGrantPermissionRequest { name, perm });
        self.push(op, format!("grant {what} to role {}", quote(role)));
    }

    fn revoke(&mut self, role: &str, access: Type, key: &Bytes, end: &Bytes) {
        let op = AuthOp::RoleRevokePermission(pb::AuthRoleRevokePermissionRequest {
            role: role.to_owned(),
            key: key.clone(),
            range_end: end.clone(),
        });
        let what = permission(access, key, end);
        self.push(op, format!("revoke {what} from role {}", quote(role)));
    }

    fn set_user(
        &mut self,
        name: &str,
        new: &User,
        mut old: Option<&User>,
    ) -> Result<(), &'static str> {
        // While authentication is off, nothing reveals a user's password, or whether it has one. No
        // request changes the latter either, so only a new user certainly has the login of the file.
        if new.login != Login::Unknown && old.take_if(|it| it.login == Login::Unknown).is_some() {
            let op = AuthOp::UserDelete(pb::AuthUserDeleteRequest {
                name: name.to_owned(),
            });
            self.push(op, format!("delete user {} to replace it", quote(name)));
        }
        let none = BTreeSet::new();
        let old_roles = old.map_or(&none, |it| &it.roles);
        if name == ROOT && old_roles.contains(ROOT) && !new.roles.contains(ROOT) {
            return Err("cannot lose the role root; add it to the user's roles");
        }
        self.set_login(name, &new.login, old.map(|it| &it.login))?;
        self.set_roles(name, &new.roles, old_roles);
        Ok(())
    }

    fn set_login(
        &mut self,
        name: &str,
        new: &Login,
        old: Option<&Login>,
    ) -> Result<(), &'static str> {
        match (new, old) {
            (Login::Password(password), None) => self.add_user(name, Some(password)),
            (Login::NoPassword, None) => self.add_user(name, None),
            (_, None) => return Err("is new, and needs password-file or no-password"),
            (Login::Password(password), Some(Login::OtherPassword)) => {
                let op = AuthOp::UserChangePassword(pb::AuthUserChangePasswordRequest {
                    name: name.to_owned(),
                    password: password.clone(),
                    ..Default::default()
                });
                self.push(op, format!("change the password of user {}", quote(name)));
            }
            (Login::Password(_), Some(Login::NoPassword)) => {
                return Err(
                    "was created without a password; to change that, delete the user first",
                );
            }
            (Login::NoPassword, Some(Login::Password(_) | Login::OtherPassword)) => {
                return Err("was created with a password; to change that, delete the user first");
            }
            _ => {}
        }
        Ok(())
    }

    fn add_user(&mut self, name: &str, password: Option<&str>) {
        let no_password = password.is_none();
        let op = AuthOp::UserAdd(pb::AuthUserAddRequest {
            name: name.to_owned(),
            password: password.unwrap_or_default().to_owned(),
            options: Some(UserAddOptions { no_password }),
            ..Default::default()
        });
        self.push(op, format!("add user {}", quote(name)));
    }

    fn set_roles(&mut self, name: &str, wanted: &BTreeSet<String>, old: &BTreeSet<String>) {
        for role in wanted.difference(old).cloned() {
            let description = format!("grant role {} to user {}", quote(&role), quote(name));
            let user = name.to_owned();
            let op = AuthOp::UserGrantRole(pb::AuthUserGrantRoleRequest { user, role });
            self.push(op, description);
        }
        for role in old.difference(wanted).cloned() {
            let description = format!("revoke role {} from user {}", quote(&role), quote(name));
            let name = name.to_owned();
            let op = AuthOp::UserRevokeRole(pb::AuthUserRevokeRoleRequest { name, role });
            self.push(op, description);
        }
    }
}
