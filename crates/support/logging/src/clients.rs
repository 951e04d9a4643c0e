//! The log level of etcd clients, set by `ETCD_CLIENT_DEBUG`.

use std::io::Write as _;
use std::time::SystemTime;

use crate::{Level, timestamp};

/// Returns the client log level: `info` unless the environment sets another.
pub fn client_level() -> Level {
    level_from_env().unwrap_or(Level::Info)
}

/// Prints a warning to standard error if `ETCD_CLIENT_DEBUG` is invalid. As in etcd, the binaries
/// call this at startup and again when they create a client.
pub fn check_client_level() {
    if level_from_env().is_none() {
        let mut now = timestamp(SystemTime::now())
            .replace('-', "/")
            .replace('T', " ");
        now.truncate("2026/11/20 14:03:05".len());
        let line = format!(
            "{now} Invalid value for environment variable 'ETCD_CLIENT_DEBUG'. Using default level: 'info'\n"
        );
        // A failure to write to standard error cannot be reported.
        let _ = std::io::stderr().write_all(line.as_bytes());
    }
}

/// Returns the level set in the environment, or `None` if it is invalid.
fn level_from_env() -> Option<Level> {
    let text = std::env::var_os("ETCD_CLIENT_DEBUG").unwrap_or_default();
    match text.to_str()? {
        "true" => Some(Level::Info),
        level => level.parse().ok(),
    }
}
