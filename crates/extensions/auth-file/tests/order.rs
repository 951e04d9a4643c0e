//! The invariants of `src/order.rs`, after every change between random pairs of files.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;

use api::authpb::Permission;
use auth::AuthOp;
use auth_file::{Accounts, AuthFile, Login, ROOT, User};
use primitives::Rng;

/// The number of pairs, unless `STELE_AUTH_CASES` is set.
const CASES: u64 = 5000;
const CALLER: &str = "caller";
const USERS: [&str; 4] = ["ann", "bob", CALLER, "dan"];
const ROLES: [&str; 3] = ["r", "s", "t"];
/// Ranges that nest, overlap, touch and share a start key, with a bit for each part that they cover.
const RANGES: [(&str, &str, u16); 6] = [
    ("a", "", 0b1),
    ("a", "c", 0b111),
    ("b", "d", 0b1100),
    ("c", "d", 0b1000),
    ("d", "\0", 0b11_0000),
    ("e", "", 0b10_0000),
];

/// A model of the auth store, which shares no code with the planner.
#[derive(Clone, Debug, Default)]
struct Store {
    /// The password and the roles of each user.
    users: BTreeMap<String, (String, BTreeSet<String>)>,
    roles: BTreeMap<String, Vec<Permission>>,
}

impl Store {
    /// Returns a copy in which each user and role is drawn again with a chance of `percent`.
    fn edited(&self, rng: &mut Rng, percent: usize) -> Self {
        let mut new = self.clone();
        for role in ROLES {
            if rng.chance(percent) {
                let permissions = RANGES.iter().filter_map(|&(key, end, _)| {
                    if !rng.chance(25) {
                        return None;
                    }
                    Some(Permission {
                        perm_type: rng.pick(&[0, 1, 2, 2, 2]),
                        key: key.into(),
                        range_end: end.into(),
                    })
                });
                new.roles.insert(role.into(), permissions.collect());
            }
        }
        new.roles.retain(|_, _| !rng.chance(8));
        for user in USERS {
            if rng.chance(percent) {
                let mut roles = BTreeSet::from(ROLES.map(String::from));
                roles.retain(|_| rng.chance(50));
                roles.extend(rng.chance(10).then(|| ROOT.into()));
                let password = if rng.chance(15) { "rare" } else { "usual" };
                new.users.insert(user.into(), (password.into(), roles));
            }
        }
        new.users.retain(|_, _| !rng.chance(8));
        for (_, roles) in new.users.values_mut() {
            roles.retain(|role| role == ROOT || new.roles.contains_key(role));
        }
        new
    }

    /// Returns the accounts as `auth apply` sees them after trying the passwords of `file`.
    fn accounts(&self, file: &Self) -> Accounts {
        let users = self.users.iter().map(|(name, (password, roles))| {
            let login = match file.users.get(name) {
                Some((tried, _)) if tried == password => Login::Password(password.clone()),
                _ => Login::OtherPassword,
            };
            let roles = roles.clone();
            (name.clone(), User { login, roles })
        });
        Accounts {
            users: users.collect(),
            roles: self.roles.clone(),
        }
    }

    /// Returns the state after a request, or `None` if it fails.
    fn after(&self, op: &AuthOp) -> Option<Self> {
        let Self {
            mut users,
            mut roles,
        } = self.clone();
        match op.clone() {
            AuthOp::UserAdd(it) => users.entry(it.name).or_default().0 = it.password,
            AuthOp::UserDelete(it) => drop(users.remove(&it.name)?),
            AuthOp::UserChangePassword(it) => users.get_mut(&it.name)?.0 = it.password,
            AuthOp::UserGrantRole(it) if it.role == ROOT || roles.contains_key(&it.role) => {
                users.get_mut(&it.user)?.1.insert(it.role);
            }
            AuthOp::UserRevokeRole(it) => drop(users.get_mut(&it.name)?.1.take(&it.role)?),
            AuthOp::RoleAdd(it) => drop(roles.insert(it.name, Vec::new())),
            AuthOp::RoleDelete(it) => {
                roles.remove(&it.role)?;
                for user in users.values_mut() {
                    user.1.remove(&it.role);
                }
            }
            AuthOp::RoleGrantPermission(it) => {
                let role = roles.get_mut(&it.name)?;
                let new = it.perm?;
                // With a shared start key, etcd may keep the old entry.
                if role.iter().filter(|old| old.key == new.key).count() == 1 {
                    role.retain(|old| old.key != new.key || old.range_end != new.range_end);
                }
                role.push(new);
            }
            AuthOp::RoleRevokePermission(it) => roles
                .get_mut(&it.role)?
                .retain(|old| old.key != it.key || old.range_end != it.range_end),
            _ => return None,
        }
        Some(Self { users, roles })
    }

