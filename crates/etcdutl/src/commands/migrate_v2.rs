//! `etcdutl migrate-v2`.

use std::io::Write;
use std::path::PathBuf;

use cli::{Call, Command, Failure, Flag};

use super::{interruptible, lock_timeout};
use crate::old::{MigrateV2, Migrated};

pub(super) const WAL_DIR: Flag<String> = Flag::text(
    "wal-dir",
    "",
    "Path to the WAL directory, if it is not below the data directory",
)
.directory();
const OUTPUT: Flag<String> = Flag::text(
    "output",
    "",
    "Put the new data into this directory and leave the old ones alone",
)
.directory();
const LEASES: Flag<bool> = Flag::switch(
    "leases",
    "Give keys with a time to live a lease for what is left of it; otherwise they stay for ever",
);
pub(super) const AS_OF: Flag<String> = Flag::text(
    "as-of",
    "",
    "Count TTLs from this RFC 3339 time and leave out keys that have expired by then; use the same value on every member \
     (default: the time at the end of the log)",
);
const NO_TTL: Flag<bool> = Flag::switch("no-ttl", "Leave out keys with a time to live");
const HIDDEN: Flag<bool> = Flag::switch(
    "hidden",
    "Take along hidden keys, which have a name that begins with _",
);
const REPLACE: Flag<bool> = Flag::switch(
    "replace",
    "Give keys that are in both stores their values of the v2 store",
);

pub(super) fn command() -> Command {
    Command::new(
        "migrate-v2 <data-dir> [options]",
        "Turns the keys of the v2 API into keys of v3, in the data of a stopped member",
    )
    .long(
        "Turns the keys of the v2 API into keys of v3, in the data of a stopped member of any release from 2.3 to 3.5. Keys \
         of v3, leases and users stay. The old data are kept, as member.v2 in the data directory.",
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

fn run(call: &mut Call) -> Result<(), Failure> {
    let [dir] = &call.texts()[..] else {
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

/// The value of `--as-of` in nanoseconds since 1970.
pub(super) fn as_of(call: &Call) -> Result<Option<i64>, Failure> {
    let text = call.flags.get(&AS_OF);
    if text.is_empty() {
        return Ok(None);
    }
    v2store::parse_time(&text).map(Some).ok_or_else(|| {
        Failure::arguments(format!(
            "--as-of={text}: expected an RFC 3339 time, such as 2026-01-31T12:00:00Z"
        ))
    })
}

/// A path that was given.
pub(super) fn path(call: &Call, flag: &Flag<String>) -> Option<PathBuf> {
    Some(call.flags.get(flag))
        .filter(|dir| !dir.is_empty())
        .map(PathBuf::from)
}

/// Says what was done and what comes next.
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
                v2store::format_time(migrated.lease_start)
            ),
        )?;
    }
    let notes = [
        (
            migrated.lasting,
            "with a time to live made lasting (--leases keeps the time)",
        ),
        (migrated.ended, "with a time to live left out"),
        (
            migrated.hidden,
            "with a hidden name left out (--hidden takes them along)",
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
    let dir = migrated.data_dir.display();
    if migrated.voters > 1 {
        line(
            "Next",
            format!(
                "migrate the other members, too, before any is started. All must end at entry {} and print the same hash; \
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
