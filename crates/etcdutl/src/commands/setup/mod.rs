//! `etcdutl init` and `etcdutl cert`, which work on a [cluster folder](crate::setup).

pub(super) mod cert;
pub(super) mod init;
mod steps;

use std::time::Duration;

use cli::{Failure, Flag, Invocation};

use crate::setup::Expiry;

const DEFAULT_DIR: &str = "etcd-cluster";
/// The longest validity of a certificate.
const MAX_VALIDITY: Duration = Duration::from_hours(36_500 * 24);

const DIR: Flag<String> = Flag::text(
    "dir",
    DEFAULT_DIR,
    "The cluster's `folder` on this machine, with its certificates and settings",
)
.directory();
const VALID_FOR: Flag<Duration> = Flag::long_duration(
    "valid-for",
    Duration::from_hours(365 * 24),
    "How long the new certificates are valid, such as 90d",
);

fn validity(call: &Invocation) -> Result<Duration, Failure> {
    let validity = call.flags.get(&VALID_FOR);
    if !(Duration::from_secs(1)..=MAX_VALIDITY).contains(&validity) {
        return Err(Failure::arguments("--valid-for must be from 1s to 36500d"));
    }
    Ok(validity)
}

/// Returns "valid until", and the day.
fn valid_until(expiry: Expiry) -> String {
    let time = go_compat::format_rfc3339(go_compat::unix_nanos(expiry.time));
    let day = time.split('T').next().unwrap_or_default();
    if expiry.is_early {
        return format!("valid only until {day}, when the CA expires");
    }
    format!("valid until {day}")
}
