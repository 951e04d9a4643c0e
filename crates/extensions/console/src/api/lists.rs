//! Watchers, users and roles.

use std::ops::ControlFlow;
use std::sync::Arc;

use api::authpb::{Role, User};
use api::stelepb::Watcher;
use backend::{Bucket, View};
use member::extension::Readable;
use member_api::{Caller, Frontend, Requirement};
use serde_json::{Value, json};

use crate::Console;
use crate::wire::{Failure, Response, base64_start};

const MAX_WATCHERS: usize = 500;
/// Maximum number of users, and of roles.
const MAX_ACCOUNTS: usize = 1000;
/// Maximum number of roles that are shown per user, and of permissions per role.
const MAX_GRANTS: usize = 50;

impl<F: Frontend> Console<F> {
    /// Lists all watchers for root, and their own for other users.
    pub(super) async fn watchers(&self, caller: &Caller) -> Response {
        let (user, need) = if self.is_root(caller).await {
            (None, Requirement::Root)
        } else {
            let user = self.member.user_name(caller);
            let user = user.ok_or(api::Error::PermissionDenied)?;
            (Some(user), Requirement::User)
        };
        let hub = Arc::clone(self.member.watch_hub());
        let list = move || {
            let (count, watchers) = hub.watchers(user.as_deref(), MAX_WATCHERS);
            json!({ "count": count, "watchers": watchers.iter().map(watcher).collect::<Value>() })
        };
        let read = || self.sources.inspector.inspect(list);
        Ok(self.member.read_as(caller, need, read).await?)
    }

    /// Lists users and roles from the database, because the Auth service would need a proposal for
    /// each.
    pub(super) async fn access(&self, caller: &Caller) -> Response {
        let inspector = &self.sources.inspector;
        let list = |Readable { is_root, .. }| {
            let view = inspector.store().database();
            inspector.inspect(move || -> Response {
                if !is_root {
                    return Err(api::Error::PermissionDenied.into());
                }
                let (users, more_users) = accounts(&view, Bucket::AuthUsers, user)?;
                let (roles, more_roles) = accounts(&view, Bucket::AuthRoles, role)?;
                Ok(json!({ "users": users, "roles": roles, "has_more": more_users || more_roles }))
            })
        };
        // As for keys, the member must not be quarantined, and catches up first.
        inspector.read(caller, list).await?
    }
}

/// Returns the first records of a bucket, and whether it has more.
fn accounts<M: prost::Message + Default>(
    view: &View,
    bucket: Bucket,
    show: fn(&M) -> Value,
) -> Result<(Vec<Value>, bool), Failure> {
    let mut shown = Vec::new();
    let mut has_more = false;
    view.for_each(bucket, b"", None, &mut |_, record| {
        has_more = shown.len() == MAX_ACCOUNTS;
        if has_more {
            return ControlFlow::Break(());
        }
        shown.extend(M::decode(record).ok().as_ref().map(show));
        ControlFlow::Continue(())
    })
    .map_err(Failure::internal)?;
    Ok((shown, has_more))
}

fn user(user: &User) -> Value {
    json!({
        "name": base64_start(&user.name),
        "has_password": !user.options.is_some_and(|options| options.no_password),
        "role_count": user.roles.len(),
        "roles": user.roles[..user.roles.len().min(MAX_GRANTS)],
    })
}

fn role(role: &Role) -> Value {
    let permissions = role
        .key_permission
        .iter()
        .take(MAX_GRANTS)
        .map(|permission| {
            json!({
                "type": permission.perm_type().as_str_name(),
                "key": base64_start(&permission.key),
                "range_end": base64_start(&permission.range_end),
            })
        });
    json!({
        "name": base64_start(&role.name),
        "permission_count": role.key_permission.len(),
        "permissions": permissions.collect::<Value>(),
    })
}

pub(super) fn watcher(watcher: &Watcher) -> Value {
    json!({
        "key": base64_start(&watcher.key),
        "range_end": base64_start(&watcher.range_end),
        "client": watcher.client,
        "user": watcher.user,
        "lag": watcher.lag,
        "is_blocked": watcher.blocked,
    })
}
