//! `--initial-auth-file` at a start.
//!
//! Only a member that forms a new cluster must have a valid file. One that restarts or joins rarely
//! needs it, so a password file that has gone since the first start must not keep that member down.

use std::time::Duration;

use bootstrap::StartError;
use config::Config;
use initial_auth::Reading;
use tokio_util::sync::CancellationToken;

use super::prepare::failed;

const INVALID: &str = "invalid --initial-auth-file";
/// How long a start waits for the file before it continues, or checks whether it was aborted.
const WAIT: Duration = Duration::from_millis(500);
/// Number of waits between two warnings.
const WAITS_PER_WARNING: u32 = 20;

/// Starts to read the file, if there is one.
pub(super) fn read(config: &Config) -> Result<Option<Reading>, StartError> {
    let path = &config.initial_auth_file;
    let reading = (!path.is_empty()).then(|| Reading::start(path.into()));
    reading.transpose().map_err(failed)
}

/// Warns about a file that this member could not seed a cluster with.
pub(super) fn check(reading: &Reading) {
    match reading.wait(WAIT) {
        Some(Ok(())) => {}
        Some(Err(error)) => tracing::warn!(%error, "{INVALID}"),
        None => initial_auth::log_unread(),
    }
}

/// Waits for the file, and fails unless it is valid.
pub(super) fn require(reading: &Reading, abort: &CancellationToken) -> Result<(), StartError> {
    let mut waits = 0;
    while !abort.is_cancelled() {
        if let Some(validity) = reading.wait(WAIT) {
            return validity.map_err(|error| StartError::Fatal {
                message: INVALID,
                error: error.to_string(),
            });
        }
        if waits == 0 {
            initial_auth::log_unread();
        }
        waits = (waits + 1) % WAITS_PER_WARNING;
    }
    Err(failed("the start was aborted"))
}