    /// Returns 16 bits for each credential: what it may read, write and administer.
    fn access(&self) -> u128 {
        let of_permission = |it: &Permission| {
            let range = RANGES
                .iter()
                .find(|(key, end, _)| it.key == key && it.range_end == end);
            range.unwrap().2 * [0x1, 0x100, 0x101][usize::try_from(it.perm_type).unwrap()]
        };
        let mut access = 0;
        for (name, (password, roles)) in &self.users {
            for role in roles {
                let bits = self.roles.get(role).map_or(u16::MAX, |permissions| {
                    permissions
                        .iter()
                        .fold(0, |all, it| all | of_permission(it))
                });
                access |= u128::from(bits) << offset(name, password);
            }
        }
        access
    }

    fn export(&self) -> String {
        self.accounts(self).to_string()
    }
}

fn offset(name: &str, password: &str) -> usize {
    32 * USERS.iter().position(|it| *it == name).unwrap() + 16 * usize::from(password == "rare")
}

/// Tries all orders of `ops`, and returns whether one is safe and has no gap. It ignores the caller,
/// which can keep the root role until the end.
fn has_perfect_order(old: &Store, new: &Store, ops: &[AuthOp]) -> bool {
    let others = !(u128::from(u32::MAX) << offset(CALLER, "usual"));
    let both = old.access() & new.access();
    let either = old.access() | new.access();
    let mut open = vec![(old.clone(), 0_u32)];
    let mut seen = BTreeSet::new();
    while let Some((store, done)) = open.pop() {
        if done.count_ones() as usize == ops.len() && store.export() == new.export() {
            return true;
        }
        for (at, op) in ops.iter().enumerate().filter(|it| done & (1 << it.0) == 0) {
            if let Some(next) = store.after(op)
                && ((next.access() & !either) | (both & !next.access())) & others == 0
                && seen.insert((done | (1 << at), next.roles.values().flatten().count()))
            {
                open.push((next, done | (1 << at)));
            }
        }
    }
    false
}

/// Checks one pair of files, and returns whether it has shown a gap to be unavoidable.
fn check(file: &mut AuthFile, seed: u64) -> bool {
    let mut rng = Rng::new(seed);
    let mut old = Store::default().edited(&mut rng, 100);
    old.users
        .insert(CALLER.into(), ("usual".into(), [ROOT.into()].into()));
    let percent = rng.pick(&[30, 60, 100]);
    let wanted = old.edited(&mut rng, percent);
    let prunes = rng.chance(80);
    file.accounts = wanted.accounts(&wanted);
    let current = old.accounts(&wanted);
    let mut changes = file.plan(&current).unwrap();
    changes.retain(|it| prunes || !it.is_pruning);
    let ops: Vec<_> = changes.iter().map(|it| it.op.clone()).collect();
    let new = if prunes {
        wanted
    } else {
        ops.iter()
            .fold(old.clone(), |store, op| store.after(op).unwrap())
    };
    let changes = auth_file::order(changes, &current, CALLER);
    let steps: Vec<_> = changes.iter().map(|it| &it.description).collect();
    let case = || format!("seed {seed}\n{}{steps:#?}", old.export());

    let both = old.access() & new.access();
    let either = old.access() | new.access();
    let mut store = old.clone();
    let mut had_gap = false;
    for (at, change) in changes.iter().enumerate() {
        let is_admin = store
            .users
            .get(CALLER)
            .is_some_and(|it| it.1.contains(ROOT));
        assert!(is_admin, "locked out at {at}: {}", case());
        let has_gap = both & !store.access() != 0;
        let hashes = matches!(
            change.op,
            AuthOp::UserAdd(_) | AuthOp::UserChangePassword(_)
        );
        assert!(!(has_gap && hashes), "slow gap at {at}: {}", case());
        had_gap |= has_gap;
        store = store
            .after(&change.op)
            .unwrap_or_else(|| panic!("{at} fails: {}", case()));
        let mut excess = store.access() & !either;
        if at + 2 == changes.len() {
            excess &= !(u128::from(u16::MAX) << offset(CALLER, "rare"));
        }
        assert_eq!(excess, 0, "unsafe at {at}: {}", case());
    }
    assert_eq!(
        (store.export(), store.access()),
        (new.export(), new.access()),
        "{}",
        case()
    );
    // Trying all orders takes exponential time.
    let is_tried = had_gap && ops.len() <= 11;
    assert!(
        !(is_tried && has_perfect_order(&old, &new, &ops)),
        "needless gap: {}",
        case()
    );
    is_tried
}

#[test]
fn every_prefix_of_a_plan_is_safe_and_has_no_needless_gap() {
    let mut empty = tempfile::NamedTempFile::new().unwrap();
    empty.write_all(b"users: []").unwrap();
    let mut file = AuthFile::read(empty.path()).unwrap();
    let cases = std::env::var("STELE_AUTH_CASES").map_or(CASES, |it| it.parse().unwrap());
    let conflicts = (0..cases).filter(|seed| check(&mut file, *seed)).count();
    assert!(conflicts > 10, "only {conflicts} pairs had a conflict");
}
