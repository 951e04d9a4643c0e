//! The integration tests, in one binary to save build time.

mod common;

mod any_input;
mod every_flag;
mod file_keys;
mod real_etcd;
mod removed_options;
mod seeds;
mod units;
