//! The auth store: the replicated users, roles and enabled flag.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use api::authpb::{Role, User as UserRecord};
use api::etcdserverpb as pb;
use backend::{Bucket, Records, Source};
use bytes::Bytes;
use prost::Message;

use crate::RecoverError;
use crate::holders::Holders;
use crate::identity::Caller;
use crate::password::{self, Cost};
use crate::permissions::{Grants, Permissions, ROOT, Switch, User};
use crate::response::{AuthResponse, Login};
use crate::rules::Rules;
use crate::view::AuthView;
use crate::{AuthOp, user_map::UserMap};

const ENABLED_KEY: &[u8] = b"authEnabled";
const REVISION_KEY: &[u8] = b"authRevision";

/// bbolt's maximum key size. A longer name would permanently crash an etcd member.
const MAX_NAME_BYTES: usize = 32768;

/// The context of the log entry that carries an operation.
#[derive(Clone, Copy, Debug, Default)]
pub struct Entry<'a> {
    /// The user and auth revision from the entry's header.
    pub caller: Caller<'a>,
    /// The index of the previous entry, which is the consistent index when this one is applied.
    /// Simple tokens contain it.
    pub previous_index: u64,
    /// The current time for token expiry. The [`AuthView`] must be given times from the same clock.
    pub now: Duration,
}

/// The replicated auth state: users, roles and the enabled flag. See `docs/reference/auth.md`.
///
/// The apply thread owns it, and other threads read it through its [`AuthView`].
#[derive(Debug)]
pub struct AuthStore {
    switch: Switch,
    pub(crate) revision: u64,
    pub(crate) users: BTreeMap<Bytes, UserRecord>,
    pub(crate) roles: BTreeMap<Bytes, Role>,
    pub(crate) holders: Holders,
    /// `users` and `roles`, compiled for permission checks.
    compiled: UserMap,
    permissions: Arc<Permissions>,
    view: Arc<AuthView>,
    cost: Cost,
    pub(crate) rules: Rules,
}

/// The enabled flag, auth revision, users and roles loaded from a database.
type Loaded = (
    Switch,
    u64,
    BTreeMap<Bytes, UserRecord>,
    BTreeMap<Bytes, Role>,
);

impl AuthStore {
    /// Loads the store from a database, and initializes a missing auth revision to 1. `cost` is the
    /// bcrypt cost for plaintext passwords in old entries.
    pub fn open(
        source: &impl Source,
        records: &mut impl Records,
        view: Arc<AuthView>,
        cost: Cost,
    ) -> Result<Self, RecoverError> {
        let mut store = Self {
            switch: Switch::NeverEnabled,
            revision: 0,
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
            holders: Holders::default(),
            compiled: UserMap::default(),
            permissions: Arc::default(),
            view,
            cost,
            rules: Rules::default(),
        };
        store.recover(source)?;
        if store.revision == 0 {
            store.bump_revision(records);
            store.publish();
        }
        Ok(store)
    }

    /// Reloads the store from another database, after a snapshot from the leader. On an error the
    /// state is unchanged.
    ///
    /// Invalidates the tokens of users that were deleted or have a new password, and all tokens if
    /// authentication is now disabled.
    pub fn recover(&mut self, source: &impl Source) -> Result<(), RecoverError> {
        let (switch, revision, users, roles) = load(source)?;
        let old = std::mem::replace(&mut self.users, users);
        self.switch = switch;
        self.revision = revision;
        self.roles = roles;
        self.holders = Holders::default();
        for user in self.users.values() {
            self.holders.add(user);
        }
        for (name, user) in &old {
            if self
                .users
                .get(name)
                .is_none_or(|now| now.password != user.password)
            {
                self.view
                    .provider()
                    .drop_user(&String::from_utf8_lossy(name));
            }
        }
        if !self.enabled() {
            self.view.provider().drop_all();
        }
        self.compile_all();
        Ok(())
    }

