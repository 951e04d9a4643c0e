//! Findings that do not affect requests yet: certificates, backups, clocks, and the cluster's shape.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::commands::shell_word;
use crate::report::release_of;
use crate::words::{counted, duration, labels, list};
use crate::{Certificate, Condition, Facts, Finding, Kind, Member, Severity};

pub(crate) const SECONDS_PER_DAY: i64 = 86_400;
/// A certificate is reported this many seconds before it expires.
pub(crate) const EXPIRY_WARNING_SECONDS: i64 = 14 * SECONDS_PER_DAY;
/// Clocks may be this many seconds apart. Members log a larger drift.
const MAX_CLOCK_SKEW: f64 = 1.0;

impl Facts {
    /// Returns one finding for all members, because their certificates are usually issued together.
    pub(crate) fn expiring_certificates(&self) -> Option<Finding> {
        let left = |file: &Certificate| file.expires_at.saturating_sub(self.now);
        let is_expiring = |file: &&Certificate| left(file) < EXPIRY_WARNING_SECONDS;
        let members =
            self.reporting(|report| report.certificates.iter().any(|file| is_expiring(&file)));
        let files = self.reports().flat_map(|report| &report.certificates);
        let files: Vec<_> = files.filter(is_expiring).collect();
        let seconds = files.iter().map(|file| left(file)).min()?;
        let (kind, when) = match seconds {
            ..=0 => (Kind::CertificateExpired, "has expired".to_owned()),
            _ => {
                let left = duration(Duration::from_secs(seconds as u64));
                (Kind::CertificateExpiring, format!("expires in {left}"))
            }
        };
        let evidence = members.iter().filter_map(|member| {
            let own = member.report()?.certificates.iter().filter(is_expiring);
            let flags: BTreeSet<_> = own.map(|file| file.flag.clone()).collect();
            Some(format!("{} of {}", list(flags), member.label()))
        });
        let generated = if files.iter().any(|file| file.path.as_deref() == Some("")) {
            " With automatic certificates, delete the folder fixtures in the data directory, and restart."
        } else {
            ""
        };
        let mut finding = kind
            .finding(&members, format!("A certificate of {} {when}", labels(&members)))
            .evidence(format!("It is in {}. New connections fail after the expiry.", list(evidence)))
            .advice(format!("Replace the files. Members reload them, except that etcd needs a restart for a CA. An unused CA only has to be removed from its file.{generated}"))
            .command(list_certificates(&files));
        if seconds < SECONDS_PER_DAY {
            finding.severity = Severity::Critical;
        }
        Some(finding)
    }

    /// Returns whether the only problem of the backups is that the newest is slightly too old.
    pub(crate) fn are_backups_merely_late(&self) -> bool {
        const MAX_AGE_SECONDS: u64 = 60;
        let problems = || self.reports().flat_map(|it| &it.backup_problems);
        let age = self.reports().filter_map(|it| it.backup_age).min();
        problems().next().is_some()
            && problems().all(|reason| reason == "overdue")
            && age.is_some_and(|age| age <= MAX_AGE_SECONDS)
    }

    pub(crate) fn backups(&self) -> Option<Finding> {
        let members = self.reporting(|report| !report.backup_problems.is_empty());
        if members.is_empty() && self.backup_error.is_empty() {
            return None;
        }
        let reasons: BTreeSet<_> = self
            .reports()
            .flat_map(|it| it.backup_problems.clone())
            .collect();
        let is_stale = reasons.contains("overdue") || reasons.contains("failing");
        let age = match self.reports().filter_map(|report| report.backup_age).min() {
            Some(age) => format!(
                "The newest backup is {} old.",
                duration(Duration::from_secs(age))
            ),
            None => "No backup is known.".to_owned(),
        };
        let problem = match &*self.backup_error {
            "" => list(reasons),
            error => error.to_owned(),
        };
        let (kind, title) = if is_stale {
            (Kind::BackupsStale, "Backups need attention: they are stale")
        } else {
            (Kind::BackupProblem, "Backups need attention")
        };
        let mut serving = self.serving().into_iter();
        let voter = serving.find(|member| !member.is_learner && member.reports(|it| it.is_stele));
        let finding = kind
            .finding(&members, title)
            .evidence(format!("{age} The problem is: {problem}."))
            .advice("Repair the store or the setting (docs/operating/backup-restore.md#health), and then back up.");
        Some(finding.command(self.on_each(voter, "backup now")))
    }

