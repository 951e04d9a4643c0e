//! `etcdutl migrate`.

use std::path::Path;

use cli::{Command, Failure, Flag, Invocation};

use super::lock_timeout;

const DATA_DIR: Flag<String> = Flag::text("data-dir", "", "Path to the etcd data dir")
    .required()
    .directory();
const WAL_DIR: Flag<String> = Flag::text(
    "wal-dir",
    "",
    "Path to the WAL directory (use --data-dir if none given)",
)
.directory();
const TARGET: Flag<String> = Flag::text(
    "target-version",
    "",
    "Target etcd version to migrate contents of data dir. Minimal value 3.5. Format \"X.Y\" for example 3.6.",
)
.required();
const FORCE: Flag<bool> = Flag::switch(
    "force",
    "Ignore migration failure and forcefully override storage version. Not recommended.",
);

pub(super) fn command() -> Command {
    Command::new(
        "migrate",
        "Migrates schema of etcd data dir files to make them compatible with different etcd version",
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
