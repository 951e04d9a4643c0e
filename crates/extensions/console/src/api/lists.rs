//! Leases, watchers, users and roles.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use api::authpb::{Role, User};
use api::etcdserverpb::LeaseTimeToLiveRequest;
use api::stelepb::Watcher;
use backend::{Bucket, View};
use futures_util::future::join_all;
use member::extension::{Inspector, Readable};
use member_api::{Caller, Frontend, Requirement};
use mvcc::KeyRanges;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::Console;
use crate::wire::{Failure, Response, base64_start};

const LEASE_PAGE_LEN: usize = 25;
/// Number of keys that are shown per lease.
const KEYS_PER_LEASE: usize = 3;
/// Maximum number of keys of a lease that are visited while the lessor is locked, which blocks apply.
const MAX_CHECKED_KEYS: usize = 10_000;
/// How long to wait for the leader, which alone knows a lease's remaining time.
const TIME_TO_LIVE_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_WATCHERS: usize = 500;
/// Maximum number of users, and of roles.
const MAX_ACCOUNTS: usize = 1000;
/// Maximum number of roles that are shown per user, and of permissions per role.
const MAX_GRANTS: usize = 50;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Leases {
    /// The number of leases on the previous pages.
    offset: usize,
}

impl<F: Frontend> Console<F> {
    pub(super) async fn leases(&self, caller: &Caller, request: Leases) -> Response {
        let inspector = &self.sources.inspector;
        let list = |Readable { keys, is_root }| {
            let visible = (!is_root).then_some(keys);
            let source = inspector.clone();
            inspector.inspect(move || list_leases(&source, visible.as_ref(), request.offset))
        };
        let (count, page) = inspector.read(caller, list).await?;
        let leases = page.into_iter().map(|(id, mut lease)| async move {
            let query = self
                .member
                .lease_time_to_live(caller, LeaseTimeToLiveRequest { id, keys: false });
            if let Ok(Ok(response)) = tokio::time::timeout(TIME_TO_LIVE_TIMEOUT, query).await {
                lease["ttl"] = response.ttl.max(0).into();
            }
            lease
        });
        Ok(json!({ "count": count, "page_len": LEASE_PAGE_LEN, "leases": join_all(leases).await }))
    }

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

/// Returns the number of leases, and a page of them by ID. With `visible`, only those count that
/// have keys, no key outside of it, and few enough keys to check that.
fn list_leases(
    inspector: &Inspector,
    visible: Option<&KeyRanges>,
    offset: usize,
) -> (usize, Vec<(i64, Value)>) {
    let listing = inspector.lessor().leases();
    let mut ids = listing.sorted();
    if let Some(visible) = visible {
        ids.retain(|id| {
            let lessor = inspector.lessor();
            lessor.keys(*id).is_ok_and(|mut keys| {
                (1..=MAX_CHECKED_KEYS).contains(&keys.len())
                    && keys.all(|key| visible.contains(key))
            })
        });
    }
    ids.sort_unstable();
    let page = ids.iter().skip(offset).take(LEASE_PAGE_LEN).map(|&id| {
        let lessor = inspector.lessor();
        // Keys may have been attached since the check above.
        let keys = || {
            let all = lessor.keys(id).into_iter().flatten().take(MAX_CHECKED_KEYS);
            all.filter(|key| visible.is_none_or(|visible| visible.contains(key)))
        };
        let key_count = match visible {
            None => lessor.keys(id).map_or(0, |keys| keys.len()),
            Some(_) => keys().count(),
        };
        let lease = json!({
            "id": format!("{id:016x}"),
            "granted_ttl": lessor.granted_ttl(id).unwrap_or_default(),
            "ttl": null,
            "key_count": key_count,
            "keys": keys().take(KEYS_PER_LEASE).map(|key| base64_start(key)).collect::<Value>(),
        });
        (id, lease)
    });
    (ids.len(), page.collect())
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