    /// Compares each clock with the median. Of two middle clocks, the one nearer to the observer's counts.
    pub(crate) fn skewed_clocks(&self) -> Vec<Finding> {
        let clocks = self
            .observed()
            .filter_map(|(member, it)| Some((member, it.clock?)));
        let mut clocks: Vec<_> = clocks.collect();
        clocks.sort_by(|(_, a), (_, b)| a.max.total_cmp(&b.max));
        let middle = [clocks.len().saturating_sub(1) / 2, clocks.len() / 2];
        let middle = middle.iter().filter_map(|index| clocks.get(*index));
        let Some((reference, median)) =
            middle.min_by(|(_, a), (_, b)| a.max.abs().total_cmp(&b.max.abs()))
        else {
            return Vec::new();
        };
        let findings = clocks.iter().filter_map(|(member, clock)| {
            let direction = if clock.min - median.max > MAX_CLOCK_SKEW {
                "ahead of"
            } else if median.min - clock.max > MAX_CLOCK_SKEW {
                "behind"
            } else {
                return None;
            };
            let skew = Duration::try_from_secs_f64((clock.max - median.max).abs()).ok()?;
            let finding = Kind::ClockSkew
                .finding(&[*member], format!("The clock of member {} is skewed", member.label()))
                .evidence(format!("It is about {} {direction} that of {}.", duration(skew), reference.label()));
            Some(finding.advice("Synchronize its host with NTP. Certificates, tokens and the times of backups depend on the clocks."))
        });
        findings.collect()
    }

    pub(crate) fn migration(&self) -> Option<Finding> {
        let stele = self.reporting(|report| report.is_stele);
        let etcd = self.reporting(|report| !report.is_stele && report.has_metrics);
        let acting = self.reporting(|it| it.is_stele && it.release() < release_of(api::RELEASE));
        let about = |members: &[&Member]| {
            Kind::MigrationUnfinished.finding(members, "The migration to Stele is unfinished")
        };
        let finding = if !stele.is_empty() && !etcd.is_empty() {
            about(&etcd)
                .evidence(format!("etcd still runs on {}.", labels(&etcd)))
                .advice("Replace the remaining members, one at a time. This prints the steps.")
        } else {
            let version = &acting.first()?.report()?.version;
            about(&acting)
                .evidence(format!("Stele acts as etcd {version} on {}, which keeps a rollback possible.", labels(&acting)))
                .advice("When you no longer need that, run `rm /etc/stele-migration/act-as-release` on each member, or remove --act-as-release, and restart them one at a time.")
        };
        Some(finding.command(self.on_cluster("check migration")))
    }

    /// Returns the findings on learners and on the number of voters.
    pub(crate) fn shape(&self) -> Vec<Finding> {
        let learners = || self.members.iter().filter(|member| member.is_learner);
        let mut ready = learners().filter(|learner| self.condition(learner) == Condition::Ok);
        let promote = |learner: &Member| {
            self.on_cluster(&format!("member promote {}", self.argument(learner)))
        };
        let voters = self.voters().count();
        let title = format!("The cluster has {}", counted(voters as u64, "voter"));
        if self.is_listed() && self.members.len() == 1 {
            let finding = Kind::SingleMember.finding(&[], "The cluster has a single member");
            return vec![finding.evidence("It survives no failure.")];
        }
        if self.is_listed() && voters < 3 {
            let finding = Kind::TooFewVoters
                .finding(&[], title)
                .evidence("One more failure loses the quorum.");
            return match ready.next() {
                Some(learner) => vec![
                    finding
                        .advice(format!("Promote the learner {}.", learner.label()))
                        .command(promote(learner)),
                ],
                // That learner's own finding has the next step.
                None if learners().any(|it| self.member_finding(it).is_some()) => Vec::new(),
                None => vec![finding.advice("Add or promote members until three of them vote.")],
            };
        }
        if self.is_listed() && voters.is_multiple_of(2) && voters == self.members.len() {
            let finding = Kind::EvenVoters
                .finding(&[], title)
                .evidence("An even number survives no more failures than the odd number below it.");
            return vec![finding.advice("Add a member.")];
        }
        let notes = ready.map(|learner| {
            Kind::Learner
                .finding(
                    &[learner],
                    format!("Member {} is a learner", learner.label()),
                )
                .evidence(
                    "It has no vote, so it does not add to the failures that the cluster survives.",
                )
                .command(promote(learner))
        });
        notes.collect()
    }
}

/// Returns the commands that show what to reissue, on the members' hosts. Unlike `openssl x509`, they
/// list every certificate of a chain or a bundle.
fn list_certificates(files: &[&Certificate]) -> Option<String> {
    let paths = files.iter().filter_map(|file| file.path.as_deref());
    let paths: BTreeSet<_> = paths.filter(|path| !path.is_empty()).collect();
    let commands = paths.iter().map(|path| {
        let path = shell_word(path.as_bytes());
        format!(
            "openssl storeutl -noout -text -certs {path} | grep -E 'Issuer:|Subject:|Not After'"
        )
    });
    commands.reduce(|all, next| all + "\n" + &next)
}
