//! The version of Stele, and the commit that it was built from.
//!
//! This crate changes with every commit, so only the binaries and `stele` depend on it.

/// Stele's own version. The etcd release that it implements is `api::RELEASE`.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The commit, or `unknown` if the source has no record of one.
pub const COMMIT: &str = env!("BUILD_INFO_COMMIT");

/// The last lines of a tool's `version` command.
pub const LINES: &str = concat!(
    "Stele version: ",
    env!("CARGO_PKG_VERSION"),
    "\nStele commit: ",
    env!("BUILD_INFO_COMMIT"),
);