    /// Sets the rules for the following operations.
    pub fn set_rules(&mut self, rules: Rules) {
        let previous = std::mem::replace(&mut self.rules, rules);
        if previous.orders_grants_by_end() != rules.orders_grants_by_end() {
            self.compile_all();
        }
    }

    /// Returns the view through which other threads read this store.
    pub fn view(&self) -> &Arc<AuthView> {
        &self.view
    }

    /// Returns the current permissions, for checking the entry that is being applied.
    pub fn permissions(&self) -> &Permissions {
        &self.permissions
    }

    /// Applies an operation: checks the caller's permission, validates the request, and then
    /// executes it. An error has no side effects. The same entries produce the same records,
    /// responses and errors on all members.
    pub fn apply(
        &mut self,
        records: &mut impl Records,
        op: AuthOp,
        entry: &Entry<'_>,
    ) -> Result<AuthResponse, api::Error> {
        if op.needs_root() {
            self.permissions.is_admin(entry.caller)?;
        }
        self.apply_unchecked(records, op, entry)
    }

    /// Like [`AuthStore::apply`], but lets any caller manage users and roles.
    pub fn apply_unchecked(
        &mut self,
        records: &mut impl Records,
        op: AuthOp,
        entry: &Entry<'_>,
    ) -> Result<AuthResponse, api::Error> {
        let before = self.revision;
        let response = match op {
            AuthOp::Authenticate(r) => self.authenticate(&r, entry).map(AuthResponse::Authenticate),
            AuthOp::Enable(_) => self.enable(records).map(AuthResponse::Enable),
            AuthOp::Disable(_) => Ok(AuthResponse::Disable(self.disable(records))),
            AuthOp::Status(_) => Ok(AuthResponse::Status(self.status())),
            AuthOp::UserAdd(r) => self.user_add(records, r, entry).map(AuthResponse::UserAdd),
            AuthOp::UserDelete(r) => self.user_delete(records, &r).map(AuthResponse::UserDelete),
            AuthOp::UserChangePassword(r) => self
                .user_change_password(records, &r, entry)
                .map(AuthResponse::UserChangePassword),
            AuthOp::UserGrantRole(r) => self
                .user_grant_role(records, &r)
                .map(AuthResponse::UserGrantRole),
            AuthOp::UserGet(r) => self.user_get(&r, entry.caller).map(AuthResponse::UserGet),
            AuthOp::UserRevokeRole(r) => self
                .user_revoke_role(records, &r)
                .map(AuthResponse::UserRevokeRole),
            AuthOp::RoleAdd(r) => self.role_add(records, r).map(AuthResponse::RoleAdd),
            AuthOp::RoleGrantPermission(r) => self
                .role_grant(records, r)
                .map(AuthResponse::RoleGrantPermission),
            AuthOp::RoleGet(r) => self.role_get(&r, entry.caller).map(AuthResponse::RoleGet),
            AuthOp::RoleRevokePermission(r) => self
                .role_revoke(records, &r)
                .map(AuthResponse::RoleRevokePermission),
            AuthOp::RoleDelete(r) => self.role_delete(records, &r).map(AuthResponse::RoleDelete),
            AuthOp::UserList(_) => Ok(AuthResponse::UserList(self.user_list())),
            AuthOp::RoleList(_) => Ok(AuthResponse::RoleList(self.role_list())),
        };
        if self.revision != before || self.switch != self.permissions.switch {
            self.publish();
        }
        response
    }

    fn authenticate(
        &mut self,
        request: &pb::InternalAuthenticateRequest,
        entry: &Entry<'_>,
    ) -> Result<Login, api::Error> {
        if !self.enabled() {
            return Err(api::Error::AuthNotEnabled);
        }
        let user = self
            .users
            .get(request.name.as_bytes())
            .ok_or(api::Error::AuthFailed)?;
        if no_password(user) {
            return Err(api::Error::AuthFailed);
        }
        let username: Arc<str> = request.name.as_str().into();
        let assign = |index| {
            let provider = self.view.provider();
            provider.assign(&request.simple_token, index, &username, entry.now)
        };
        let mut index = entry.previous_index;
        let mut other = entry.previous_index + 1;
        if self.rules.tokens_have_own_index() {
            std::mem::swap(&mut index, &mut other);
        }
        if self.rules.accepts_both_token_forms() {
            assign(other);
        }
        let token = assign(index);
        Ok(Login {
            username,
            revision: self.revision,
            token,
        })
    }

