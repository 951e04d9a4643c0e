//! `etcdutl migrate-v2`.

use std::io::Write;
use std::path::PathBuf;

use cli::{Command, Failure, Flag, Invocation};

use super::{interruptible, lock_timeout};
use crate::legacy::{MigrateV2, Migrated};
use crate::recover::undo;

pub(super) const WAL_DIR: Flag<String> = Flag::text(
    "wal-dir",
    "",
    "Path to the WAL directory, if it is outside the data directory",
)
.directory();
const OUTPUT: Flag<String> = Flag::text(
    "output",
    "",
    "Write the result to this directory and leave the data directory unchanged",
)
.directory();
const LEASES: Flag<bool> = Flag::boolean(
    "leases",
    true,
    "Attach a lease with the remaining TTL to each key that has a TTL; with --leases=false, they never expire",
);
pub(super) const AS_OF: Flag<String> = Flag::text(
    "as-of",
    "",
    "Count TTLs from this RFC 3339 time and omit keys that have expired by then; use the same value on every member \
     (default: the last timestamp in the WAL)",
);
const NO_TTL: Flag<bool> = Flag::switch("no-ttl", "Omit keys that have a TTL");
const HIDDEN: Flag<bool> = Flag::boolean(
    "hidden",
    true,
    "Migrate hidden keys, whose names begin with _; --hidden=false omits them",
);
const REPLACE: Flag<bool> = Flag::switch(
    "replace",
    "Overwrite existing v3 keys with the values of v2 keys of the same name",
);

pub(super) fn command() -> Command {
    Command::new(
        "migrate-v2 <data-dir> [options]",
        "Converts the v2 keys of a stopped member to v3",
    )
    .long(
        "Converts the v2 keys of a stopped member to v3, for any release from 2.3 to 3.5. Existing v3 keys, leases \
         and users are preserved. The old data is kept as member.v2 in the data directory.",
    )
    .flag(&WAL_DIR)
    .flag(&OUTPUT)
    .flag(&LEASES)
    .flag(&AS_OF)
    .flag(&NO_TTL)
    .flag(&HIDDEN)
    .flag(&REPLACE)
    .run(run)
}

fn run(call: &mut Invocation) -> Result<(), Failure> {
    let [dir] = &call.string_args()[..] else {
        return Err(Failure::arguments(
            "migrate-v2 requires exactly one argument",
        ));
    };
    let migration = MigrateV2 {
        data_dir: PathBuf::from(dir),
        wal_dir: path(call, &WAL_DIR),
        output: path(call, &OUTPUT),
        leases: call.flags.get(&LEASES),
        no_ttl: call.flags.get(&NO_TTL),
        hidden: call.flags.get(&HIDDEN),
        replace: call.flags.get(&REPLACE),
        as_of: as_of(call)?,
        timeout: lock_timeout(call),
    };
    match interruptible(|interrupt| migration.run(interrupt))? {
        Some(migrated) => print(&migrated, &mut call.out)?,
        None => writeln!(call.out, "no v2 keys to migrate")?,
    }
    Ok(())
}

/// Returns `--as-of` in nanoseconds since the Unix epoch.
pub(super) fn as_of(call: &Invocation) -> Result<Option<i64>, Failure> {
    let text = call.flags.get(&AS_OF);
    if text.is_empty() {
        return Ok(None);
    }
    go_compat::parse_rfc3339(&text).map(Some).ok_or_else(|| {
        Failure::arguments(format!(
            "--as-of={text}: expected an RFC 3339 time, such as 2026-01-31T12:00:00Z"
        ))
    })
}

/// Returns the value of a path flag, or `None` if it is empty.
pub(super) fn path(call: &Invocation, flag: &Flag<String>) -> Option<PathBuf> {
    Some(call.flags.get(flag))
        .filter(|dir| !dir.is_empty())
        .map(PathBuf::from)
}

/// Prints a summary of the migration and the next step.
pub(super) fn print(migrated: &Migrated, out: &mut dyn Write) -> std::io::Result<()> {
    let mut line = |heading: &str, text: String| writeln!(out, "{heading:<12}{text}");
    let at = match migrated.revisions {
        (0, _) => String::new(),
        (first, last) => format!(", at revisions {first} to {last}"),
    };
    line(
        "Migrated",
        format!(
            "{}{at}",
            count(migrated.keys, "key of the v2 API", "keys of the v2 API")
        ),
    )?;
    if migrated.leases > 0 {
        line(
            "Leases",
            format!(
                "{}, for keys with a time to live, counted from {}",
                migrated.leases,
                go_compat::format_rfc3339(migrated.lease_start.0)
            ),
        )?;
    }
    let notes = [
        (
            migrated.made_permanent,
            "with a time to live made permanent (--leases=false)",
        ),
        (migrated.expired, "with a time to live left out"),
        (
            migrated.hidden,
            "with a hidden name left out (--hidden=false)",
        ),
    ];
    for (number, what) in notes.into_iter().filter(|(number, _)| *number > 0) {
        line("Note", format!("{} {what}", count(number, "key", "keys")))?;
    }
    if migrated.users > 0 {
        line(
            "Note",
            format!(
                "{} of the v2 API left out: add them with 'etcdctl user add'",
                count(migrated.users, "user", "users")
            ),
        )?;
    }
    line("Hash", migrated.hash.clone())?;
    for kept in &migrated.kept {
        line("Kept", format!("the old data, as {}", kept.display()))?;
    }
    for (heading, text) in migrated.links.iter().map(undo::link_fact) {
        line(heading, text)?;
    }
    if let Some(command) = &migrated.undo {
        line("Undo", command.clone())?;
    }
    let dir = migrated.data_dir.display();
    if migrated.voters > 1 {
        line(
            "Next",
            format!(
                "migrate the other members before starting any. All must end at entry {} and print the same hash; \
                 remove and re-add a member that does not",
                migrated.entry
            ),
        )
    } else {
        line("Next", format!("start etcd on {dir}"))
    }
}

fn count(number: usize, one: &str, many: &str) -> String {
    format!("{number} {}", if number == 1 { one } else { many })
}
