//! `etcdutl`: inspects and modifies snapshots and the data directories of stopped members, and
//! writes the certificates and settings of a new cluster.
//!
//! The operations ([`status()`], [`Restore`], [`hash_kv`], [`defragment`], [`migrate()`]) are
//! independent of the command line; `commands` adds flag parsing and output formats. An operation
//! that modifies files stages the new ones next to the old ones and swaps them in at the end, so a
//! crash leaves either the old or the new state.

pub mod backups;
pub mod bolt;
mod bump;
pub mod check;
mod clock;
mod commands;
mod defrag;
pub mod dump;
mod error;
pub mod files;
mod hashkv;
mod interrupt;
pub mod legacy;
pub mod lineage;
mod live_keys;
mod migrate;
pub mod pages;
mod prune;
pub mod recover;
mod restore;
pub mod restrictions;
mod setup;
mod snapshot_file;
mod status;

pub use bump::Bump;
pub use commands::program;
pub use defrag::defragment;
pub use error::Error;
pub use hashkv::hash_kv;
pub use interrupt::{Interrupt, Progress};
pub use migrate::{migrate, parse_target};
pub use restore::Restore;
pub use status::{Status, status};

/// Runs `etcdutl` with the arguments of this process and returns the exit code.
pub fn main() -> u8 {
    logging::check_client_level();
    logging::init_for_tool();
    let code = program().main();
    logging::flush();
    code
}
