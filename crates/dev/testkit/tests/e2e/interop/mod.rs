//! Tests that pass data directories and snapshots between Stele and etcd, or mix both in a cluster.

mod cluster;
mod divergence;
mod downgrade;
mod leaf_fill;
mod long_log;
mod lost_quorum;
mod migration;
mod migration_check;
mod odd_encodings;
mod old_clusters;
mod old_directories;
mod old_flags;
mod old_log;
mod renewals;
mod snapshot_exchange;
mod swap;
mod tree_shapes;
