//! `etcdutl migrate`.

use std::path::Path;

use cli::{Command, Failure, Flag, Invocation};

use super::lock_timeout;

const DATA_DIR: Flag<String> = Flag::text("data-dir", "", "Data directory of the stopped member")
    .required()
    .directory();
const WAL_DIR: Flag<String> = Flag::text(
    "wal-dir",
    "",
    "Separate directory for the WAL; inside --data-dir if empty",
)
.directory();
const TARGET: Flag<String> = Flag::text(
    "target-version",
    "",
    "Release that will open the directory, as MAJOR.MINOR; 3.5 or later",
)
.required();
const FORCE: Flag<bool> = Flag::switch(
    "force",
    "Set the storage version even if the migration fails (unsafe)",
);

pub(super) fn command() -> Command {
    Command::new(
        "migrate",
        "Changes the storage version of a stopped member, for another release",
    )
    .flag(&DATA_DIR)
    .flag(&WAL_DIR)
    .flag(&TARGET)
    .flag(&FORCE)
    .run(run)
}

fn run(call: &mut Invocation) -> Result<(), Failure> {
    let target = crate::parse_target(&call.flags.get(&TARGET)).map_err(Failure::arguments)?;
    let dir = call.flags.get(&DATA_DIR);
    let force = call.flags.get(&FORCE);
    let wal_dir = call.flags.get(&WAL_DIR);
    let wal_dir = (!wal_dir.is_empty()).then(|| Path::new(&wal_dir));
    crate::migrate(Path::new(&dir), wal_dir, target, force, lock_timeout(call))
        .map_err(Failure::error)
}
