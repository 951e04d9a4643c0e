//! Permission checks against a snapshot of one auth revision.

use std::sync::Arc;

use api::authpb::{Permission, permission::Type};
use api::etcdserverpb as pb;
use api::{KeyRange, KeySet, RangeEnd};
use bytes::Bytes;
use pb::request_op::Request as RequestOp;

use crate::grant_tree::GrantTree;
use crate::identity::Caller;
use crate::rules::Rules;
use crate::user_map::UserMap;

/// The name of the root user and of the root role.
pub(crate) const ROOT: &str = "root";

/// The kind of access to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

/// The combined permissions of a user's roles, shared between users with the same roles.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Grants {
    read: Granted,
    write: Granted,
}

/// The permissions for one kind of access.
#[derive(Debug, Default, PartialEq, Eq)]
struct Granted {
    keys: KeySet,
    /// The same permissions, for checking empty ranges.
    tree: GrantTree,
}

impl Grants {
    /// Combines permissions, given in the stored order of the roles and of their permissions. A
    /// permission of an unknown type grants nothing.
    pub(crate) fn union(permissions: &[&Permission], rules: Rules) -> Self {
        let of = |kind: Type| {
            let granting_types = [kind as i32, Type::Readwrite as i32];
            let ranges = permissions
                .iter()
                .filter(|permission| granting_types.contains(&permission.perm_type))
                .map(|permission| {
                    KeyRange::new(permission.key.clone(), permission.range_end.clone())
                });
            let mut keys = KeySet::default();
            // A permission with an empty key covers nothing. Only old releases store those.
            for range in ranges.clone().filter(|range| !range.key.is_empty()) {
                keys.insert(range);
            }
            Granted {
                keys,
                tree: GrantTree::new(ranges, rules),
            }
        };
        Self {
            read: of(Type::Read),
            write: of(Type::Write),
        }
    }
}

/// Returns whether a range contains no key because its end is not above its start.
pub fn is_empty_range(key: &[u8], range_end: &[u8]) -> bool {
    KeyRange::new(key, range_end).is_empty()
}

impl Granted {
    fn covers(&self, key: &[u8], range_end: &[u8]) -> bool {
        if is_empty_range(key, range_end) {
            self.tree.permits(key, range_end)
        } else {
            self.keys.covers(KeyRange::new(key, range_end))
        }
    }
}

/// A user, compiled for permission checks.
#[derive(Debug)]
pub(crate) struct User {
    /// The bcrypt hash string.
    pub(crate) password: Bytes,
    pub(crate) no_password: bool,
    pub(crate) root: bool,
    pub(crate) grants: Arc<Grants>,
}

/// Whether authentication is enabled, and whether it ever was.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Switch {
    /// It has been off since the cluster was formed.
    #[default]
    NeverEnabled,
    /// It is on.
    Enabled,
    /// It was turned off with `auth disable`.
    Disabled,
}

/// An immutable snapshot of everything that permission checks need, at one auth revision. A change
/// creates a new snapshot that shares the unchanged parts with the old one.
#[derive(Clone, Debug, Default)]
pub struct Permissions {
    pub(crate) switch: Switch,
    pub(crate) revision: u64,
    pub(crate) users: UserMap,
}

/// The password hash that a login must match, and the auth revision at which it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PasswordCheck {
    /// The user.
    pub username: Arc<str>,
    /// The bcrypt hash string.
    pub hash: Bytes,
    /// The auth revision at which the hash was read. If the applied [`Login`](crate::Login) has a
    /// different one, the password may have changed in between, and the login must restart.
    pub revision: u64,
}

impl Permissions {
    /// Returns whether authentication is enabled. While it is disabled, every check passes.
    pub fn enabled(&self) -> bool {
        self.switch == Switch::Enabled
    }

    /// Like [`Self::enabled`], but also tells whether authentication was enabled before.
    pub fn switch(&self) -> Switch {
        self.switch
    }

    /// Returns the auth revision, which increases with every change to users, roles and
    /// permissions.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns whether any user exists.
    pub fn has_users(&self) -> bool {
        !self.users.is_empty()
    }

    /// Returns whether a user exists.
    pub fn has_user(&self, name: &str) -> bool {
        self.users.get(name.as_bytes()).is_some()
    }

    /// Checks that the caller may read `key`, or the range up to `range_end` in etcd's notation:
    /// empty for the key alone, or one zero byte for all keys from `key` on.
    pub fn is_range_permitted(
        &self,
        caller: Caller<'_>,
        key: &[u8],
        range_end: &[u8],
    ) -> Result<(), api::Error> {
        self.check(caller, Access::Read, key, range_end)
    }

