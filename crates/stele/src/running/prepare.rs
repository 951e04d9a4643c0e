//! The first half of a start: everything before the member's threads run.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::mpsc::Sender;

use auto_join::{Arrival, Started};
use bootstrap::{Boot, Bootstrap, DataDir, DatabaseLock, Observers, StartError};
use config::{ClusterState, Config};
use disk::Fs;
use initial_auth::Seed;
use member::{DiskObserver, Event};
use metrics::{Metrics, TlsMetrics};
use peer_transport::Dialer;
use tokio_util::sync::CancellationToken;

use super::local_address::local_address;
use super::log::{log_configuration, log_configured_release, log_kind};
use super::ports::{self, Ports};
use super::ready_file::ReadyFile;
use super::stand_in::StandIn;
use super::{Options, initial_members, port_zero, seed, telemetry};

/// A server whose ports and data directory are open.
pub(super) struct Prepared {
    /// The configuration, with the bound ports in place of port 0, and the release in place of `auto`.
    pub config: Config,
    pub ports: Ports,
    pub boot: Boot,
    pub metrics: Arc<Metrics>,
    pub ready_file: Option<ReadyFile>,
    /// With `--auto-join`: the member's record, and the server of its ports until it runs.
    pub auto_join: Option<(Started, StandIn)>,
    pub seed: Option<Seed>,
}

impl Prepared {
    /// Checks the configuration, opens the ports, and restarts, bootstraps or joins.
    pub fn open(
        mut configured: Config,
        options: &Options,
        events: &Sender<Event>,
        abort: &CancellationToken,
    ) -> Result<Self, StartError> {
        let local_address = check(&configured)?;
        let dirs = DataDir::new(&configured.data_dir, configured.wal_dir.as_deref());
        let fs = dirs.file_system();
        if configured.maintenance_mode {
            match super::maintenance::idle(&configured, fs.as_ref(), &dirs, abort)? {}
        }
        log_kind(&dirs, dirs.kind(fs.as_ref())?);
        // Reject malformed flags of extensions before a new member is bootstrapped.
        let extensions = standard_extensions::Settings::from_config(&configured)?;
        let tls_metrics = TlsMetrics::default();
        let ports = ports::open(fs.as_ref(), &configured, local_address, &dirs, &tls_metrics)?;
        let reading = seed::read(&configured)?;
        let is_founder = forms_cluster(&configured) && !wal::exists(fs.as_ref(), &dirs.wal);
        match &reading {
            Some(reading) if is_founder => {
                seed::require(reading, &configured, &ports.dialer, abort)?;
            }
            Some(reading) => seed::check(reading),
            None => {}
        }
        if is_founder {
            extensions.check_new_cluster()?;
        }
        // With `--auto-join`, it is not known yet whether this process is a member.
        if !configured.auto_join {
            ports.listen_for_clients()?;
        }
        process::connection_limit()?;
        telemetry::log(&configured);
        // Auto-join reads the directory, and may move it, before the bootstrap takes the lock.
        let timeout = configured.backend.lock_timeout;
        drop(DatabaseLock::acquire(fs.as_ref(), &dirs, timeout)?);
        if !wal::exists(fs.as_ref(), &dirs.wal) {
            port_zero::check_new_member(&configured)?;
            initial_members::prepare(&mut configured, abort)?;
        }
        let arrive = || super::auto_join::arrive(&configured, &fs, &ports, abort);
        let (arrival, stand_in) = configured.auto_join.then(arrive).transpose()?.unzip();
        if let Some(reading) = &reading
            && arrival.as_ref().is_some_and(Arrival::forms_cluster)
        {
            seed::require(reading, &configured, &ports.dialer, abort)?;
        }
        if arrival.as_ref().is_some_and(Arrival::forms_cluster) {
            extensions.check_new_cluster()?;
        }
        let initialized = wal::exists(fs.as_ref(), &dirs.wal);
        let mut config = port_zero::resolve(&configured, &ports.chosen);
        log_configuration(&config, options, initialized, local_address);
        log_configured_release(&config);

        // The IDs derive from the URLs as configured, with port 0, so that a restart can complete
        // an interrupted bootstrap. The member writes the bound ports to its record later.
        let observer = DiskObserver::new(events.clone());
        let bootstrap = MemberBootstrap {
            config: &configured,
            options,
            initialized,
            arrival: arrival.as_ref(),
            abort,
        };
        let boot = bootstrap.run(&fs, &ports.dialer, &observer)?;
        if config.chooses_release() {
            config.act_as_release = boot.release().short();
            super::auto_join::warn_if_without_learners(&config);
        }
        let record = arrival.map(|arrival| arrival.confirm(&boot)).transpose()?;
        port_zero::keep_shared_peer_urls(&mut config, &configured, &boot);
        // Only now is it certain that the file is not that of a running member.
        let ready_file = ReadyFile::prepare(&configured.ready_file)?;
        let metrics = telemetry::metrics(&config, &boot);
        observer.set(&metrics);
        metrics.register_tls(&tls_metrics);
        Ok(Self {
            config,
            ports,
            boot,
            metrics,
            ready_file,
            auto_join: record.zip(stand_in),
            seed: reading.map(|reading| reading.seed),
        })
    }
}

