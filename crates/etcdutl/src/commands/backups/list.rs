//! `etcdutl backup list`.

use std::io::Write as _;

use backup::{Gap, History, Kind, Manifest, Name, Span, format_time};
use cli::{Command, Failure, Invocation, Table};
use go_compat::human_bytes;
use serde_json::{Value, json};

use super::super::interruptible;
use super::super::print::Format;
use super::{first_source, is_json, print_json};
use crate::Error;
use crate::backups::{Backups, ends};

/// Why the writer records a gap.
const RECORDED_GAP: &str = "changes were lost before they could be uploaded";

pub(super) fn command() -> Command {
    Command::new(
        "list <url>",
        "Lists the histories at a backup URL, with what they can restore",
    )
    .exactly(1)
    .run(run)
}

/// What is printed about one history.
struct Summary {
    history: History,
    /// Its last manifest, unless that is corrupt.
    last: Option<Manifest>,
    spans: Vec<Span>,
    gaps: Vec<Gap>,
    /// The ends of the branches that are not on the main line.
    branches: Vec<Name>,
}

fn run(call: &mut Invocation) -> Result<(), Failure> {
    let is_table = Format::from_flags(call)? == Format::Table;
    let is_json = !is_table && is_json(call)?;
    let source = first_source(call);
    let all: Vec<Summary> = interruptible(|interrupt| {
        let backups = Backups::open(&source, interrupt)?;
        backups
            .histories
            .iter()
            .map(|history| Summary::new(&backups, history))
            .collect()
    })?;
    if is_json {
        let histories: Vec<Value> = all.iter().map(Summary::json).collect();
        return print_json(call, &json!({ "histories": histories }));
    }
    if is_table {
        let headings = [
            "history",
            "first revision",
            "last revision",
            "first time",
            "last time",
        ];
        let rows = all
            .iter()
            .flat_map(|summary| &summary.spans)
            .map(|Span { first, last }| {
                let revisions = [first.revision.to_string(), last.revision.to_string()];
                let [from, to] = revisions;
                [
                    first.history.to_string(),
                    from,
                    to,
                    format_time(first.time),
                    format_time(last.time),
                ]
            });
        return Ok(call
            .out
            .write_all(Table::new(headings, rows).render().as_bytes())?);
    }
    for (heading, text) in all.iter().flat_map(Summary::lines) {
        writeln!(call.out, "{heading:<12}{text}")?;
    }
    Ok(())
}

impl Summary {
    fn new(backups: &Backups<'_>, history: &History) -> Result<Self, Error> {
        let end = ends(history).1;
        let mut history = history.clone();
        // Names do not show a corrupt manifest, so read the few on which the most depends.
        let copies = history.entries.iter().map(|entry| entry.name);
        let copies = copies.filter(|name| name.kind != Kind::Increment && *name != end);
        let mut last = None;
        let mut damaged = Vec::new();
        for name in copies.chain([end]) {
            last = match Manifest::read(backups.reader.store.as_ref(), &name) {
                Err(error) if error.damaged_object().is_some() => {
                    if name == end {
                        tracing::warn!(%error, "the last manifest cannot be read");
                    } else {
                        tracing::warn!(%error, "the manifest of a full copy cannot be read");
                    }
                    damaged.push(name.id);
                    None
                }
                manifest => Some(manifest?),
            };
        }
        history.exclude(|id| damaged.contains(&id));
        let line = backups.line(&history)?;
        let mut branches = history.tips();
        branches.retain(|tip| !line.names().any(|name| name == tip));
        Ok(Self {
            history,
            last,
            spans: line.spans(),
            gaps: line.gaps(),
            branches,
        })
    }

    /// Returns the numbers of full copies and of increments.
    fn counts(&self) -> (usize, usize) {
        let entries = &self.history.entries;
        let increments = entries
            .iter()
            .filter(|entry| entry.name.kind == Kind::Increment)
            .count();
        (entries.len() - increments, increments)
    }

    fn lines(&self) -> Vec<(&'static str, String)> {
        let mut title = self.history.id.to_string();
        if let Some(last) = &self.last {
            title.extend([" of cluster ", &go_compat::Hex(last.cluster.0).to_string()]);
            title.extend(
                last.parent
                    .map(|parent| format!(", descended from {parent}")),
            );
            title.extend(last.encrypted.then_some(", encrypted"));
        }
        let (fulls, increments) = self.counts();
        let size = human_bytes(self.history.bytes());
        let mut lines = vec![
            ("History", title),
            (
                "Size",
                format!("{size}; full copies: {fulls}, increments: {increments}"),
            ),
        ];
        let gap_after = |last: Option<Name>| {
            let gap = self.gaps.iter().find(|gap| gap.after == last)?;
            Some(("Gap", describe_gap(gap)))
        };
        lines.extend(gap_after(None));
        for span in &self.spans {
            lines.push(("Restorable", span.to_string()));
            lines.extend(gap_after(Some(span.last)));
        }
        lines.extend(self.branches.iter().map(|tip| {
            let id = tip.branch();
            let time = format_time(tip.time);
            (
                "Branch",
                format!(
                    "{}/{id} of a second writer, to revision {} at {time}",
                    tip.history, tip.revision
                ),
            )
        }));
        lines
    }

    fn json(&self) -> Value {
        let span = |Span { first, last }: &Span| {
            json!({
                "first_revision": first.revision, "first_time": format_time(first.time),
                "last_revision": last.revision, "last_time": format_time(last.time),
            })
        };
        let gap = |gap: &Gap| {
            json!({
                "after_revision": gap.after.map(|name| name.revision),
                "after_time": gap.after.map(|name| format_time(name.time)),
                "before_revision": gap.before.map(|name| name.revision),
                "before_time": gap.before.map(|name| format_time(name.time)),
                "reason": gap.damage.as_deref().unwrap_or(RECORDED_GAP),
            })
        };
        let branch = |tip: &Name| {
            let id = format!("{}/{}", tip.history, tip.branch());
            json!({ "id": id, "last_revision": tip.revision, "last_time": format_time(tip.time) })
        };
        let last = self.last.as_ref();
        let (fulls, increments) = self.counts();
        json!({
            "id": self.history.id,
            "parent": last.and_then(|last| last.parent),
            "cluster_id": last.map(|last| last.cluster.0),
            "encrypted": last.map(|last| last.encrypted),
            "bytes": self.history.bytes(),
            "full_copies": fulls,
            "increments": increments,
            "spans": self.spans.iter().map(span).collect::<Vec<_>>(),
            "gaps": self.gaps.iter().map(gap).collect::<Vec<_>>(),
            "branches": self.branches.iter().map(branch).collect::<Vec<_>>(),
        })
    }
}

pub(super) fn describe_gap(gap: &Gap) -> String {
    let after = gap
        .after
        .map(|name| format!("after revision {}", name.revision));
    let before = gap
        .before
        .map(|name| format!("before revision {}", name.revision));
    let bounds: Vec<String> = after.into_iter().chain(before).collect();
    let bounds = if bounds.is_empty() {
        "everything".to_owned()
    } else {
        bounds.join(" and ")
    };
    format!(
        "{bounds}: {}",
        gap.damage.as_deref().unwrap_or(RECORDED_GAP)
    )
}
