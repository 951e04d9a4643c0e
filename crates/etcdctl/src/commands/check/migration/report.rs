//! The verdict, and the report in the `simple` and `json` formats.

use super::facts::{Build, Certificate, Cluster, Member, Quota, State};
use super::findings::{self, Check, Status};
use super::plan::{Plan, Step};
use crate::diagnosis::printable;
use crate::print::{Buffer, Json as _, JsonFields, Lines, Object, Printable};

/// The column at which prose is wrapped.
const LINE_WIDTH: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Safe,
    NotSafe,
    /// No check failed, but at least one could not be made.
    Unknown,
}

#[derive(Clone, Debug)]
pub struct Report {
    cluster: Option<Cluster>,
    pub checks: Vec<Check>,
    /// The procedure; absent if a check failed or the cluster version is in doubt.
    pub plan: Option<Plan>,
}

impl Report {
    /// Judges a cluster.
    pub fn of(cluster: Cluster) -> Self {
        let checks = findings::checks(&cluster);
        let prevents_plan = |Check { name, finding }: &Check| {
            finding.status == Status::Failed
                || *name == "versions" && finding.status == Status::Unknown
        };
        let version = cluster.version().ok();
        let version = version.filter(|_| !checks.iter().any(prevents_plan));
        Self {
            plan: version.map(|version| Plan::new(&cluster, version)),
            cluster: Some(cluster),
            checks,
        }
    }

    /// Reports that not even the members could be listed. The `certificates` of the given endpoints
    /// are mentioned if Stele rejects them, because they may be the cause.
    pub fn without_cluster(error: String, certificates: &[Certificate]) -> Self {
        let mut checks = vec![Check {
            name: "members",
            finding: Status::Unknown.because(error),
        }];
        let name = "tls";
        let finding = findings::tls(certificates, true);
        if matches!(finding.status, Status::Warning | Status::Failed) {
            checks.push(Check { name, finding });
        }
        Self {
            cluster: None,
            checks,
            plan: None,
        }
    }

    pub fn verdict(&self) -> Verdict {
        match self.checks.iter().map(|check| check.finding.status).max() {
            Some(Status::Failed) => Verdict::NotSafe,
            Some(Status::Unknown) | None => Verdict::Unknown,
            Some(_) => Verdict::Safe,
        }
    }

    /// Returns the verdict in words, with the checks that limit it.
    fn summary(&self) -> String {
        let verdict = match self.verdict() {
            Verdict::Safe => "safe to replace",
            Verdict::NotSafe => "not safe to replace",
            Verdict::Unknown => "could not check",
        };
        let limits = [
            Status::Failed,
            Status::Unknown,
            Status::Warning,
            Status::Skipped,
        ];
        let limits = limits.into_iter().filter_map(|status| {
            let checks = self.checks.iter().filter(|c| c.finding.status == status);
            let names: Vec<&str> = checks.map(|check| check.name).collect();
            (!names.is_empty()).then(|| format!("{}: {}", status.name(), names.join(", ")))
        });
        match limits.collect::<Vec<_>>().join("; ") {
            limits if limits.is_empty() => verdict.to_owned(),
            limits => format!("{verdict} ({limits})"),
        }
    }
}

impl Printable for Report {
    fn simple(&self, lines: &mut Lines<'_>) {
        if let Some(cluster) = &self.cluster {
            lines.bytes(member_table(cluster).render().as_bytes());
            for (member, server) in cluster.servers() {
                if let Some(build) = &server.build {
                    lines.line(printable(&format!("Member {:x} runs {build}.", member.id)));
                }
            }
        }
        lines.line(format_args!("Checked by {}.", Build::own()));
        for Check { name, finding } in &self.checks {
            let label = format!("{:<9}{name:<11}", finding.status.name());
            paragraph(lines, &label, &finding.message);
            paragraph(lines, &" ".repeat(label.len()), &finding.advice);
        }
        lines.line("");
        paragraph(lines, "Verdict: ", &self.summary());
        if let (Some(plan), Some(cluster)) = (&self.plan, &self.cluster) {
            print_plan(lines, plan, cluster);
        }
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        self.write(out);
        true
    }
}

fn print_plan(lines: &mut Lines<'_>, plan: &Plan, cluster: &Cluster) {
    lines.line("");
    if plan.steps.is_empty() {
        lines.line(if cluster.servers().count() == cluster.members.len() {
            "All members already run Stele."
        } else {
            "All members that have started already run Stele."
        });
    }
    for (index, step) in plan.steps.iter().enumerate() {
        paragraph(lines, &format!("{}. ", index + 1), &step.text);
        for command in &step.commands {
            lines.line(format_args!("     {}", printable(command)));
        }
    }
    lines.line("");
    paragraph(lines, "Settings:   ", &plan.settings);
    paragraph(lines, "To go back: ", &plan.rollback);
    paragraph(lines, "To finish:  ", &plan.finish);
    if !plan.finish_command.is_empty() {
        lines.line(format_args!("              {}", plan.finish_command));
    }
}

