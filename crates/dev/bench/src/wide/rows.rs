//! The tables of cases, and the rows that they give.

use std::collections::BTreeMap;
use std::path::Path;

use member_api::method::Method;
use serde::{Deserialize, Serialize};

use super::floor::Floor;
use super::site::Kind;
use super::step::{Action, Step, route_of};
use crate::Error;
use crate::pair::Side;

/// The values of `--write-out`.
const FORMATS: [&str; 5] = ["fields", "json", "protobuf", "simple", "table"];
/// How often one measurement runs a command, unless its case says otherwise.
const COMMAND_REPEATS: u32 = 10;
/// How often one measurement makes a call, unless its case says otherwise.
const CALL_REPEATS: u32 = 100;

/// A way to reach the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Access {
    /// gRPC, without decoding the responses.
    Grpc,
    /// The typed methods of the Rust client.
    Client,
    /// The JSON API, over HTTP/1.1.
    Json,
    /// Through `etcd grpc-proxy`.
    GrpcProxy,
    /// Through `etcd gateway`.
    Gateway,
    /// With mutual TLS.
    Tls,
    /// With authentication.
    Auth,
}

impl Access {
    const ALL: [Self; 7] = [
        Self::Grpc,
        Self::Client,
        Self::Json,
        Self::GrpcProxy,
        Self::Gateway,
        Self::Tls,
        Self::Auth,
    ];

    fn label(self) -> &'static str {
        match self {
            Self::Grpc => "gRPC",
            Self::Client => "Rust client",
            Self::Json => "JSON",
            Self::GrpcProxy => "grpc-proxy",
            Self::Gateway => "gateway",
            Self::Tls => "TLS",
            Self::Auth => "auth",
        }
    }
}

/// An operation to be timed. Its scripts have one [`Step`] on each line.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Case {
    /// What distinguishes the case from others with the same command or method.
    pub with: Option<String>,
    /// The timed script.
    pub run: String,
    /// The timed script of etcd, if it differs.
    pub etcd: Option<String>,
    /// The script that prepares each repeat.
    pub before: String,
    /// The same for etcd, if it differs.
    pub etcd_before: Option<String>,
    /// The script that undoes each repeat.
    pub after: String,
    /// Whether the command obeys `--write-out`.
    pub formats: bool,
    /// The accesses. The default is all for a call, and otherwise gRPC.
    pub via: Option<Vec<Access>>,
    pub site: Kind,
    pub floor: Option<Floor>,
    pub repeats: Option<u32>,
    /// The number of calls in flight, if more than one.
    pub concurrency: Option<usize>,
    /// Whether each call opens a connection.
    pub reconnects: bool,
    /// Whether the site is unusable afterwards.
    pub spoils: bool,
    /// Whether the operation never meets the data set, and so runs only with the first one.
    pub ignores_size: bool,
}

impl Case {
    /// Returns whether the case changes the site, if only its history.
    pub fn writes(&self) -> bool {
        let syncs = matches!(
            self.floor,
            Some(Floor::Sync | Floor::Commit | Floor::Bcrypt)
        );
        syncs || self.spoils || !self.before.is_empty() || !self.after.is_empty()
    }

    /// Returns the first line of the timed script, which names the case.
    fn first_line(&self) -> &str {
        self.run.lines().next().unwrap_or_default()
    }

    fn method(&self) -> Result<Option<Method>, Error> {
        Ok(match Step::parse(self.first_line())?.action {
            Action::Call { method, .. } => Some(method),
            Action::Program { .. } | Action::Get { .. } => None,
        })
    }

    fn accesses(&self, method: Option<Method>) -> Vec<Access> {
        match (&self.via, method) {
            (Some(accesses), _) => accesses.clone(),
            (None, Some(method)) => accesses_of(method).collect(),
            (None, None) => vec![Access::Grpc],
        }
    }
}

fn accesses_of(method: Method) -> impl Iterator<Item = Access> {
    let all = Access::ALL.into_iter();
    all.filter(move |access| *access != Access::Json || route_of(method).is_some())
}

/// A case with one access and one output format.
#[derive(Debug)]
pub struct Row<'a> {
    pub name: String,
    pub case: &'a Case,
    pub access: Access,
    method: Option<Method>,
    format: Option<&'static str>,
}

impl<'a> Row<'a> {
    fn new(
        case: &'a Case,
        method: Option<Method>,
        access: Access,
        format: Option<&'static str>,
    ) -> Self {
        let mut parts = vec![match method {
            Some(method) => format!("{method:?}"),
            None => case.first_line().replace('$', ""),
        }];
        parts.extend(case.with.clone());
        parts.extend(format.map(|format| format!("-w {format}")));
        if method.is_some() || access != Access::Grpc {
            parts.push(access.label().to_owned());
        }
        Self {
            name: parts.join(", "),
            case,
            access,
            method,
            format,
        }
    }

    pub fn has_format(&self) -> bool {
        self.format.is_some()
    }

    pub fn sends_value(&self) -> bool {
        self.case.run.contains("$VALUE")
    }

