//! The order of a plan's changes.
//!
//! Clients see the state after each change, a watch keeps the access that it started with, and the
//! command can be interrupted. A *credential* is a user with one password. After every change:
//!
//! 1. **Safety.** No credential has access that neither the old nor the new state gives it.
//! 2. **Continuity.** A credential keeps the access that both states give it. If the search finds
//!    no safe order that does so, safety wins, and no password is hashed during the gap.
//! 3. **Completion.** The caller has the root role until the last change. This forces the one
//!    exception to safety: a caller that gives up that role changes its password just before.
//!
//! Safety is a set of dependencies between changes ([`crate::graph`]). Among the orders that they
//! allow, this module searches one with continuity. `tests/order.rs` checks all three invariants.

use std::collections::BTreeSet;

use auth::AuthOp;

use crate::graph::{Graph, Step};
use crate::plan::leave_and_rejoin;
use crate::{Accounts, Change, ROOT};

/// The number of dead ends after which the search, which is exponential at worst, accepts a gap.
const MAX_DEAD_ENDS: usize = 256;

/// Orders the changes of a plan, with or without its pruning, for a cluster that serves clients.
/// `caller` is the user that sends them.
pub fn order(changes: Vec<Change>, current: &Accounts, caller: &str) -> Vec<Change> {
    let rank = |change: &Change| final_rank(&change.op, current, caller);
    let (mut last, mut changes): (Vec<_>, Vec<_>) =
        changes.into_iter().partition(|it| rank(it).is_some());
    last.sort_by_key(rank);
    // A new user or role has no access yet, and other changes need it.
    changes.sort_by_key(|it| !matches!(it.op, AuthOp::UserAdd(_) | AuthOp::RoleAdd(_)));
    let positions = schedule(&mut changes, current);
    let mut changes: Vec<_> = changes.into_iter().map(Some).collect();
    let ordered = positions.into_iter().filter_map(|at| changes[at].take());
    ordered.chain(last).collect()
}

/// Returns the sort key of a change that belongs at the end. By then, a role to delete is unused.
/// An administrator has all access, so no other change has to wait for its removal or password.
fn final_rank(op: &AuthOp, current: &Accounts, caller: &str) -> Option<u8> {
    let (name, of_other, of_caller) = match op {
        AuthOp::RoleDelete(_) => return Some(0),
        AuthOp::UserDelete(it) => (&it.name, 1, 4),
        AuthOp::UserRevokeRole(it) if it.role == ROOT => (&it.name, 1, 4),
        AuthOp::UserChangePassword(it) => (&it.name, 2, 3),
        _ => return None,
    };
    let is_admin = current.users.get(name)?.roles.contains(ROOT);
    is_admin.then_some(if name == caller { of_caller } else { of_other })
}

/// Returns the positions of `changes` in the order to send them. It may append changes.
fn schedule(changes: &mut Vec<Change>, current: &Accounts) -> Vec<usize> {
    let mut yielding = BTreeSet::new();
    loop {
        let graph = Graph::new(changes, current, &yielding);
        let mut schedule = Schedule::new(&graph);
        if schedule.search() {
            return schedule.finish();
        }
        schedule = Schedule::new(&graph);
        schedule.advance();
        // Neither password of a user that changes it is in both states, so such users take the gap
        // first. Leaving their shrinking roles frees their password changes from all other users.
        let mut users = graph.unfinished_rotations(&schedule.done);
        users.retain(|user, _| !yielding.contains(user));
        if users.is_empty() {
            return schedule.finish();
        }
        for (user, roles) in users {
            changes.extend(leave_and_rejoin(&user, &roles));
            yielding.insert(user);
        }
    }
}

/// The beginning of an order. Pure additions are made as soon as they are safe, and removals that
/// nothing waits for are made last, so only the *early removals* leave a choice.
struct Schedule<'a> {
    graph: &'a Graph<'a>,
    order: Vec<usize>,
    done: Vec<bool>,
}

impl<'a> Schedule<'a> {
    fn new(graph: &'a Graph<'a>) -> Self {
        let order = Vec::new();
        let done = vec![false; graph.steps.len()];
        let mut schedule = Self { graph, order, done };
        schedule.make_additions();
        schedule
    }

    fn is_ready(&self, at: usize) -> bool {
        let earlier = &self.graph.steps[at].waits_for;
        !self.done[at] && earlier.iter().rev().all(|it| self.done[*it])
    }

    fn make_additions(&mut self) {
        let mut previous = None;
        while previous.replace(self.order.len()) != Some(self.order.len()) {
            for (at, step) in self.graph.steps.iter().enumerate() {
                if !step.removes && self.is_ready(at) {
                    self.done[at] = true;
                    self.order.push(at);
                }
            }
        }
    }

    fn make_removal(&mut self, at: usize) {
        self.done[at] = true;
        self.order.push(at);
        self.make_additions();
    }

    /// Returns the early removals that are safe now, from position `first` on.
    fn choices(&self, first: usize) -> impl Iterator<Item = usize> {
        (first..self.done.len())
            .filter(|at| self.graph.steps[*at].is_early_removal() && self.is_ready(*at))
    }

    fn choice_without_gap(&self, first: usize) -> Option<usize> {
        self.choices(first)
            .find(|at| self.graph.keeps_access(*at, &self.done))
    }

    /// Searches depth first, and returns whether it has made all early removals without a gap.
    fn search(&mut self) -> bool {
        let mut dead_ends = BTreeSet::new();
        let mut path = Vec::new();
        let mut first = 0;
        let is_open = |(step, done): (&Step<'_>, &bool)| step.is_early_removal() && !done;
        while self.graph.steps.iter().zip(&self.done).any(is_open) {
            if !dead_ends.contains(&self.done)
                && let Some(at) = self.choice_without_gap(first)
            {
                path.push(self.order.len());
                self.make_removal(at);
                first = 0;
                continue;
            }
            dead_ends.insert(self.done.clone());
            if dead_ends.len() >= MAX_DEAD_ENDS {
                return false;
            }
            let Some(len) = path.pop() else {
                return false;
            };
            first = self.order[len] + 1;
            for at in self.order.drain(len..) {
                self.done[at] = false;
            }
        }
        true
    }

    /// Makes changes until each further one would open a gap.
    fn advance(&mut self) {
        while let Some(at) = self.choice_without_gap(0) {
            self.make_removal(at);
        }
    }

    /// Completes the order, with gaps if early removals remain.
    fn finish(mut self) -> Vec<usize> {
        let next = |schedule: &Self| schedule.choices(0).next();
        while let Some(at) = next(&self) {
            self.make_removal(at);
            self.advance();
        }
        self.order
            .extend((0..self.done.len()).filter(|at| !self.done[*at]));
        self.order
    }
}
