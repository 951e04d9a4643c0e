//! The output of `status`.

use findings::{Diagnosis, Facts, Finding, Member, Report, Severity, Verdict, counted};
use go_compat::human_bytes;
use logging::redact_userinfo;
use serde_json::{Value, json};

use crate::diagnosis::printable;
use crate::print::{Buffer, Lines, Printable, write_columns};

/// Sentences are wrapped at this many characters. Commands are not, so that they can be copied.
const WIDTH: usize = 100;

pub struct Status {
    pub facts: Facts,
    pub diagnosis: Diagnosis,
}

impl Status {
    fn role(&self, member: &Member) -> Option<&'static str> {
        if member.is_learner {
            return Some("learner");
        }
        let leads = self
            .facts
            .leader()
            .is_some_and(|leader| leader.id == member.id);
        member
            .report()
            .map(|_| if leads { "leader" } else { "follower" })
    }

    fn row(&self, member: &Member) -> [String; 8] {
        let report = member.report();
        let server = report
            .filter(|report| !report.version.is_empty())
            .map(|report| {
                let product = match (report.has_metrics, report.is_stele) {
                    (false, _) => "",
                    (true, true) => "Stele ",
                    (true, false) => "etcd ",
                };
                format!("{product}{}", report.version)
            });
        let sync = member.observation().and_then(|it| it.syncs().mean());
        let cells = [
            Some(member.label()),
            Some(self.facts.condition(member).text().to_owned()),
            self.role(member).map(str::to_owned),
            server,
            report.map(database),
            self.facts.lag(member).map(|lag| lag.to_string()),
            sync.map(|mean| format!("{:.1} ms", mean.as_secs_f64() * 1000.0)),
            Some(member.endpoint.clone()).filter(|endpoint| !endpoint.is_empty()),
        ];
        cells.map(|cell| printable(&redact_userinfo(cell.as_deref().unwrap_or("-"))))
    }

    fn member_json(&self, member: &Member) -> Value {
        let report = member.report();
        json!({
            "name": redact_userinfo(&member.label()),
            "id": (member.id != 0).then(|| format!("{:x}", member.id)),
            "endpoint": redact_userinfo(&member.endpoint),
            "state": self.facts.condition(member),
            "role": self.role(member),
            "is_stele": report.map(|report| report.is_stele),
            "version": report.map(|report| &report.version),
            "db_size": report.map(|report| report.size),
            "quota": report.map(|report| report.quota),
            "lag": self.facts.lag(member),
        })
    }
}

fn database(report: &Report) -> String {
    let size = human_bytes(report.size);
    match report.quota {
        0 => size,
        _ => format!(
            "{size} ({:.0}%)",
            report.share_of_quota(report.size) * 100.0
        ),
    }
}

impl Printable for Status {
    fn simple(&self, lines: &mut Lines<'_>) {
        let Self { facts, diagnosis } = self;
        let verdict = match diagnosis.verdict {
            Verdict::Healthy => "Healthy",
            Verdict::Degraded => "Degraded",
            Verdict::Unavailable => "Unavailable",
        };
        lines.line(format!("{verdict}: {}", diagnosis.summary));
        if let Some(load) = facts.load() {
            let client = facts
                .dominant_client()
                .map_or_default(|client| format!(", mostly from {client}"));
            let bytes = human_bytes(load.bytes);
            wrap(
                lines,
                "",
                &format!(
                    "Load, with this check: {} and {bytes} per second{client}.",
                    counted(load.requests, "request")
                ),
            );
        }
        lines.line("");
        let headings = [
            "member", "state", "role", "server", "database", "lag", "sync", "endpoint",
        ];
        write_columns(
            lines,
            headings,
            0,
            facts.members.iter().map(|member| self.row(member)),
        );
        for finding in &diagnosis.findings {
            lines.line("");
            write_finding(lines, finding);
        }
        if !diagnosis.unchecked.is_empty() {
            lines.line("");
        }
        for gap in &diagnosis.unchecked {
            wrap(lines, "", &format!("Not checked: {gap}."));
        }
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        let Self { facts, diagnosis } = self;
        let members = facts.members.iter().map(|member| self.member_json(member));
        let status = json!({
            "verdict": diagnosis.verdict,
            "summary": diagnosis.summary,
            "tolerated_failures": facts.tolerated_failures(),
            "load": facts.load(),
            "members": members.collect::<Value>(),
            "findings": diagnosis.findings,
            "unchecked": diagnosis.unchecked,
        });
        out.text(status);
        true
    }

    /// The simple format is a table already.
    fn tables(&self, lines: &mut Lines<'_>) -> bool {
        self.simple(lines);
        true
    }
}

fn write_finding(lines: &mut Lines<'_>, finding: &Finding) {
    let severity = match finding.severity {
        Severity::Critical => "CRITICAL",
        Severity::Warning => "WARNING",
        Severity::Note => "NOTE",
    };
    wrap(lines, "", &format!("{severity}: {}", finding.title));
    wrap(lines, "  ", &finding.evidence);
    let further = finding
        .otherwise
        .as_ref()
        .map(|step| (&step.advice, &step.command));
    for (advice, command) in [(&finding.advice, &finding.command)]
        .into_iter()
        .chain(further)
    {
        wrap(lines, "  ", advice);
        for line in command.lines() {
            lines.line(format!("    {}", printable(line)));
        }
    }
}

/// Adds a text as indented lines; none if it is empty.
fn wrap(lines: &mut Lines<'_>, indent: &str, text: &str) {
    let mut line = String::new();
    for word in text.split_whitespace() {
        if !line.is_empty() && line.len() + 1 + word.len() > WIDTH {
            lines.line(std::mem::take(&mut line));
        }
        line += if line.is_empty() { indent } else { " " };
        line += &printable(word);
    }
    if !line.is_empty() {
        lines.line(line);
    }
}
