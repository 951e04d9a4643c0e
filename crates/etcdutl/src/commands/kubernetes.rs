//! `etcdutl migrate-kubernetes`.

use std::io::Write as _;
use std::path::PathBuf;

use cli::{Call, Command, Failure, Flag};

use super::migrate_v2::{self, AS_OF, WAL_DIR, as_of, path};
use super::{interruptible, lock_timeout};
use crate::old::{Kubernetes, MigrateV2};

const TARGET_VERSION: Flag<String> = Flag::text(
    "target-version",
    "",
    "The release to migrate to, at least; also as TARGET_VERSION in the environment (default: this one)",
);
const TARGET_STORAGE: Flag<String> = Flag::text(
    "target-storage",
    "",
    "etcd3, the only storage there is; also as TARGET_STORAGE in the environment",
);

pub(super) fn command() -> Command {
    Command::new(
        "migrate-kubernetes [data-dir] [options]",
        "Does what the migration script in the etcd images of Kubernetes did",
    )
    .long(
        "Does what the migration script in the etcd images of Kubernetes did, for a cluster of one member: brings its data to \
         this release, in one step from any other, turns keys of the v2 API into keys of v3 with their times to live, and \
         keeps version.txt. The data directory may also be given as DATA_DIRECTORY in the environment.\n\n\
         Not offered: the way back to etcd 2 (TARGET_STORAGE=etcd2).",
    )
    .flag(&TARGET_VERSION)
    .flag(&TARGET_STORAGE)
    .flag(&WAL_DIR)
    .flag(&AS_OF)
    .run(run)
}

fn run(call: &mut Call) -> Result<(), Failure> {
    let variable = |name| std::env::var(name).unwrap_or_default();
    let data_dir = match &call.texts()[..] {
        [] => variable("DATA_DIRECTORY"),
        [dir] => dir.clone(),
        _ => String::new(),
    };
    if data_dir.is_empty() {
        return Err(Failure::arguments(
            "migrate-kubernetes requires a data directory, as its argument or in DATA_DIRECTORY",
        ));
    }
    let given = |flag: &Flag<String>, name| {
        Some(call.flags.get(flag))
            .filter(|text| !text.is_empty())
            .unwrap_or_else(|| variable(name))
    };
    let work = Kubernetes {
        target_version: given(&TARGET_VERSION, "TARGET_VERSION"),
        target_storage: given(&TARGET_STORAGE, "TARGET_STORAGE"),
        migration: MigrateV2 {
            data_dir: PathBuf::from(data_dir),
            wal_dir: path(call, &WAL_DIR),
            leases: true,
            as_of: as_of(call)?,
            timeout: lock_timeout(call),
            ..MigrateV2::default()
        },
    };
    let outcome = interruptible(|interrupt| work.run(interrupt))?;
    let before = outcome.before.as_deref().unwrap_or("missing");
    writeln!(
        call.out,
        "{:<12}was {before}, is {}",
        "version.txt", outcome.now
    )?;
    match &outcome.migrated {
        Some(migrated) => migrate_v2::print(migrated, &mut call.out)?,
        None => writeln!(
            call.out,
            "{:<12}no keys of the v2 API; a start does the rest",
            "Data"
        )?,
    }
    Ok(())
}
