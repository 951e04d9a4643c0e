//! The integration tests, in one binary to save build time.

mod support;

mod go_sort;
mod operations;
mod permissions;
mod pool;
mod real_etcd;
mod seeds;
mod tokens;
