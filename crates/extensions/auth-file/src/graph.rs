//! The dependency graph of a plan: which change must wait for which, so that every state is safe.
//!
//! Access comes from a pair of grants: a role to a user, and a permission to that role. Changes are
//! known by their position in the plan.

use std::collections::{BTreeMap, BTreeSet};

use api::authpb::permission::Type;
use auth::AuthOp;

use crate::access::{Access, EVERYTHING, Kind, Span, span};
use crate::{Accounts, Change, ROOT, access_by_range};

/// The changes that begin and end a grant. `None` means that it outlasts the plan on that side.
#[derive(Clone, Copy, Default)]
struct Life {
    from: Option<usize>,
    until: Option<usize>,
}

/// What the order needs to know about a change.
#[derive(Clone, Default)]
pub(crate) struct Step<'a> {
    pub(crate) waits_for: BTreeSet<usize>,
    pub(crate) removes: bool,
    adds: bool,
    is_awaited: bool,
    /// The users from which it could take access that they should keep.
    users_at_risk: BTreeSet<&'a str>,
}

impl Step<'_> {
    /// Returns whether it removes access, but cannot be left until all additions are made.
    pub(crate) fn is_early_removal(&self) -> bool {
        self.removes && (self.adds || self.is_awaited)
    }
}

#[derive(Default)]
struct User<'a> {
    roles: Vec<(&'a str, Life)>,
    /// The change of its password.
    rotation: Option<usize>,
}

#[derive(Default)]
pub(crate) struct Graph<'a> {
    pub(crate) steps: Vec<Step<'a>>,
    users: BTreeMap<&'a str, User<'a>>,
    roles: BTreeMap<&'a str, Vec<(Span<'a>, Life)>>,
    /// The access that each user should keep throughout.
    kept: BTreeMap<&'a str, Access<'a>>,
}

impl<'a> Graph<'a> {
    /// Builds the graph. The `yielding` users need not keep any access.
    pub(crate) fn new(
        changes: &'a [Change],
        current: &'a Accounts,
        yielding: &BTreeSet<String>,
    ) -> Self {
        let mut graph = Self::default();
        let always = Life::default();
        graph.roles.insert(ROOT, vec![(EVERYTHING, always)]);
        for (name, permissions) in &current.roles {
            let role = graph.roles.entry(name).or_default();
            for ((key, end), access) in access_by_range(permissions) {
                role.extend(kinds(access).iter().map(|it| (span(*it, key, end), always)));
            }
        }
        for (name, user) in &current.users {
            let roles = user.roles.iter().map(|role| (role.as_str(), always));
            graph.user(name).roles.extend(roles);
        }
        let mut steps = vec![Step::default(); changes.len()];
        for at in 0..changes.len() {
            graph.record(at, changes, &mut steps);
        }
        for (name, user) in &graph.users {
            let both = graph.constrain(user, &mut steps);
            if yielding.contains(*name) {
                continue;
            }
            for (role, permission, _) in graph.pairs(user).filter(|it| both.overlaps(it.2)) {
                for at in role.until.into_iter().chain(permission.until) {
                    steps[at].users_at_risk.insert(name);
                }
            }
            graph.kept.insert(name, both);
        }
        Self { steps, ..graph }
    }

    fn user(&mut self, name: &'a str) -> &mut User<'a> {
        self.users.entry(name).or_default()
    }

    /// Records which grants a change begins and ends.
    fn record(&mut self, at: usize, changes: &'a [Change], steps: &mut [Step<'a>]) {
        match &changes[at].op {
            AuthOp::UserChangePassword(it) => self.user(&it.name).rotation = Some(at),
            AuthOp::UserGrantRole(it) => {
                begin(&mut self.user(&it.user).roles, it.role.as_str(), at, steps);
            }
            AuthOp::UserRevokeRole(it) => {
                end(&mut self.user(&it.name).roles, &it.role.as_str(), at, steps);
            }
            AuthOp::UserDelete(it) => {
                steps[at].removes = true;
                for (_, life) in &mut self.user(&it.name).roles {
                    life.until = Some(at);
                }
            }
            AuthOp::RoleRevokePermission(it) => {
                let role = self.roles.entry(&it.role).or_default();
                for kind in [Kind::Read, Kind::Write] {
                    end(role, &span(kind, &it.key, &it.range_end), at, steps);
                }
            }
            AuthOp::RoleGrantPermission(it) => {
                let Some(new) = &it.perm else { return };
                let role = self.roles.entry(&it.name).or_default();
                let spans = [Kind::Read, Kind::Write].map(|it| span(it, &new.key, &new.range_end));
                for (old, life) in &*role {
                    // A revocation removes its whole range. A grant replaces the access to a range
                    // only while no other range has the same start key.
                    let is_replaced = life
                        .until
                        .is_some_and(|it| matches!(changes[it].op, AuthOp::RoleGrantPermission(_)));
                    if spans.contains(old) || (is_replaced && old.start.1 == spans[0].start.1) {
                        require(steps, life.until, Some(at));
                    }
                }
                for span in spans {
                    if kinds(new.perm_type()).contains(&span.start.0) {
                        begin(role, span, at, steps);
                    } else {
                        end(role, &span, at, steps);
                    }
                }
            }
            _ => {}
        }
    }

