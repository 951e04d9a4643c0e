//! `etcdutl backup`.

#![allow(clippy::disallowed_methods)] // The member in the copy needs a random ID.

use std::hash::{BuildHasher as _, RandomState};
use std::path::PathBuf;

use cli::{Command, Failure, Flag, Invocation};

use super::migrate_v2::{WAL_DIR, path};
use super::{interruptible, lock_timeout};
use crate::legacy::Backup;

const DATA_DIR: Flag<String> = Flag::text(
    "data-dir",
    "",
    "Data directory of the stopped member to copy",
)
.required()
.directory();
const BACKUP_DIR: Flag<String> = Flag::text("backup-dir", "", "Directory that receives the copy")
    .required()
    .directory();
const BACKUP_WAL_DIR: Flag<String> = Flag::text(
    "backup-wal-dir",
    "",
    "Separate directory for the copy's WAL; inside --backup-dir if empty",
)
.directory();
const WITH_V3: Flag<bool> = Flag::boolean("with-v3", true, "Also copy the v3 keys");

pub(super) fn command() -> Command {
    Command::new(
        "backup",
        "Reads and restores continuous backups, or copies a stopped member of etcd 2.3 to 3.5",
    )
    .long(
        "The subcommands read the backups that members write with --backup-url.\n\n\
         Without a subcommand, copies a stopped member of etcd 2.3 to 3.5, without its cluster membership. Start a member \
         from the copy with --force-new-cluster. For a running cluster, or for data without v2 keys, use 'etcdctl snapshot save' instead.",
    )
    .flag(&DATA_DIR)
    .flag(&BACKUP_DIR)
    .flag(&WAL_DIR)
    .flag(&BACKUP_WAL_DIR)
    .flag(&WITH_V3)
    .retired("now", "`backup now` needs a running member: use `etcdctl backup now`")
    .retired("status", "`backup status` needs a running member: use `etcdctl backup status`")
    .run(run)
}

fn run(call: &mut Invocation) -> Result<(), Failure> {
    let backup = Backup {
        data_dir: PathBuf::from(call.flags.get(&DATA_DIR)),
        wal_dir: path(call, &WAL_DIR),
        backup_dir: PathBuf::from(call.flags.get(&BACKUP_DIR)),
        backup_wal_dir: path(call, &BACKUP_WAL_DIR),
        with_v3: call.flags.get(&WITH_V3),
        member_id: RandomState::new().hash_one("member").max(1),
        timeout: lock_timeout(call),
    };
    interruptible(|interrupt| backup.run(interrupt))
}
