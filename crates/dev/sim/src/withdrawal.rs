//! Checks of the withdrawal: only members with different data withdraw, they are a minority, and none
//! of them serves, leads or shuts down beside a majority that agrees.

use member::extension::Condition;
use member_api::State as _;

use crate::node::{Host, Process};
use crate::world::World;

impl World {
    /// Checks that a member that has just withdrawn had a reason, and has left a majority serving.
    pub fn check_withdrawal(&mut self, member: usize) {
        let host = &mut self.hosts[member];
        let Some(process) = &host.process else {
            return;
        };
        let condition = process.member.condition();
        if host.is_withdrawn && condition == Condition::Stopping && !host.damage.has_happened() {
            let errors = process.member.corruption().unwrap_or_default();
            if !errors.contains("data has diverged") {
                let violation = format!("member {member} shuts down for a hash: {errors}");
                self.oracle.report_violation(violation);
            }
        }
        let is_new = condition == Condition::Withdrawn && !host.is_withdrawn;
        // Other conditions hide a withdrawal, and do not end it.
        host.is_withdrawn = is_new || host.is_withdrawn && process.member.is_quarantined();
        if !is_new {
            return;
        }
        let voters = process.member.membership().conf_state().voters;
        if !host.is_diverged && !host.damage.has_happened() {
            let violation = format!("member {member} withdraws although its data is intact");
            self.oracle.report_violation(violation);
        }
        let is_withdrawn_voter = |host: &&Host| host.is_withdrawn && voters.contains(&host.id);
        let withdrawn = self.hosts.iter().filter(is_withdrawn_voter).count();
        if is_withdrawn_voter(&&self.hosts[member]) && 2 * withdrawn >= voters.len() {
            let violation = format!("member {member} is one of {withdrawn} withdrawn voters");
            self.oracle.report_violation(violation);
        }
    }

    /// Waits, without any write, until no diverged member serves or leads. A majority of the voters
    /// must run Stele and have the cluster's data.
    pub fn require_withdrawals(&mut self) {
        let has_withdrawn = |it: &Process| it.member.is_quarantined() && !it.member.is_leader();
        self.wait_until(
            "the diverged members of a quiet cluster withdraw",
            |world| {
                let mut diverged = world.running().filter(|(_, process)| process.is_diverged());
                world.operators.lacks_healthy_source || diverged.all(|(_, it)| has_withdrawn(it))
            },
        );
    }
}
