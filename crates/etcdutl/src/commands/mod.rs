//! Command tree: flag parsing and output formatting for each operation.

mod backup;
mod backups;
mod bbolt;
mod check;
mod defrag;
mod dump;
mod hashkv;
mod kubernetes;
mod migrate;
mod migrate_v2;
mod print;
mod recover;
mod restore;
mod setup;
mod status;
mod version;

use std::time::Duration;

use cli::{Command, Echo, Failure, Flag, Invocation, Layout, Program, exit};

use crate::{Error, Interrupt};

const TIMEOUT: Flag<Duration> = Flag::duration(
    "timeout",
    Duration::from_secs(10),
    "Timeout for locking the database; 0 waits indefinitely",
);

/// Builds the `etcdutl` command tree.
pub fn program() -> Program {
    let snapshot = Command::new(
        "snapshot <subcommand>",
        "Inspects and restores snapshot files",
    )
    .command(restore::command())
    .command(status::command())
    .retired(
        "save",
        "`snapshot save` needs a running member: use `etcdctl snapshot save FILE`",
    );
    let root = Command::new(
        "etcdutl",
        "Works offline on the data directories, snapshots, backups and certificates of Stele and etcd.",
    )
    .shared_flag(&TIMEOUT)
    .shared_flag(&print::WRITE_OUT)
    .command(defrag::command())
    .command(snapshot)
    .command(hashkv::command())
    .command(version::command())
    .command(migrate::command())
    .command(cli::completion("etcdutl"))
    .command(migrate_v2::command())
    .command(kubernetes::command())
    .command(backups::add_to(backup::command()))
    .command(recover::command())
    .command(check::command())
    .command(dump::command())
    .command(bbolt::command())
    .command(setup::init::command())
    .command(setup::cert::command());
    let mut program = Program::new(root, Layout::default());
    program.echo = Echo::Error;
    program
}

/// Returns the timeout for the database lock; `None` waits indefinitely.
fn lock_timeout(call: &Invocation) -> Option<Duration> {
    Some(call.flags.get(&TIMEOUT)).filter(|timeout| !timeout.is_zero())
}

/// Runs work that a signal can interrupt. The work cleans up first, and the signal then terminates
/// the process.
fn interruptible<T>(work: impl FnOnce(&Interrupt) -> Result<T, Error>) -> Result<T, Failure> {
    let interrupt = Interrupt::on_signals();
    work(&interrupt).map_err(|error| {
        // An interrupted wait for a lock fails like one that has timed out.
        interrupt.terminate_process();
        Failure::new(exit::ERROR, error)
    })
}
