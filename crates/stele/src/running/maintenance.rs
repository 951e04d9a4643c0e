//! `--maintenance-mode`: a process that keeps its container alive while tools work on its data.

use std::convert::Infallible;

use auto_join::Announcement;
use bootstrap::{DataDir, StartError};
use config::Config;
use disk::Fs;
use metrics::TlsMetrics;
use tokio_util::sync::CancellationToken;

use super::ports;
use super::prepare::failed;
use super::stand_in::StandIn;

/// Responds to health checks until the start is aborted.
pub(super) fn idle(
    config: &Config,
    fs: &dyn Fs,
    dirs: &DataDir,
    abort: &CancellationToken,
) -> Result<Infallible, StartError> {
    let mut ports = ports::open(fs, config, None, dirs, &TlsMetrics::default())?;
    // To its peers, this member is down: it cannot tell them whether it has data.
    ports.peers.clear();
    let stand_in = StandIn::start(&ports, &Announcement::starting()).map_err(failed)?;
    stand_in.serve_health(&ports).map_err(failed)?;
    tracing::warn!(
        "data-dir" = %dirs.root.display(),
        hint = "restart without --maintenance-mode to run the member",
        "in maintenance mode; not opening the data directory"
    );
    stand_in.runtime.block_on(abort.cancelled());
    Err(failed("the start was aborted"))
}
