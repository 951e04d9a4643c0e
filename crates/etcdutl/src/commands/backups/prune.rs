//! `etcdutl backup prune`.

use std::io::Write as _;
use std::time::Duration;

use backup::{Span, format_time};
use cli::{Command, Failure, Flag, Invocation};
use go_compat::human_bytes;
use serde_json::{Value, json};

use super::super::interruptible;
use super::{first_source, is_json, print_json};
use crate::prune::{Decision, Prune};

const OLDER_THAN: Flag<Duration> = Flag::long_duration(
    "older-than",
    Duration::from_hours(168),
    "Keep histories whose last backup is more recent than this, such as 30d; an idle cluster writes once a day",
);
const DRY_RUN: Flag<bool> =
    Flag::switch("dry-run", "Print what would be deleted, and delete nothing");
const FORCE: Flag<bool> = Flag::switch(
    "force",
    "Delete the history of --history even if no later one shows that it has ended",
);

pub(super) fn command() -> Command {
    Command::new(
        "prune <url> [options]",
        "Deletes the histories at a backup URL that have ended",
    )
    .long(
        "Deletes the histories at a backup URL that have ended: an intact history descends from them, and began after \
         their last backup. With --history, considers only that one.",
    )
    .flag(&OLDER_THAN)
    .flag(&DRY_RUN)
    .flag(&FORCE)
    .exactly(1)
    .run(run)
}

fn run(call: &mut Invocation) -> Result<(), Failure> {
    let is_json = is_json(call)?;
    let source = first_source(call);
    let flags = &call.flags;
    let is_chosen = !source.history.is_empty();
    if flags.get(&FORCE) && (!is_chosen || flags.is_given(&OLDER_THAN)) {
        return Err(Failure::arguments(
            "--force requires --history, and excludes --older-than",
        ));
    }
    let prune = Prune {
        source,
        older_than: flags.get(&OLDER_THAN),
        force: flags.get(&FORCE),
        dry_run: flags.get(&DRY_RUN),
    };
    let decisions = interruptible(|interrupt| prune.run(interrupt))?;
    if is_json {
        let histories: Vec<Value> = decisions.iter().map(to_json).collect();
        let report = json!({ "dry_run": prune.dry_run, "histories": histories });
        return print_json(call, &report);
    }
    for decision in &decisions {
        let heading = match (decision.is_pruned, prune.dry_run) {
            (false, _) => "Kept",
            (true, true) => "To delete",
            (true, false) => "Deleted",
        };
        let history = &decision.history;
        let size = human_bytes(decision.bytes);
        let span = Span {
            first: history.first,
            last: history.last,
        };
        writeln!(call.out, "{heading:<12}{}: {size}; {span}", history.id)?;
        writeln!(call.out, "{:<12}{}", "Reason", decision.reason)?;
    }
    if prune.dry_run {
        writeln!(call.out, "{:<12}nothing; this was a dry run", "Changed")?;
    }
    Ok(())
}

fn to_json(decision: &Decision) -> Value {
    let history = &decision.history;
    json!({
        "id": history.id,
        "action": if decision.is_pruned { "delete" } else { "keep" },
        "reason": decision.reason,
        "bytes": decision.bytes,
        "last_revision": history.last.revision,
        "last_time": format_time(history.last.time),
    })
}
