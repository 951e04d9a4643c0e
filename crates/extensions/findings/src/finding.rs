//! A finding: one cause, with its evidence and its remedy.

use serde::Serialize;

use crate::Member;
use crate::words::sorted_labels;

/// The cause of a finding, in the order of importance. Scripts rely on these names in snake case, and
/// `docs/operating/cluster-status.md` explains each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the manual has the table")]
pub enum Kind {
    NoResponse,
    QuorumLost,
    NoLeader,
    WritesStalled,
    CorruptAlarm,
    NoSpace,

    ClusterSplit,
    Diverged,
    CorruptData,
    CertificateExpired,

    MemberDown,
    MemberSilent,
    MemberHungOrStarting,
    MemberDisconnected,
    MemberCutOff,
    MemberStuck,
    MemberUnstarted,
    LogIncomplete,
    MemberUnreachable,
    LinkDown,
    SlowDisk,
    SlowLink,
    Flood,
    MemberLagging,
    LeaderFlapping,
    QuotaNearlyFull,
    QuotaFilling,
    BackupsStale,
    BackupProblem,
    CertificateExpiring,
    ClockSkew,
    PrefixNearlyFull,
    LimitsFileInvalid,
    NeverCompacted,
    TooFewVoters,
    MemberError,

    PastElections,
    SlowWatchers,
    MostlyEmpty,
    MigrationUnfinished,
    Learner,
    EvenVoters,
    SingleMember,
}

/// How urgent a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Clients are affected, or would be by one more failure.
    Critical,
    /// A fault that the cluster copes with.
    Warning,
    /// No fault.
    Note,
}

/// One cause. Texts and commands may be empty.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// Its stable name.
    pub name: Kind,
    /// How urgent it is.
    pub severity: Severity,
    /// The members that it concerns, as [`Member::label`] names them.
    pub members: Vec<String>,
    /// The cause in one line.
    pub title: String,
    /// What was observed.
    pub evidence: String,
    /// What to do.
    pub advice: String,
    /// The lines to run for that, if any can succeed at present.
    pub command: String,
    /// A further step, which the operator must decide on.
    pub otherwise: Option<Step>,
}

/// A command that is right only under a condition.
#[derive(Clone, Debug, Serialize)]
pub struct Step {
    /// The condition.
    pub advice: String,
    /// The lines to run.
    pub command: String,
}

impl Kind {
    /// Returns whether the cluster accepts no writes.
    pub(crate) fn is_outage(self) -> bool {
        self <= Self::NoSpace
    }

    pub(crate) fn finding(self, members: &[&Member], title: impl Into<String>) -> Finding {
        let severity = if self <= Self::CertificateExpired {
            Severity::Critical
        } else if self < Self::PastElections {
            Severity::Warning
        } else {
            Severity::Note
        };
        Finding {
            name: self,
            severity,
            members: sorted_labels(members).into_iter().map(redact).collect(),
            title: redact(title),
            evidence: String::new(),
            advice: String::new(),
            command: String::new(),
            otherwise: None,
        }
    }
}

impl Finding {
    pub(crate) fn evidence(mut self, text: impl Into<String>) -> Self {
        self.evidence = redact(text);
        self
    }

    pub(crate) fn advice(mut self, text: impl Into<String>) -> Self {
        self.advice = text.into();
        self
    }

    pub(crate) fn command(mut self, command: Option<String>) -> Self {
        self.command = command.unwrap_or_default();
        self
    }

    pub(crate) fn otherwise(mut self, advice: &str, command: Option<String>) -> Self {
        let advice = advice.to_owned();
        self.otherwise = command.map(|command| Step { advice, command });
        self
    }

    /// Says in the advice that the `etcdctl` commands are meant for root.
    pub(crate) fn ask_for_root(&mut self) {
        let further = self.otherwise.as_ref().map_or("", |step| &step.command);
        if self.command.contains("--endpoints=") || further.contains("--endpoints=") {
            let advice = format!("{} Run the commands with the root role.", self.advice);
            advice.trim_start().clone_into(&mut self.advice);
        }
    }
}

/// Hides the passwords of the URLs in a text, as the log does.
pub(crate) fn redact(text: impl Into<String>) -> String {
    logging::redact_userinfo(&text.into()).into_owned()
}
