//! `etcdutl defrag`.

use std::path::Path;

use cli::{Command, Failure, Flag, Invocation};

use super::{interruptible, lock_timeout};
use crate::Error;

const DATA_DIR: Flag<String> = Flag::text(
    "data-dir",
    "",
    "Data directory of the stopped member (required)",
)
.required()
.directory();

pub(super) fn command() -> Command {
    Command::new(
        "defrag",
        "Rewrites a stopped member's database to release its free space",
    )
    .flag(&DATA_DIR)
    .run(run)
}

fn run(call: &mut Invocation) -> Result<(), Failure> {
    let dir = call.flags.get(&DATA_DIR);
    let timeout = lock_timeout(call);
    interruptible(|interrupt| {
        crate::defragment(Path::new(&dir), timeout, interrupt).map_err(|error| match error {
            Error::Interrupted => error,
            error => Error::Other(format!("Failed to defragment etcd data[{dir}] ({error})")),
        })
    })
}