    /// Adds the dependencies that keep a user safe. Returns the access that both states give it.
    fn constrain(&self, user: &User<'a>, steps: &mut [Step<'a>]) -> Access<'a> {
        let old = self.access(user, |_| false);
        let new = self.access(user, |_| true);
        let both = old.intersection(&new);
        let either = old.union(&new);
        let always_safe = if user.rotation.is_some() {
            &both
        } else {
            &either
        };
        for (role, permission, _) in self.pairs(user).filter(|it| !always_safe.covers(it.2)) {
            match (
                role.from.or(permission.from),
                role.until.or(permission.until),
            ) {
                // Only the old password may have this access.
                (None, until) => require(steps, until, user.rotation),
                // Only the new password may have it.
                (from, None) => require(steps, user.rotation, from),
                // The pair is in neither state, so one grant must end before the other begins.
                (from, until) => require(steps, until, from),
            }
        }
        both
    }

    /// Returns each permission of each role of a user, after the lives of the two grants.
    fn pairs<'s>(&'s self, user: &'s User<'a>) -> impl Iterator<Item = (Life, Life, &'s Span<'a>)> {
        user.roles.iter().flat_map(move |(name, role)| {
            let permissions = self.roles.get(name).into_iter().flatten();
            permissions.map(move |(span, permission)| (*role, *permission, span))
        })
    }

    fn access(&self, user: &User<'a>, is_done: impl Fn(usize) -> bool) -> Access<'a> {
        let exists =
            |life: Life| life.from.is_none_or(&is_done) && !life.until.is_some_and(&is_done);
        let pairs = self.pairs(user).filter(|it| exists(it.0) && exists(it.1));
        Access::new(pairs.map(|it| it.2.clone()).collect())
    }

    /// Returns whether the change `next` takes no kept access away. A gap that is already open does
    /// not count, so that the changes that close it come before the next gap.
    pub(crate) fn keeps_access(&self, next: usize, done: &[bool]) -> bool {
        self.steps[next].users_at_risk.iter().all(|name| {
            let user = &self.users[name];
            let kept = self
                .access(user, |at| done[at])
                .intersection(&self.kept[name]);
            self.access(user, |at| at == next || done[at])
                .includes(&kept)
        })
    }

    /// Returns the users with a new password that still have an early removal ahead, each with the
    /// roles that it keeps but that must shrink before its password can change.
    pub(crate) fn unfinished_rotations(&self, done: &[bool]) -> BTreeMap<String, BTreeSet<String>> {
        let is_open = |life: Life| {
            life.until
                .is_some_and(|at| !done[at] && self.steps[at].is_early_removal())
        };
        let mut found = BTreeMap::new();
        for (name, user) in &self.users {
            if let Some(rotation) = user.rotation
                && self.pairs(user).any(|it| is_open(it.0) || is_open(it.1))
            {
                let awaited = &self.steps[rotation].waits_for;
                let blocks = |life: Life| life.until.is_some_and(|at| awaited.contains(&at));
                let roles = user.roles.iter().filter(|(role, life)| {
                    let mut permissions = self.roles.get(role).into_iter().flatten();
                    life.from.or(life.until).is_none() && permissions.any(|it| blocks(it.1))
                });
                found.insert(
                    (*name).to_owned(),
                    roles.map(|it| it.0.to_owned()).collect(),
                );
            }
        }
        found
    }
}

fn kinds(access: Type) -> &'static [Kind] {
    match access {
        Type::Read => &[Kind::Read],
        Type::Write => &[Kind::Write],
        Type::Readwrite => &[Kind::Read, Kind::Write],
    }
}

/// Makes `then` wait for `first`, if the plan has both.
fn require(steps: &mut [Step<'_>], first: Option<usize>, then: Option<usize>) {
    if let (Some(first), Some(then)) = (first, then) {
        steps[first].is_awaited = true;
        steps[then].waits_for.insert(first);
    }
}

/// Begins a grant with the change `at`, unless it exists.
fn begin<T: PartialEq>(grants: &mut Vec<(T, Life)>, what: T, at: usize, steps: &mut [Step<'_>]) {
    match grants.iter().find(|it| it.0 == what) {
        Some((_, Life { until: None, .. })) => return,
        Some((_, ended)) => require(steps, ended.until, Some(at)),
        None => {}
    }
    let from = Some(at);
    let until = None;
    grants.push((what, Life { from, until }));
    steps[at].adds = true;
}

/// Ends a grant with the change `at`, if it exists.
fn end<T: PartialEq>(grants: &mut [(T, Life)], what: &T, at: usize, steps: &mut [Step<'_>]) {
    if let Some((_, life)) = grants
        .iter_mut()
        .find(|it| it.0 == *what && it.1.until.is_none())
    {
        life.until = Some(at);
        steps[at].removes = true;
    }
}
