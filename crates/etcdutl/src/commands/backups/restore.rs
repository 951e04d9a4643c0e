//! `etcdutl backup restore`.

use std::io::Write as _;
use std::path::Path;

use backup::read::Leases;
use backup::{Target, format_time};
use cli::{Command, Failure, Flag, Invocation};
use data_dir::OtherFiles;
use go_compat::human_bytes;
use serde_json::json;

use super::super::interruptible;
use super::super::restore::{self as snapshot, BUMP, DATA_DIR, DATA_DIR_FLAGS, MARK_COMPACTED};
use super::{HISTORY, first_source, is_json, parse_time, print_json};
use crate::Bump;
use crate::backups::{Backups, Outcome, format_error};

const TO_REVISION: Flag<i64> = Flag::int(
    "to-revision",
    0,
    "Restore the last moment at which this revision was current",
);
const TO_TIME: Flag<String> = Flag::text(
    "to-time",
    "",
    "Restore the state at this time, in RFC 3339 or relative to now, such as -15m",
);
const OUTPUT: Flag<String> =
    Flag::text("output", "", "Path of the snapshot file to write").short('o');
const DROP_LEASES: Flag<bool> = Flag::switch(
    "drop-leases",
    "Delete all leases and their keys, which would otherwise live for up to a whole TTL again",
);
const ALLOW_OTHER_FILES: Flag<bool> = Flag::switch(
    "allow-other-files",
    "Accept a data directory that holds no member's data, but other files such as backups or logs",
);

const EXAMPLES: &str = "  # Write the state of 15 minutes ago to a snapshot file.
  etcdutl backup restore /var/backups/etcd --to-time -15m --output before.db

  # Write the latest state as the data directory of a new single-member cluster.
  etcdutl backup restore /var/backups/etcd --data-dir restored --name m1 \\
    --initial-cluster m1=http://10.0.0.1:2380 --initial-advertise-peer-urls http://10.0.0.1:2380";

pub(super) fn command() -> Command {
    let command = Command::new(
        "restore <url> (--output {file} | --data-dir {output dir}) [options]",
        "Restores any moment of a continuous backup, as a snapshot file or a data directory",
    )
    .long(
        "Restores any moment of a continuous backup, by default the latest. --output writes a snapshot file. --data-dir \
         writes a data directory, with the flags of 'snapshot restore'; unless --bump-revision is given, its revision is \
         bumped past any that clients may have seen, and marked as compacted. The term is derived from that revision.",
    )
    .examples(EXAMPLES);
    snapshot::add_flags(command)
        .flag(&TO_REVISION)
        .flag(&TO_TIME)
        .flag(&OUTPUT)
        .flag(&DROP_LEASES)
        .flag(&ALLOW_OTHER_FILES)
        .exactly(1)
        .run(run)
}

fn target(call: &Invocation) -> Result<Target, Failure> {
    let flags = &call.flags;
    match (flags.is_given(&TO_REVISION), flags.is_given(&TO_TIME)) {
        (true, true) => Err(Failure::arguments(
            "--to-revision and --to-time exclude each other",
        )),
        (true, false) if flags.get(&TO_REVISION) < 1 => {
            Err(Failure::arguments("--to-revision must be at least 1"))
        }
        (true, false) => Ok(Target::Revision(flags.get(&TO_REVISION))),
        (false, true) => parse_time(TO_TIME.spec().name, &flags.get(&TO_TIME)),
        (false, false) => Ok(Target::Latest),
    }
}

fn bump(call: &Invocation) -> Result<Bump, Failure> {
    let flags = &call.flags;
    let bump = if flags.is_given(&BUMP) {
        Bump::By(flags.get(&BUMP))
    } else {
        Bump::Automatic
    };
    if flags.is_given(&MARK_COMPACTED) && flags.get(&MARK_COMPACTED) == (bump == Bump::By(0)) {
        return Err(Failure::arguments(
            "the revision is marked as compacted exactly if it is bumped; --bump-revision=0 turns both off",
        ));
    }
    Ok(bump)
}

fn run(call: &mut Invocation) -> Result<(), Failure> {
    let is_json = is_json(call)?;
    let source = first_source(call);
    let target = target(call)?;
    let leases = if call.flags.get(&DROP_LEASES) {
        Leases::Drop
    } else {
        Leases::Keep
    };
    let output = call.flags.get(&OUTPUT);
    let data_dir = call.flags.get(&DATA_DIR);
    if output.is_empty() == data_dir.is_empty() {
        return Err(Failure::arguments(
            "backup restore requires either --output or --data-dir",
        ));
    }
    let is_snapshot = data_dir.is_empty();
    if let Some(flag) = DATA_DIR_FLAGS
        .iter()
        .find(|flag| is_snapshot && call.flags.is_set(flag))
    {
        return Err(Failure::arguments(format!(
            "--{flag} requires --data-dir; with --output, pass it to 'snapshot restore' later"
        )));
    }
    let options = snapshot::options(call, &source.url);
    let bump = bump(call)?;
    let other_files = if call.flags.get(&ALLOW_OTHER_FILES) {
        OtherFiles::Allow
    } else {
        OtherFiles::Reject
    };
    let outcome = interruptible(|interrupt| {
        let mut backups = Backups::open(&source, interrupt)?;
        if is_snapshot {
            backups.restore_snapshot(target, leases, Path::new(&output))
        } else {
            backups.restore_data_dir(target, leases, &options, other_files, bump)
        }
    })?;
    let report = Report {
        path: if is_snapshot { output } else { data_dir },
        is_snapshot,
        has_peers: options.initial_cluster.contains(','),
        same_moment: same_moment(call, &outcome),
        outcome,
    };
    if is_json {
        return print_json(call, &report.json());
    }
    for (heading, text) in report.lines() {
        writeln!(call.out, "{heading:<12}{text}")?;
    }
    Ok(())
}