    /// Checks that the caller may write a key.
    pub fn is_put_permitted(&self, caller: Caller<'_>, key: &[u8]) -> Result<(), api::Error> {
        self.check(caller, Access::Write, key, &[])
    }

    /// Checks that the caller may delete a range.
    pub fn is_delete_range_permitted(
        &self,
        caller: Caller<'_>,
        key: &[u8],
        range_end: &[u8],
    ) -> Result<(), api::Error> {
        self.check(caller, Access::Write, key, range_end)
    }

    /// Checks that the caller has the root role. Unlike the key checks, this ignores the auth
    /// revision.
    pub fn is_admin(&self, caller: Caller<'_>) -> Result<(), api::Error> {
        if !self.enabled() {
            return Ok(());
        }
        if caller.username.is_empty() {
            return Err(api::Error::UserEmpty);
        }
        match self.users.get(caller.username.as_bytes()) {
            Some(user) if user.root => Ok(()),
            Some(_) => Err(api::Error::PermissionDenied),
            None => Err(api::Error::UserNotFound),
        }
    }

    /// Checks that the request is authenticated as any user, as required for the member list,
    /// status, the alarm list and leases without their keys. The user need not exist, and the auth
    /// revision need not be current.
    pub fn is_identified(&self, has_info: bool) -> Result<(), api::Error> {
        if self.enabled() && !has_info {
            Err(api::Error::UserEmpty)
        } else {
            Ok(())
        }
    }

    fn check(
        &self,
        caller: Caller<'_>,
        access: Access,
        key: &[u8],
        range_end: &[u8],
    ) -> Result<(), api::Error> {
        if !self.enabled() {
            return Ok(());
        }
        if caller.revision == 0 {
            return Err(api::Error::UserEmpty);
        }
        if caller.revision < self.revision {
            return Err(api::Error::AuthOldRevision);
        }
        let user = self
            .users
            .get(caller.username.as_bytes())
            .ok_or(api::Error::PermissionDenied)?;
        let set = match access {
            Access::Read => &user.grants.read,
            Access::Write => &user.grants.write,
        };
        if user.root || set.covers(key, range_end) {
            Ok(())
        } else {
            Err(api::Error::PermissionDenied)
        }
    }

    /// Returns all keys that the caller may read, as disjoint ascending ranges. An end is
    /// exclusive, and `None` means no upper bound.
    pub fn readable_ranges(
        &self,
        caller: Caller<'_>,
    ) -> Result<Vec<(Bytes, Option<Bytes>)>, api::Error> {
        match self.check(caller, Access::Read, &[0], &[0]) {
            Ok(()) => Ok(vec![(Bytes::new(), None)]),
            Err(api::Error::PermissionDenied) => {
                let user = self.users.get(caller.username.as_bytes());
                let user = user.ok_or(api::Error::PermissionDenied)?;
                let exclusive = |end: &RangeEnd| match end {
                    RangeEnd::Before(end) => Some(end.clone()),
                    RangeEnd::Through(last) => Some([&last[..], &[0]].concat().into()),
                    RangeEnd::Open => None,
                };
                let intervals = user.grants.read.keys.intervals();
                Ok(intervals
                    .map(|(start, end)| (start.clone(), exclusive(end)))
                    .collect())
            }
            Err(error) => Err(error),
        }
    }

    /// Starts a login by looking up the hash that the password must match.
    pub fn login(&self, username: &str) -> Result<PasswordCheck, api::Error> {
        if !self.enabled() {
            return Err(api::Error::AuthNotEnabled);
        }
        let user = self
            .users
            .get(username.as_bytes())
            .ok_or(api::Error::AuthFailed)?;
        if user.no_password {
            return Err(api::Error::NoPasswordUser);
        }
        Ok(PasswordCheck {
            username: username.into(),
            hash: user.password.clone(),
            revision: self.revision,
        })
    }
}

/// A source of the keys attached to leases.
pub trait LeaseKeys {
    /// Calls `visit` for each key attached to a lease, stopping at the first error. An unknown
    /// lease has no keys.
    fn visit(
        &self,
        lease: i64,
        visit: &mut dyn FnMut(&[u8]) -> Result<(), api::Error>,
    ) -> Result<(), api::Error>;
}