pub(super) fn failed(error: impl std::fmt::Display) -> StartError {
    StartError::Failed(error.to_string())
}

/// Runs the configuration checks that are not part of flag parsing. Returns the source address for
/// peer connections, if one is required.
pub(super) fn check(config: &Config) -> Result<Option<IpAddr>, StartError> {
    if !config.chooses_release() {
        membership::select_release(&config.act_as_release).map_err(|error| StartError::Fatal {
            message: "invalid --act-as-release",
            error,
        })?;
    }
    config.auto_compaction().map_err(failed)?;
    let address = local_address(config);
    if config.data_dir_is_default {
        tracing::warn!(
            "data-dir" = %config.data_dir.display(),
            "'data-dir' was empty; using default"
        );
    }
    Ok(address)
}

/// Fails if the member would start without its data, beneath a volume that is not mounted.
pub(super) fn require_volumes(config: &Config) -> Result<(), StartError> {
    let dirs = DataDir::new(&config.data_dir, config.wal_dir.as_deref());
    match dirs.unmounted_volume(&disk::RealFs) {
        Some(volume) => Err(StartError::Fatal {
            message: "the volume of the member's data is missing",
            error: volume.to_string(),
        }),
        None => Ok(()),
    }
}

/// Returns whether the flags alone make a member without data form a new cluster.
fn forms_cluster(config: &Config) -> bool {
    !config.auto_join && config.initial_cluster_state != ClusterState::Existing
}

/// The inputs that decide how a member bootstraps.
struct MemberBootstrap<'a> {
    config: &'a Config,
    options: &'a Options,
    /// Whether a WAL exists.
    initialized: bool,
    /// The outcome of `--auto-join`.
    arrival: Option<&'a Arrival>,
    abort: &'a CancellationToken,
}

impl MemberBootstrap<'_> {
    /// Builds the member's initial state: restarts, bootstraps or joins.
    fn run(
        &self,
        fs: &Arc<dyn Fs>,
        dialer: &Arc<dyn Dialer>,
        observer: &Arc<DiskObserver>,
    ) -> Result<Boot, StartError> {
        let find_members = || {
            if let Some(members) = self.arrival.and_then(Arrival::initial_members) {
                return Ok(members);
            }
            let mut config = self.config.clone();
            // An interrupted bootstrap has a WAL, so `open` did not resolve the initial cluster.
            if self.initialized {
                initial_members::prepare(&mut config, self.abort)?;
            }
            initial_members::members(&config, self.abort)
        };
        let mut log = wal::Options::default();
        log.segment_size = self.options.wal_segment_bytes.unwrap_or(log.segment_size);
        let start = Bootstrap {
            fs,
            config: self.config,
            log,
            dialer,
            observers: &Observers {
                backend: observer.clone(),
                wal: observer.clone(),
            },
            initial_members: &find_members,
        };
        match self.arrival {
            Some(arrival) => start.run_with(&arrival.grounds),
            None => start.run(),
        }
    }
}