/// Returns the flags that give another member the same data, even if the backup grows meanwhile.
fn same_moment(call: &Invocation, outcome: &Outcome) -> String {
    let chosen = Some(call.flags.get(&HISTORY)).filter(|chosen| !chosen.is_empty());
    let history = chosen.unwrap_or_else(|| outcome.moment.manifest().history.to_string());
    let target = match outcome.moment.target() {
        Target::Revision(revision) => format!("--to-revision {revision}"),
        Target::Time(time) => format!("--to-time {}", format_time(time)),
        Target::Latest => format!("--to-time {}", format_time(outcome.moment.time)),
    };
    let leases = if call.flags.get(&DROP_LEASES) {
        " --drop-leases"
    } else {
        ""
    };
    format!(
        "--history {history} {target} --bump-revision {}{leases}",
        outcome.bump
    )
}

/// Returns the heading and the text of a report's line about a `bump` to `revision`.
pub(in crate::commands) fn revision_fact(bump: u64, revision: i64) -> (&'static str, String) {
    let text = match bump {
        0 => "not bumped, so it may go back; restart the clients that watch or cache keys".into(),
        _ => format!("bumped to {revision} and marked as compacted"),
    };
    ("Revision", text)
}

struct Report {
    outcome: Outcome,
    path: String,
    is_snapshot: bool,
    has_peers: bool,
    same_moment: String,
}

impl Report {
    /// Returns the revision at which a member starts.
    fn final_revision(&self) -> i64 {
        let bump = if self.is_snapshot {
            0
        } else {
            self.outcome.bump
        };
        self.outcome.restored.revision.saturating_add_unsigned(bump)
    }

    fn lines(&self) -> Vec<(&'static str, String)> {
        let Outcome {
            moment,
            restored,
            bump,
            ..
        } = &self.outcome;
        let history = moment.manifest().history;
        let time = format_time(moment.time);
        let size = human_bytes(restored.bytes);
        let leases = restored.leases;
        let users = restored.users;
        let or_earlier = if moment.is_time_upper_bound {
            " or earlier"
        } else {
            ""
        };
        let mut lines = vec![
            (
                "Restored",
                format!(
                    "revision {} of history {history}, as of {time}{or_earlier}",
                    moment.revision
                ),
            ),
            (
                "Written",
                format!("{}: {size}; leases: {leases}, users: {users}", self.path),
            ),
        ];
        if let Some(last) = moment.may_lack_until {
            let first = moment.revision + 1;
            let end = format_time(moment.manifest().time);
            let text = format!(
                "revisions {first} to {last}, which were created at unknown times before {end}"
            );
            lines.push(("Left out", text));
        }
        let changes = self.outcome.left_out.iter();
        lines.extend(changes.map(|change| ("Left out", change.clone())));
        if !moment.clock_error.is_zero() {
            let error = format_error(moment.clock_error);
            let text = format!("that time may be wrong by {error}, because a clock was changed");
            lines.push(("Uncertain", text));
        }
        if restored.dropped_keys > 0 {
            let keys = restored.dropped_keys;
            let revision = restored.revision;
            lines.push((
                "Deleted",
                format!("keys with a lease: {keys}, at revision {revision}"),
            ));
        }
        if self.is_snapshot {
            let advice = format!(
                "to replace the cluster, restore it with --bump-revision {bump} --mark-compacted"
            );
            lines.push(("Note", advice));
            return lines;
        }
        lines.push(revision_fact(*bump, self.final_revision()));
        if self.has_peers {
            lines.push((
                "Note",
                format!("restore the other members with {}", self.same_moment),
            ));
        }
        lines
    }

    fn json(&self) -> serde_json::Value {
        let Outcome {
            moment,
            restored,
            bump,
            ..
        } = &self.outcome;
        json!({
            "history": moment.manifest().history,
            "revision": moment.revision,
            "time": format_time(moment.time),
            "time_is_upper_bound": moment.is_time_upper_bound,
            "may_lack_until_revision": moment.may_lack_until,
            "clock_error_seconds": moment.clock_error.as_micros() as f64 / 1e6,
            "approximate": !moment.is_exact(),
            "left_out": self.outcome.left_out,
            "encrypted": moment.is_encrypted(),
            "path": self.path,
            "bytes": restored.bytes,
            "leases": restored.leases,
            "users": restored.users,
            "dropped_keys": restored.dropped_keys,
            "bump_revision": bump,
            "final_revision": self.final_revision(),
        })
    }
}
