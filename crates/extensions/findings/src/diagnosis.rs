//! The result: all findings, the verdict, and what could not be checked.

use serde::Serialize;

use crate::finding::redact;
use crate::words::{counted, labels};
use crate::{Condition, Contact, Facts, Finding, Kind, Member, Severity};

/// The state of a cluster in one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// There are at most notes.
    Healthy,
    /// The cluster serves requests despite a fault.
    Degraded,
    /// The cluster accepts no writes, or cannot be reached.
    Unavailable,
}

/// What [`Facts::diagnose`] concludes.
#[derive(Clone, Debug, Serialize)]
pub struct Diagnosis {
    /// The state in one word.
    pub verdict: Verdict,
    /// The state in one sentence, which follows the verdict.
    pub summary: String,
    /// The findings, the worst first.
    pub findings: Vec<Finding>,
    /// What could not be checked, and why.
    pub unchecked: Vec<String>,
}

impl Facts {
    /// Decides the findings and the verdict.
    pub fn diagnose(&self) -> Diagnosis {
        let mut findings = self.findings();
        findings.sort_by_key(|finding| (finding.severity, finding.name));
        if self.lacks_root {
            findings.iter_mut().for_each(Finding::ask_for_root);
        }
        let verdict = match findings.first() {
            Some(worst) if worst.name.is_outage() => Verdict::Unavailable,
            Some(worst) if worst.severity != Severity::Note => Verdict::Degraded,
            _ => Verdict::Healthy,
        };
        let unchecked = self.unchecked.iter().cloned().chain(self.gaps());
        Diagnosis {
            verdict,
            summary: self.summary(findings.first()),
            findings,
            unchecked: unchecked.map(redact).collect(),
        }
    }

    fn findings(&self) -> Vec<Finding> {
        let outage = self.outage();
        let mut all = Vec::new();
        for member in &self.members {
            let condition = self.condition(member);
            let is_stuck_alone = condition == Condition::Stuck && self.lag(member) > Some(0);
            // An outage explains the other conditions, or names them itself.
            let is_own_cause = outage.as_ref().is_none_or(|outage| {
                condition == Condition::SlowDisk
                    || outage.name == Kind::WritesStalled
                        && (condition.is_absent() || is_stuck_alone)
            });
            if is_own_cause {
                all.extend(self.member_finding(member));
            }
        }
        if outage.is_none() {
            all.extend(self.broken_link());
            all.extend(self.flood());
            self.add_backups(&mut all);
            all.extend(self.slow_watchers());
            all.extend(self.migration());
            all.extend(self.shape());
        }
        self.add_elections(&mut all);
        all.extend(outage);
        all.extend(self.data_findings());
        all.extend(self.space_findings());
        all.extend(self.expiring_certificates());
        all.extend(self.skewed_clocks());
        all
    }

    /// Reports frequent elections as a symptom if their cause is known, and otherwise by themselves.
    fn add_elections(&self, all: &mut Vec<Finding>) {
        let Some(evidence) = self.flapping() else {
            return all.extend(self.past_elections());
        };
        let is_cause = |it: &&mut Finding| matches!(it.name, Kind::SlowDisk | Kind::SlowLink);
        match all.iter_mut().find(is_cause) {
            Some(cause) => {
                cause.evidence =
                    format!("{} The leader keeps changing: {evidence}", cause.evidence);
            }
            None => all.push(self.flapping_leader(evidence)),
        }
    }

    /// Reports backups that are slightly late as a symptom of a slow disk, if there is one.
    fn add_backups(&self, all: &mut Vec<Finding>) {
        match all.iter_mut().find(|it| it.name == Kind::SlowDisk) {
            Some(cause) if self.are_backups_merely_late() => cause.evidence += " Backups are late.",
            _ => all.extend(self.backups()),
        }
    }

    fn summary(&self, worst: Option<&Finding>) -> String {
        match worst.map(|finding| finding.name) {
            Some(Kind::NoResponse) => return "no member could be reached.".to_owned(),
            Some(Kind::NoLeader | Kind::WritesStalled)
                if !self.has_quorum() && self.may_have_quorum_elsewhere() =>
            {
                let asked = labels(&self.reporting(|_| true));
                return format!(
                    "writes through {asked} do not succeed. The other members could not be asked, and may accept them."
                );
            }
            Some(kind) if kind.is_outage() => return "writes do not succeed.".to_owned(),
            _ => {}
        }
        let voters = self.voters().count();
        let is_unasked = |member: &&Member| matches!(member.contact, Contact::NotAsked(_));
        let unasked = self.voters().filter(is_unasked).count();
        if unasked > 0 {
            return format!(
                "{unasked} of {voters} voters could not be asked, and may have faults."
            );
        }
        let voting = self.voters().filter(|member| self.votes(member)).count();
        let margin = match self.tolerated_failures() {
            0 => "one more failure loses the quorum".to_owned(),
            count => format!("the quorum survives {}", counted(count as u64, "failure")),
        };
        format!("{voting} of {voters} voters take part, and {margin}.")
    }

    /// Returns the checks for which the facts do not suffice.
    fn gaps(&self) -> Vec<String> {
        let mut gaps = Vec::new();
        let mut unasked = std::collections::BTreeMap::<&str, Vec<_>>::new();
        for member in &self.members {
            if let Contact::NotAsked(reason) = &member.contact {
                unasked.entry(reason).or_default().push(member);
            }
        }
        for (reason, members) in unasked {
            gaps.push(format!("{}, because {reason}", labels(&members)));
        }
        let without_metrics = self.reporting(|report| !report.has_metrics);
        if !without_metrics.is_empty() {
            let names = labels(&without_metrics);
            gaps.push(format!(
                "the disk, clock, load and peers of {names}, whose metrics could not be read"
            ));
        }
        if self.has_quorum() && self.observed().all(|(_, it)| it.new_syncs().count == 0) {
            gaps.push(
                "whether the disks accept writes, because no client wrote during the check"
                    .to_owned(),
            );
        }
        let is_compared = |it: &crate::Observation| it.latest.is_stele || it.hash.is_some();
        if self.observed().count() > 1 && !self.observed().all(|(_, it)| is_compared(it)) {
            gaps.push(
                "whether the members that run etcd have the same data; `endpoint diff --cluster` compares it"
                    .to_owned(),
            );
        }
        if self.needs_contents() && self.contents.is_none() {
            gaps.push(
                "which prefixes take the space, which needs a Stele member and the root role"
                    .to_owned(),
            );
        }
        if self.is_flooded() && self.top.is_none() {
            gaps.push(
                "which client causes the load, which needs a Stele member and the root role"
                    .to_owned(),
            );
        }
        gaps
    }
}
