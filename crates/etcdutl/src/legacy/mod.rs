//! Tools for data directories of etcd 2.3 to 3.5, which have a v2 store in addition to the
//! database: `migrate-v2`, `backup` and `migrate-kubernetes`.

mod backup;
mod catch_up;
mod hash;
mod history;
mod kubernetes;
mod log;
mod migrate;
mod records;

pub use backup::Backup;
pub(crate) use catch_up::replay;
pub(crate) use history::History;
pub use kubernetes::{Kubernetes, KubernetesOutcome};
pub(crate) use log::create_empty_wal;
pub(crate) use migrate::save_snapshot;
pub use migrate::{MigrateV2, Migrated, UnixNanos};