impl<F, I> LeaseKeys for F
where
    F: Fn(i64) -> I,
    I: IntoIterator<Item: AsRef<[u8]>>,
{
    fn visit(
        &self,
        lease: i64,
        visit: &mut dyn FnMut(&[u8]) -> Result<(), api::Error>,
    ) -> Result<(), api::Error> {
        self(lease)
            .into_iter()
            .try_for_each(|key| visit(key.as_ref()))
    }
}

/// Checks for whole requests.
impl Permissions {
    /// Checks a Range, which needs READ on the range.
    pub fn check_range(
        &self,
        caller: Caller<'_>,
        request: &pb::RangeRequest,
    ) -> Result<(), api::Error> {
        self.is_range_permitted(caller, &request.key, &request.range_end)
    }

    /// Checks a Put, which needs WRITE on the key, and READ for `prev_kv`. With a lease it also
    /// needs WRITE on all keys attached to that lease, since they will be deleted together.
    pub fn check_put(
        &self,
        caller: Caller<'_>,
        request: &pb::PutRequest,
        leases: &impl LeaseKeys,
    ) -> Result<(), api::Error> {
        if !self.enabled() {
            return Ok(());
        }
        self.is_put_permitted(caller, &request.key)?;
        if request.lease != 0 {
            self.check_lease_write(caller, request.lease, leases)?;
        }
        if request.prev_kv {
            self.is_range_permitted(caller, &request.key, &[])?;
        }
        Ok(())
    }

    /// Checks a DeleteRange, which needs WRITE on the range, and READ for `prev_kv`.
    pub fn check_delete_range(
        &self,
        caller: Caller<'_>,
        request: &pb::DeleteRangeRequest,
    ) -> Result<(), api::Error> {
        let key = &request.key;
        let range_end = &request.range_end;
        self.is_delete_range_permitted(caller, key, range_end)?;
        if request.prev_kv {
            self.is_range_permitted(caller, key, range_end)?;
        }
        Ok(())
    }

    /// Checks a Txn, which needs READ on the compared keys and the permissions for the operations
    /// of both branches, including nested ones. An empty transaction needs nothing, not even a
    /// user.
    pub fn check_txn(
        &self,
        caller: Caller<'_>,
        request: &pb::TxnRequest,
        leases: &impl LeaseKeys,
    ) -> Result<(), api::Error> {
        if !self.enabled() {
            return Ok(());
        }
        for compare in &request.compare {
            self.is_range_permitted(caller, &compare.key, &compare.range_end)?;
        }
        for op in request.success.iter().chain(&request.failure) {
            match &op.request {
                Some(RequestOp::RequestRange(range)) => self.check_range(caller, range)?,
                Some(RequestOp::RequestPut(put)) => self.check_put(caller, put, leases)?,
                Some(RequestOp::RequestDeleteRange(delete)) => {
                    self.check_delete_range(caller, delete)?;
                }
                Some(RequestOp::RequestTxn(nested)) => self.check_txn(caller, nested, leases)?,
                None => {}
            }
        }
        Ok(())
    }

    /// Checks a LeaseRevoke or LeaseKeepAlive, which needs WRITE on every attached key. Root passes
    /// even with a stale auth revision.
    pub fn check_lease_write(
        &self,
        caller: Caller<'_>,
        lease: i64,
        leases: &impl LeaseKeys,
    ) -> Result<(), api::Error> {
        if self.is_admin(caller).is_ok() {
            return Ok(());
        }
        leases.visit(lease, &mut |key| self.is_put_permitted(caller, key))
    }

    /// Checks a LeaseTimeToLive with keys, or one lease of LeaseLeases, which needs READ on every
    /// attached key. Root passes even with a stale auth revision.
    pub fn check_lease_read(
        &self,
        caller: Caller<'_>,
        lease: i64,
        leases: &impl LeaseKeys,
    ) -> Result<(), api::Error> {
        if self.is_admin(caller).is_ok() {
            return Ok(());
        }
        leases.visit(lease, &mut |key| self.is_range_permitted(caller, key, &[]))
    }

    /// Checks the creation of a watcher, which needs READ on the range. The check is not repeated
    /// later. As in the request, an empty key stands for the smallest key.
    pub fn check_watch(
        &self,
        caller: Caller<'_>,
        key: &[u8],
        range_end: &[u8],
    ) -> Result<(), api::Error> {
        let key = if key.is_empty() { &[0] } else { key };
        self.is_range_permitted(caller, key, range_end)
    }
}
