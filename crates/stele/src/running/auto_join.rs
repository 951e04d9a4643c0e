//! `--auto-join` in a process: the wait for a place in a cluster, and the idling after a removal.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use auto_join::{Announcement, Arrival, Environment, PeerQueries};
use bootstrap::{DataDir, StartError};
use config::Config;
use disk::Fs;
use member::PeerFuture;
use member::os::OsRuntime;
use membership::Version;
use metrics::TlsMetrics;
use peer_transport::routes::{RouteRequest, RouteResponse};
use peer_transport::{PeerClient, RemoteCluster};
use tokio_util::sync::CancellationToken;

use super::ports::{self, Ports};
use super::prepare::failed;
use super::stand_in::StandIn;

struct Queries(PeerClient);

impl PeerQueries for Queries {
    fn request<'a>(
        &'a self,
        url: &'a str,
        request: RouteRequest,
        timeout: Duration,
    ) -> PeerFuture<'a, RouteResponse> {
        Box::pin(self.0.request(url, 0, request, timeout))
    }

    fn cluster<'a>(
        &'a self,
        urls: &'a [String],
        timeout: Duration,
    ) -> PeerFuture<'a, RemoteCluster> {
        Box::pin(self.0.get_members(urls, timeout, false))
    }
}

/// Waits until the member has data or a place in a cluster. The stand-in must be dropped before the
/// member serves the ports.
pub(super) fn arrive(
    config: &Config,
    fs: &Arc<dyn Fs>,
    ports: &Ports,
    abort: &CancellationToken,
) -> Result<(Arrival, StandIn), StartError> {
    warn_if_open(config, ports);
    warn_if_without_learners(config);
    let announcement = Announcement::starting();
    let stand_in = StandIn::start(ports, &announcement).map_err(failed)?;
    let runtime = &stand_in.runtime;
    let backup = standard_extensions::Settings::from_config(config)?.backup;
    let env = Environment {
        backup_store: backup.as_ref().map(|backup| Arc::clone(&backup.store)),
        ..environment(config, fs, ports, &stand_in, announcement)?
    };
    let serve_health = || stand_in.serve_health(ports).map_err(failed);
    let arrival = auto_join::arrive(config.clone(), env, serve_health);
    let arrival = runtime.block_on(abort.run_until_cancelled(arrival));
    if let Some(backup) = backup {
        backup.cancelled.store(true, Ordering::Release);
    }
    let arrival = arrival.ok_or_else(|| failed("the start was aborted"))??;
    Ok((arrival, stand_in))
}

fn environment(
    config: &Config,
    fs: &Arc<dyn Fs>,
    ports: &Ports,
    stand_in: &StandIn,
    announcement: Announcement,
) -> Result<Environment, StartError> {
    let runtime = &stand_in.runtime;
    let client = PeerClient::new(runtime, Arc::clone(&ports.dialer), config.dial_timeout());
    Ok(Environment {
        fs: Arc::clone(fs),
        runtime: Arc::new(OsRuntime(runtime.handle().clone())),
        peers: Arc::new(Queries(client)),
        announcement,
        backup_store: None,
        seed: member::os::random_number()?,
        status_timeout: config.dial_timeout(),
        request_timeout: config.request_timeout(),
    })
}

/// Warns unless every peer port requires a certificate.
fn warn_if_open(config: &Config, ports: &Ports) {
    let files = &ports.peer_files;
    let verifies = files.client_cert_auth || !files.trusted_ca.is_empty();
    if !verifies || config.listen_peer_urls.iter().any(|url| !url.is_tls()) {
        tracing::warn!(
            hint = "use https peer URLs with --peer-client-cert-auth and --peer-trusted-ca-file",
            "--auto-join is set without peer certificates; anyone who reaches the peer port can join an open \
             cluster, and no member can join one that demands a login or a client certificate"
        );
    }
}

/// Warns if the member acts as a release without learners, so that the operator knows before a volume is lost.
pub(super) fn warn_if_without_learners(config: &Config) {
    let release = membership::select_release(&config.act_as_release);
    if config.auto_join && release.is_ok_and(|release| release < Version::V3_4) {
        tracing::warn!(
            "act-as-release" = config.act_as_release,
            hint = "until all members act as 3.4 or later, use 'etcdctl member remove' and 'etcdctl member add'",
            "--auto-join cannot add or replace members, because this release has no learners"
        );
    }
}

/// A member with `--auto-join` that was removed while it ran. Its process must not exit, because
/// its supervisor would restart it, and it would join again.
pub struct Removal {
    config: Config,
    fs: Arc<dyn Fs>,
    dirs: DataDir,
}

impl Removal {
    /// Records the removal of member `id` for the next start.
    pub fn record(config: &Config, id: u64) -> Self {
        let dirs = DataDir::new(&config.data_dir, config.wal_dir.as_deref());
        let fs = dirs.file_system();
        if let Err(error) = dirs.mark_removed(fs.as_ref(), &config.name, id) {
            // The next start also asks its peers.
            tracing::error!(%error, "failed to record the removal of this member");
        }
        Self {
            config: config.clone(),
            fs,
            dirs,
        }
    }

    /// Responds to health checks until `wait` returns. The server must have stopped.
    pub fn idle(self, wait: impl FnOnce()) {
        let fs = self.fs.as_ref();
        let metrics = TlsMetrics::default();
        let serving = ports::open(fs, &self.config, None, &self.dirs, &metrics).and_then(|ports| {
            let stand_in = StandIn::start(&ports, &Announcement::removed()).map_err(failed)?;
            stand_in.serve_health(&ports).map_err(failed)?;
            let config = &self.config;
            let status = Announcement::removed();
            let env = environment(config, &self.fs, &ports, &stand_in, status)?;
            let explanation = auto_join::explain_removal(config.clone(), env);
            stand_in.runtime.handle().spawn(explanation);
            Ok((stand_in, ports))
        });
        if let Err(error) = &serving {
            tracing::error!(%error, "failed to serve health checks");
        }
        auto_join::log_idle();
        wait();
    }
}