    /// Unlike all other changes, this one does not increment the auth revision.
    fn enable(&mut self, records: &mut impl Records) -> Result<pb::AuthEnableResponse, api::Error> {
        if self.enabled() {
            tracing::info!("authentication is already enabled; ignored auth enable request");
            return Ok(pb::AuthEnableResponse::default());
        }
        let root = self
            .users
            .get(ROOT.as_bytes())
            .ok_or(api::Error::RootUserNotExist)?;
        if !has_role(root, ROOT) {
            return Err(api::Error::RootRoleNotExist);
        }
        self.switch = Switch::Enabled;
        records.put(Bucket::Auth, ENABLED_KEY, Bytes::from_static(&[1]));
        tracing::info!("enabled authentication");
        Ok(pb::AuthEnableResponse::default())
    }

    fn disable(&mut self, records: &mut impl Records) -> pb::AuthDisableResponse {
        if self.enabled() {
            self.switch = Switch::Disabled;
            records.put(Bucket::Auth, ENABLED_KEY, Bytes::from_static(&[0]));
            self.bump_revision(records);
            self.view.provider().drop_all();
            tracing::info!("disabled authentication");
        }
        pb::AuthDisableResponse::default()
    }

    fn enabled(&self) -> bool {
        self.switch == Switch::Enabled
    }

    fn status(&self) -> pb::AuthStatusResponse {
        pb::AuthStatusResponse {
            header: None,
            enabled: self.enabled(),
            auth_revision: self.revision,
        }
    }

    /// Returns whether root is protected from being locked out, which is the case while
    /// authentication is enabled.
    pub(crate) fn protects_root(&self) -> bool {
        self.enabled() && self.rules.protects_root()
    }

    /// Increments and stores the auth revision.
    pub(crate) fn bump_revision(&mut self, records: &mut impl Records) {
        self.revision += 1;
        let value = Bytes::copy_from_slice(&self.revision.to_be_bytes());
        records.put(Bucket::Auth, REVISION_KEY, value);
    }

    /// Returns the password hash to store: the one in the request, or a hash of its plaintext
    /// password, which only entries from before 3.5 have. The salt is then derived from the entry,
    /// so that all Stele members store the same hash.
    pub(crate) fn stored_password(
        &self,
        plain: &str,
        hashed: &str,
        user: &str,
        entry: &Entry<'_>,
    ) -> Result<Bytes, api::Error> {
        let hashes_any = self.rules.hashes_any_password();
        if plain.is_empty() && !hashes_any || !hashed.is_empty() {
            return password::unwrap_hash(hashed).ok_or(api::Error::NoPasswordUser);
        }
        let salt = password::derived_salt(user, entry.previous_index);
        if hashes_any {
            return Ok(password::hash_truncated(plain, self.cost, salt).into());
        }
        password::hash(plain, self.cost, salt)
            .map(Bytes::from)
            .map_err(|_| api::Error::NoPasswordUser)
    }

    /// Stores a user and recompiles its permissions.
    pub(crate) fn put_user(&mut self, records: &mut impl Records, user: UserRecord) {
        let name = user.name.clone();
        records.put(Bucket::AuthUsers, &name, user.encode_to_vec().into());
        if let Some(old) = self.users.get(&name) {
            self.holders.remove(old);
        }
        self.holders.add(&user);
        self.users.insert(name.clone(), user);
        self.compile([name]);
    }

    /// Deletes a user.
    pub(crate) fn remove_user(&mut self, records: &mut impl Records, name: &str) {
        records.delete(Bucket::AuthUsers, name.as_bytes());
        if let Some(old) = self.users.remove(name.as_bytes()) {
            self.holders.remove(&old);
        }
        self.compiled.remove(name.as_bytes());
        self.view.provider().drop_user(name);
    }

