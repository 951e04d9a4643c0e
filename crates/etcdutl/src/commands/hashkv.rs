//! `etcdutl hashkv`.

use std::path::Path;

use cli::{Command, Failure, Flag, Invocation};

use super::print::{Format, OutputValue};
use super::{interruptible, lock_timeout};

const REV: Flag<i64> = Flag::int(
    "rev",
    0,
    "Hash the history up to this revision; 0 means the latest",
);

pub(super) fn command() -> Command {
    Command::new(
        "hashkv <filename>",
        "Hashes the keys and their history in a database or snapshot file",
    )
    .flag(&REV)
    .exactly(1)
    .run(run)
}

fn run(call: &mut Invocation) -> Result<(), Failure> {
    let format = Format::from_flags(call)?;
    // Print only the result and errors.
    logging::set_level(logging::Level::Error);
    let file = &call.string_args()[0];
    let revision = call.flags.get(&REV);
    let timeout = lock_timeout(call);
    let result =
        interruptible(|interrupt| crate::hash_kv(Path::new(file), revision, timeout, interrupt))?;
    let at = result.hash_revision;
    let compacted = result.compact_revision;
    let columns = [
        OutputValue::new("hash", "Hash", "hash", result.hash),
        OutputValue::new("hash revision", "Hash revision", "hashRevision", at),
        OutputValue::new(
            "compact revision",
            "Compact revision",
            "compactRevision",
            compacted,
        ),
    ];
    format.print(call, columns)
}