    pub fn repeats(&self) -> u32 {
        let is_call = self.method.is_some() || self.case.run.starts_with("GET ");
        let usual = if is_call {
            CALL_REPEATS
        } else {
            COMMAND_REPEATS
        };
        self.case.repeats.unwrap_or(usual)
    }

    /// Returns the user for a site with authentication. It is `root` only where that is required,
    /// because `root` bypasses the permission checks.
    pub fn user(&self) -> &'static str {
        let is_ordinary = match self.method {
            Some(Method::Compact) => false,
            Some(method) => [".KV", ".Watch", ".Lease", ".Lock", ".Election"]
                .iter()
                .any(|service| method.info().service.ends_with(service)),
            None => self.access == Access::Auth,
        };
        if is_ordinary { "app" } else { "root" }
    }

    /// Returns the script that prepares a repeat on a side.
    pub fn before(&self, side: Side) -> &str {
        match (side, &self.case.etcd_before) {
            (Side::Go, Some(script)) => script,
            _ => &self.case.before,
        }
    }

    /// Returns the timed script of a side. Commands that stand in for Stele's keep their own format.
    pub fn script(&self, side: Side) -> String {
        let run = &self.case.run;
        match (side, &self.case.etcd, self.format) {
            (Side::Go, Some(script), _) => script.clone(),
            (_, _, Some(format)) => run.replacen(' ', &format!(" --write-out={format} "), 1),
            (_, _, None) => run.clone(),
        }
    }
}

/// The contents of the files in `wide/`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Tables {
    /// The script that completes a data set.
    pub setup: String,
    cases: Vec<Case>,
    /// The commands and rows that are not measured, each with the reason.
    skipped: BTreeMap<String, String>,
}

impl Tables {
    pub fn read() -> Result<Self, Error> {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("wide");
        let mut all = Self::default();
        for file in ["calls.yaml", "etcdctl.yaml", "etcdutl.yaml"] {
            let text = std::fs::read_to_string(dir.join(file))?;
            let tables: Self = serde_saphyr::from_str(&text)
                .map_err(|error| Error::Wide(format!("{file}: {error}")))?;
            all.setup.push_str(&tables.setup);
            all.cases.extend(tables.cases);
            all.skipped.extend(tables.skipped);
        }
        Ok(all)
    }

    /// Returns all rows, grouped by their site. Those that only read come first in each group, so
    /// that they find exactly the data set.
    pub fn rows(&self) -> Result<Vec<Row<'_>>, Error> {
        let mut rows = Vec::new();
        for case in &self.cases {
            let method = case.method()?;
            let formats = if case.formats {
                FORMATS.map(Some).to_vec()
            } else {
                vec![None]
            };
            for access in case.accesses(method) {
                rows.extend(formats.iter().map(|it| Row::new(case, method, access, *it)));
            }
        }
        rows.retain(|row| !self.skipped.contains_key(&row.name));
        rows.sort_by_key(|row| (super::site::Setup::of(row), row.case.writes()));
        Ok(rows)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_command_has_a_row_or_a_reason() {
        let tables = Tables::read().unwrap();
        let commands: Vec<String> = [etcdctl::program(), etcdutl::program()]
            .iter()
            .flat_map(|program| manual::flags_by_command(program).into_iter().skip(1))
            .map(|(command, _)| command)
            .collect();
        // A row of `backup list` does not count for `backup`.
        let command_of = |case: &Case| {
            let line = format!("{} ", case.first_line());
            let matches = |command: &&String| line.starts_with(&format!("{command} "));
            commands.iter().filter(matches).max_by_key(|it| it.len())
        };
        let timed: BTreeSet<&String> = tables.cases.iter().filter_map(command_of).collect();
        let is_missing = |it: &&String| !timed.contains(it) && !tables.skipped.contains_key(*it);
        let missing: Vec<&String> = commands.iter().filter(is_missing).collect();
        assert!(missing.is_empty(), "add these to wide/: {missing:?}");
        assert_eq!(FORMATS, etcdctl::print::Format::ALL.map(|(name, _)| name));
    }

    #[test]
    fn every_method_has_a_row_or_a_reason_for_each_access() {
        let tables = Tables::read().unwrap();
        let rows = tables.rows().unwrap();
        for &method in Method::ALL {
            for access in accesses_of(method) {
                let name = format!("{method:?}, {}", access.label());
                let is_timed = |row: &Row<'_>| row.method == Some(method) && row.access == access;
                let is_covered = rows.iter().any(is_timed) || tables.skipped.contains_key(&name);
                assert!(is_covered, "add `{name}` to wide/calls.yaml");
            }
        }
    }

    #[test]
    fn rows_have_distinct_names_and_valid_steps() {
        let tables = Tables::read().unwrap();
        let mut names = BTreeSet::new();
        for row in tables.rows().unwrap() {
            assert!(names.insert(row.name.clone()), "{}", row.name);
            for side in [Side::Ours, Side::Go] {
                let script = row.script(side);
                let scripts = [row.before(side), &script, &row.case.after];
                for line in scripts.into_iter().flat_map(str::lines) {
                    Step::parse(line).unwrap();
                }
            }
        }
    }
}
