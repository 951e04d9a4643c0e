//! `etcdutl migrate-kubernetes`.

use std::io::Write as _;
use std::path::PathBuf;

use cli::{Command, Failure, Flag, Invocation};

use super::migrate_v2::{self, AS_OF, WAL_DIR, as_of, path};
use super::{interruptible, lock_timeout};
use crate::legacy::{Kubernetes, MigrateV2};

const TARGET_VERSION: Flag<String> = Flag::text(
    "target-version",
    "",
    "Minimum release to migrate to; also read from TARGET_VERSION (default: this release)",
);
const TARGET_STORAGE: Flag<String> = Flag::text(
    "target-storage",
    "",
    "Storage backend, which must be etcd3; also read from TARGET_STORAGE",
);

pub(super) fn command() -> Command {
    Command::new(
        "migrate-kubernetes [data-dir] [options]",
        "Replaces the migration script of the Kubernetes etcd images",
    )
    .long(
        "Replaces the migration script of the Kubernetes etcd images, for a single-member cluster. Migrates the data \
         from any earlier release in one step, converts v2 keys to v3 with their TTLs, and \
         updates version.txt. The data directory can also be set with the DATA_DIRECTORY environment variable.\n\n\
         Rolling back to etcd 2 (TARGET_STORAGE=etcd2) is not supported.",
    )
    .flag(&TARGET_VERSION)
    .flag(&TARGET_STORAGE)
    .flag(&WAL_DIR)
    .flag(&AS_OF)
    .run(run)
}

fn run(call: &mut Invocation) -> Result<(), Failure> {
    let variable = |name| std::env::var(name).unwrap_or_default();
    let data_dir = match &call.string_args()[..] {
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
    let migration = Kubernetes {
        target_version: given(&TARGET_VERSION, "TARGET_VERSION"),
        target_storage: given(&TARGET_STORAGE, "TARGET_STORAGE"),
        migration: MigrateV2 {
            data_dir: PathBuf::from(data_dir),
            wal_dir: path(call, &WAL_DIR),
            leases: true,
            hidden: true,
            as_of: as_of(call)?,
            timeout: lock_timeout(call),
            ..MigrateV2::default()
        },
    };
    let outcome = interruptible(|interrupt| migration.run(interrupt))?;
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
            "{:<12}no keys of the v2 API; the server upgrades the rest at startup",
            "Data"
        )?,
    }
    Ok(())
}