fn member_table(cluster: &Cluster) -> cli::Table {
    let row = |member: &Member| {
        let (endpoint, server) = match &member.state {
            State::Unstarted => (String::new(), "not started".to_owned()),
            State::Unreachable(_) => (String::new(), "unreachable".to_owned()),
            State::Running(server) if server.is_stele => (
                server.endpoint.clone(),
                format!("Stele as {}", server.version),
            ),
            State::Running(server) => (server.endpoint.clone(), format!("etcd {}", server.version)),
        };
        let id = format!("{:x}", member.id);
        let role = role(cluster, member);
        [&*member.name, &id, &endpoint, &server, role].map(printable)
    };
    let headings = ["name", "id", "endpoint", "server", "role"];
    cli::Table::new(headings, cluster.members.iter().map(row))
}

fn role(cluster: &Cluster, member: &Member) -> &'static str {
    match cluster.leader() {
        Some(leader) if leader.id == member.id => "leader",
        _ if member.is_learner => "learner",
        _ => "voter",
    }
}

/// Prints `text` after `label`, wrapped and with a hanging indent. Prints nothing for empty text.
fn paragraph(lines: &mut Lines<'_>, label: &str, text: &str) {
    let mut line = label.to_owned();
    for word in text.split_whitespace() {
        if line.len() > label.len() && line.len() + 1 + word.len() > LINE_WIDTH {
            lines.line(printable(&line));
            line = " ".repeat(label.len());
        }
        if line.len() > label.len() {
            line.push(' ');
        }
        line.push_str(word);
    }
    if line.len() > label.len() {
        lines.line(printable(&line));
    }
}

impl JsonFields for Report {
    fn members(&self, object: &mut Object<'_>) {
        let verdict = match self.verdict() {
            Verdict::Safe => "safe",
            Verdict::NotSafe => "not_safe",
            Verdict::Unknown => "unknown",
        };
        let cluster = self.cluster.as_ref();
        let version = cluster.and_then(|cluster| cluster.version().ok());
        let members = cluster.into_iter();
        let members = members.flat_map(|all| all.members.iter().map(move |one| Listed(all, one)));
        object.always("verdict", &verdict.to_owned());
        object.always("cluster_id", &cluster.map(|c| format!("{:x}", c.id)));
        object.always("cluster_version", &version.map(|v| v.to_string()));
        object.always("members", &members.collect::<Vec<_>>());
        object.always("checks", &self.checks);
        object.always("plan", &self.plan);
        object.always("stele", &Build::own());
    }
}

/// A member with the cluster that determines its role.
struct Listed<'a>(&'a Cluster, &'a Member);

impl JsonFields for Listed<'_> {
    fn members(&self, object: &mut Object<'_>) {
        let Self(cluster, member) = self;
        let state = match &member.state {
            State::Unstarted => "unstarted",
            State::Unreachable(_) => "unreachable",
            State::Running(server) if server.read.is_err() => "unhealthy",
            State::Running(_) => "healthy",
        };
        object.always("name", &member.name);
        // Hexadecimal, as `member remove` takes it. Many JSON parsers would round the number.
        object.always("id", &format!("{:x}", member.id));
        object.always("role", &role(cluster, member).to_owned());
        object.always("state", &state.to_owned());
        if let Some(server) = member.server() {
            object.always("endpoint", &server.endpoint);
            object.always("version", &server.version);
            object.always("is_stele", &server.is_stele);
            if let Some(build) = &server.build {
                object.always("stele", build);
            }
            object.always("db_size", &server.db_bytes);
            if let Quota::Bytes(bytes) = server.quota {
                object.always("db_size_quota", &bytes);
            }
        }
    }
}

impl JsonFields for Build {
    fn members(&self, object: &mut Object<'_>) {
        object.always("version", &self.version);
        object.always("commit", &self.commit);
    }
}

impl JsonFields for Check {
    fn members(&self, object: &mut Object<'_>) {
        object.always("name", &self.name.to_owned());
        object.always("status", &self.finding.status.name().to_owned());
        object.always("message", &self.finding.message);
        object.field("advice", &self.finding.advice);
    }
}

impl JsonFields for Plan {
    fn members(&self, object: &mut Object<'_>) {
        object.always("flags", &self.flags);
        object.always("order", &self.order);
        object.always("steps", &self.steps);
        object.field("settings", &self.settings);
        object.always("rollback", &self.rollback);
        object.always("finish", &self.finish);
        object.field("finish_command", &self.finish_command);
    }
}

impl JsonFields for Step {
    fn members(&self, object: &mut Object<'_>) {
        object.always("text", &self.text);
        object.always("commands", &self.commands);
    }
}