    /// Stores a role and recompiles the users that have it.
    pub(crate) fn put_role(&mut self, records: &mut impl Records, role: Role) {
        let name = role.name.clone();
        records.put(Bucket::AuthRoles, &name, role.encode_to_vec().into());
        self.roles.insert(name.clone(), role);
        self.compile(self.holders.of(&name));
    }

    /// Recompiles all users and publishes the result.
    fn compile_all(&mut self) {
        self.compiled = UserMap::default();
        let names: Vec<Bytes> = self.users.keys().cloned().collect();
        self.compile(names);
        self.publish();
    }

    /// Recompiles the given users.
    fn compile(&mut self, names: impl IntoIterator<Item = Bytes>) {
        let mut by_roles: HashMap<&[String], Arc<Grants>> = HashMap::new();
        for name in names {
            let Some(user) = self.users.get(&name) else {
                continue;
            };
            let grants = by_roles.entry(&user.roles).or_insert_with(|| {
                let roles = user
                    .roles
                    .iter()
                    .filter_map(|role| self.roles.get(role.as_bytes()));
                let permissions: Vec<_> = roles.flat_map(|role| &role.key_permission).collect();
                Arc::new(Grants::union(&permissions, self.rules))
            });
            let compiled = User {
                password: user.password.clone(),
                no_password: no_password(user),
                root: has_role(user, ROOT),
                grants: Arc::clone(grants),
            };
            self.compiled.insert(name, compiled);
        }
    }

    fn publish(&mut self) {
        self.permissions = Arc::new(Permissions {
            switch: self.switch,
            revision: self.revision,
            users: self.compiled.clone(),
        });
        self.view.publish(Arc::clone(&self.permissions));
    }
}

pub(crate) fn has_role(user: &UserRecord, role: &str) -> bool {
    user.roles.iter().any(|granted| granted == role)
}

pub(crate) fn no_password(user: &UserRecord) -> bool {
    user.options.is_some_and(|options| options.no_password)
}

/// Checks that a name fits into a bbolt key.
pub(crate) fn check_name_len(name: &str) -> Result<(), api::Error> {
    if name.len() > MAX_NAME_BYTES {
        Err(api::Error::InvalidAuthMgmt)
    } else {
        Ok(())
    }
}

fn load(source: &impl Source) -> Result<Loaded, RecoverError> {
    // The record is absent until authentication is first enabled.
    let switch = match source.get(Bucket::Auth, ENABLED_KEY)? {
        None => Switch::NeverEnabled,
        Some(value) if value.as_ref() == [1] => Switch::Enabled,
        Some(_) => Switch::Disabled,
    };
    let revision = match source.get(Bucket::Auth, REVISION_KEY)? {
        Some(value) => {
            let bytes = <[u8; 8]>::try_from(value.as_ref())
                .map_err(|_| RecoverError::corrupt(Bucket::Auth, REVISION_KEY))?;
            u64::from_be_bytes(bytes)
        }
        None => 0,
    };
    let users = load_all(source, Bucket::AuthUsers, |user: &UserRecord| &user.name)?;
    let roles = load_all(source, Bucket::AuthRoles, |role: &Role| &role.name)?;
    Ok((switch, revision, users, roles))
}

fn load_all<M: Message + Default>(
    source: &impl Source,
    bucket: Bucket,
    name: impl Fn(&M) -> &Bytes,
) -> Result<BTreeMap<Bytes, M>, RecoverError> {
    let mut all = BTreeMap::new();
    let mut corrupt = None;
    source.for_each(bucket, &mut |key, value| match M::decode(value) {
        Ok(message) if name(&message) == key => {
            all.insert(Bytes::copy_from_slice(key), message);
        }
        _ => corrupt = Some(RecoverError::corrupt(bucket, key)),
    })?;
    match corrupt {
        Some(error) => Err(error),
        None => Ok(all),
    }
}
