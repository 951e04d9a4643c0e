//! `etcdutl check`.

use std::io::Write as _;
use std::path::Path;

use cli::{Command, Failure, Flag, Invocation, exit};

use super::{interruptible, lock_timeout};
use crate::check;

const WAL_DIR: Flag<String> = Flag::text(
    "wal-dir",
    "",
    "Path to the WAL directory, if it is outside the data directory",
)
.directory();
const REPAIR: Flag<bool> = Flag::switch(
    "repair",
    "Apply the repairs that cannot lose data; replaced files are kept",
);

/// What the verdict "sound" covers. The database has no checksums for its values.
const SCOPE: &str = "the structure of the files and the WAL's checksums; a changed value is not \
                     detected, so compare members with 'etcdctl endpoint hashkv --cluster'";

pub(super) fn command() -> Command {
    Command::new(
        "check <data-dir> [options]",
        "Checks the data directory of a stopped member",
    )
    .flag(&WAL_DIR)
    .flag(&REPAIR)
    .run(run)
}

fn run(call: &mut Invocation) -> Result<(), Failure> {
    let [dir] = &call.string_args()[..] else {
        return Err(Failure::arguments("check requires exactly one argument"));
    };
    let dir = Path::new(dir);
    let wal_dir = Some(call.flags.get(&WAL_DIR)).filter(|dir| !dir.is_empty());
    let wal_dir = wal_dir.as_deref().map(Path::new);
    let timeout = lock_timeout(call);
    let wants_repair = call.flags.get(&REPAIR);
    let (done, report) = interruptible(|interrupt| {
        let check = || check::check(dir, wal_dir, timeout, interrupt);
        let found = check()?;
        if !wants_repair {
            return Ok((Vec::new(), found));
        }
        let done = found.repair(&found.dirs.file_system(), &wal::Options::for_tools())?;
        let found = if done.is_empty() { found } else { check()? };
        Ok((done, found))
    })?;
    for line in done {
        writeln!(call.out, "{:<12}{line}", "Repaired")?;
    }
    for (heading, text) in report.facts() {
        writeln!(call.out, "{heading:<12}{text}")?;
    }
    for warning in &report.warnings {
        writeln!(call.out, "{:<12}{warning}", "Warning")?;
    }
    for problem in &report.problems {
        writeln!(call.out, "{:<12}{}", "PROBLEM", problem.description)?;
    }
    writeln!(call.out, "{:<12}{}", "A start", report.start())?;
    if report.problems.is_empty() {
        writeln!(call.out, "{:<12}{SCOPE}", "Scope")?;
        writeln!(call.out, "{:<12}sound", "Verdict")?;
        return Ok(());
    }
    let repairable = report
        .problems
        .iter()
        .all(|problem| problem.repair.is_some());
    let hint = if repairable {
        "; --repair can fix it"
    } else {
        ""
    };
    writeln!(call.out, "{:<12}not sound{hint}", "Verdict")?;
    Err(Failure::silent(exit::ERROR))
}
