//! Directories of etcd 2.3 to 3.5, which kept the v2 store beside the database: `migrate-v2`, `backup`,
//! `migrate-kubernetes`.

mod backup;
mod catch_up;
mod hash;
mod history;
mod kubernetes;
mod log;
mod migrate;
mod place;
mod records;

pub use backup::Backup;
pub(crate) use history::History;
pub use kubernetes::{Kubernetes, KubernetesOutcome};
pub(crate) use log::begin_log;
pub(crate) use migrate::save_snapshot;
pub use migrate::{MigrateV2, Migrated};
