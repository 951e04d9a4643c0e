//! Tests of the writer and the readers on a real store of keys, without a server.

// The tests use real files.
#![allow(clippy::disallowed_methods)]

mod clocks;
mod differences;
mod histories;
mod long_histories;
mod restores;
mod retention;
mod rig;
mod stores;
mod troubles;
