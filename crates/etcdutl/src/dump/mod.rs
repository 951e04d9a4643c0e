//! `etcdutl dump`: prints databases, WALs, snapshot files and metrics.

pub mod db;
pub mod decoder;
pub mod metrics;
pub mod snap;
pub mod wal;
