//! `--initial-auth-file` at a start.
//!
//! Only a member that forms a new cluster must have a valid file. One that restarts or joins rarely
//! needs it, so a password file that has gone since the first start must not keep that member down.
//! Neither must an initial member that starts after the others have set the cluster up.

use std::sync::Arc;
use std::time::Duration;

use bootstrap::StartError;
use config::Config;
use initial_auth::Reading;
use peer_transport::{Dialer, PeerClient, PeerRuntime};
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

/// Like [`require`], but asks no peer, and waits only until a start would repeat its warning.
pub(super) fn require_now(reading: &Reading) -> Result<(), StartError> {
    match reading.wait(WAIT * WAITS_PER_WARNING) {
        Some(validity) => validity.map_err(invalid),
        None => Err(invalid("it or a password file could not be read in time")),
    }
}

fn invalid(error: impl std::fmt::Display) -> StartError {
    StartError::Fatal {
        message: INVALID,
        error: error.to_string(),
    }
}

/// Returns whether another initial member reports a member that has served clients.
fn is_cluster_running(config: &Config, dialer: &Arc<dyn Dialer>) -> Result<bool, StartError> {
    // With discovery, the members are not known yet.
    let listed = bootstrap::configured_initial_members(config).unwrap_or_default();
    let others = listed.into_iter().filter(|it| it.name != config.name);
    let urls: Vec<String> = others.flat_map(|it| it.peer_urls).collect();
    let runtime = PeerRuntime::start(1).map_err(failed)?;
    let client = PeerClient::new(&runtime, Arc::clone(dialer), config.dial_timeout());
    let cluster = runtime.block_on(client.get_members(&urls, config.request_timeout(), false));
    runtime.stop(WAIT);
    let members = cluster.map_or_default(|it| it.members);
    Ok(members.iter().any(|it| !it.client_urls.is_empty()))
}

/// Waits for the file of an initial member, and fails unless it is valid or the cluster already runs.
pub(super) fn require(
    reading: &Reading,
    config: &Config,
    dialer: &Arc<dyn Dialer>,
    abort: &CancellationToken,
) -> Result<(), StartError> {
    if !matches!(reading.wait(WAIT), Some(Ok(()))) && is_cluster_running(config, dialer)? {
        check(reading);
        return Ok(());
    }
    let mut waits = 0;
    while !abort.is_cancelled() {
        if let Some(validity) = reading.wait(WAIT) {
            return validity.map_err(invalid);
        }
        if waits == 0 {
            initial_auth::log_unread();
        }
        waits = (waits + 1) % WAITS_PER_WARNING;
    }
    Err(failed("the start was aborted"))
}
