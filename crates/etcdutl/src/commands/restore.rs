//! `etcdutl snapshot restore`.

use std::path::PathBuf;

use cli::{Command, Failure, Flag, Invocation};

use super::interruptible;
use crate::Restore;

pub(super) const DATA_DIR: Flag<String> = Flag::text(
    "data-dir",
    "",
    "Data directory to create; NAME.etcd if empty",
)
.directory();
const WAL_DIR: Flag<String> = Flag::text(
    "wal-dir",
    "",
    "Separate directory for the WAL; inside --data-dir if empty",
)
.directory();
const CLUSTER: Flag<String> = Flag::text(
    "initial-cluster",
    "default=http://localhost:2380",
    "All members of the restored cluster, as name=url,name=url",
);
const TOKEN: Flag<String> = Flag::text(
    "initial-cluster-token",
    "etcd-cluster",
    "Token from which the new cluster and member IDs are derived",
);
const PEER_URLS: Flag<String> = Flag::text(
    "initial-advertise-peer-urls",
    "http://localhost:2380",
    "Comma-separated peer URLs of the restored member, as in --initial-cluster",
);
const NAME: Flag<String> = Flag::text(
    "name",
    "default",
    "Name of the restored member in --initial-cluster",
);
const SKIP_HASH_CHECK: Flag<bool> = Flag::switch(
    "skip-hash-check",
    "Do not verify the file's checksum; a db file from a data directory has none",
);
const MEMORY_MAP: Flag<u64> = Flag::uint(
    "initial-memory-map-size",
    10 << 30,
    "Accepted for compatibility; has no effect",
);
pub(super) const BUMP: Flag<u64> = Flag::uint(
    "bump-revision",
    0,
    "Advance the revision by this amount, so that clients never see it decrease",
);
pub(super) const MARK_COMPACTED: Flag<bool> = Flag::switch(
    "mark-compacted",
    "Compact at the new revision, so that watchers must list again; use it if and only if \
     --bump-revision is set",
);

/// The names of the flags that apply only to a data directory.
pub(super) const DATA_DIR_FLAGS: [&str; 7] = [
    WAL_DIR.spec().name,
    NAME.spec().name,
    CLUSTER.spec().name,
    TOKEN.spec().name,
    PEER_URLS.spec().name,
    BUMP.spec().name,
    MARK_COMPACTED.spec().name,
];

pub(super) fn command() -> Command {
    add_flags(Command::new(
        "restore <filename> --data-dir {output dir} [options]",
        "Creates the data directory of a new cluster's member from a snapshot file",
    ))
    .run(run)
}

/// Adds the flags that describe a restored data directory.
pub(super) fn add_flags(command: Command) -> Command {
    command
        .flag(&DATA_DIR)
        .flag(&WAL_DIR)
        .flag(&CLUSTER)
        .flag(&TOKEN)
        .flag(&PEER_URLS)
        .flag(&NAME)
        .flag(&SKIP_HASH_CHECK)
        .flag(&MEMORY_MAP)
        .flag(&BUMP)
        .flag(&MARK_COMPACTED)
}

fn run(call: &mut Invocation) -> Result<(), Failure> {
    let [file] = &call.string_args()[..] else {
        return Err(Failure::arguments(
            "snapshot restore requires exactly one argument",
        ));
    };
    if (call.flags.get(&BUMP) > 0) != call.flags.get(&MARK_COMPACTED) {
        return Err(Failure::arguments(
            "--mark-compacted required if --revision-bump > 0",
        ));
    }
    let restore = options(call, file);
    interruptible(|interrupt| restore.run(interrupt))
}

/// Returns the values of the flags, for restoring `file`.
pub(super) fn options(call: &Invocation, file: &str) -> Restore {
    let flags = &call.flags;
    let path = |flag: &Flag<String>| Some(flags.get(flag)).filter(|path| !path.is_empty());
    let name = flags.get(&NAME);
    let data_dir = path(&DATA_DIR).unwrap_or_else(|| format!("{name}.etcd"));
    Restore {
        snapshot: PathBuf::from(file),
        data_dir: data_dir.into(),
        wal_dir: path(&WAL_DIR).map(PathBuf::from),
        name,
        initial_cluster: flags.get(&CLUSTER),
        initial_cluster_token: flags.get(&TOKEN),
        initial_advertise_peer_urls: flags.get(&PEER_URLS),
        skip_hash_check: flags.get(&SKIP_HASH_CHECK),
        initial_memory_map_size: flags.get(&MEMORY_MAP),
        bump_revision: flags.get(&BUMP),
    }
}
