//! The running server: a member and its frontends.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::Sender;

use audit::AuditLog;
use auto_join::AutoJoin;
use bootstrap::{Boot, StartError};
use config::{AuditConfig, Config};
use frontend::MetricsHandler;
use frontend::http::Endpoints;
use member::os::{Inputs, ThreadedMember};
use member::{Event, Member};
use metrics::Metrics;
use net::{SocketFile, Threads};
use process::MemoryBudget;
use tokio_util::sync::CancellationToken;

use super::clients::{Clients, Shared, connection_options};
use super::log::{log_addresses, log_bound, log_open_overview, log_shutdown, log_tls};
use super::ports::{MetricsPort, PeerPort};
use super::prepare::{Prepared, failed, require_volumes};
use super::ready_file::ReadyFile;
use super::reload::Reloader;
use super::telemetry::{self, Tracing};
use super::{Addresses, Options, peer_tls};

/// The member, its frontend threads, and the resources to release at shutdown.
pub struct RunningServer {
    config: Config,
    threaded: ThreadedMember,
    threads: Threads,
    /// Cancelled when the server stops.
    serving: CancellationToken,
    /// Cancelled when the server must not wait for clients or peers any more.
    abort: CancellationToken,
    metrics: Arc<Metrics>,
    endpoints: Arc<Endpoints<Member>>,
    clients: Clients,
    /// Unix socket files of peer ports, which are removed on drop.
    files: Vec<SocketFile>,
    reloader: Reloader,
    tracing: Option<Tracing>,
    audit_writer: Option<audit::Writer>,
    ready_file: Option<ReadyFile>,
    auto_join: Option<Arc<AutoJoin>>,
    /// Whether the kernel chose any of the ports.
    has_chosen_ports: bool,
}

impl RunningServer {
    /// Opens the ports and the data directory, starts the member and serves its peers. The caller
    /// handles the `events`. Canceling `abort` ends a wait for discovery, closes the client
    /// connections, and makes [`RunningServer::stop`] skip the leadership transfer. The caller must cancel
    /// it if this fails.
    pub fn start(
        configured: Config,
        options: &Options,
        events: &Sender<Event>,
        abort: &CancellationToken,
    ) -> Result<Self, StartError> {
        require_volumes(&configured)?;
        // Early, so that a wrong path fails before a new member is bootstrapped.
        let audit_output = open_audit_log(&configured)?;
        let Prepared {
            config,
            ports,
            boot,
            metrics,
            ready_file,
            auto_join,
            seed,
        } = Prepared::open(configured, options, events, abort)?;
        let (record, stand_in) = auto_join.unzip();
        let tracing = telemetry::start_tracing(&config, &metrics);
        let inputs = Inputs {
            config: &config,
            dialer: &ports.dialer,
            metrics: &metrics,
            events,
        };
        let (threaded, extensions) = start_member(&inputs, boot, record, seed)?;
        let audit_writer = extensions
            .audit
            .zip(audit_output)
            .map(|(log, output)| audit::Writer::start(&log, output))
            .transpose()
            .map_err(failed)?;
        drop(stand_in);
        let own = threaded.member.membership().local().cloned();
        peer_tls::warn_if_rejected(&ports.peer_files, &config, own);

        let serving = CancellationToken::new();
        let cores = process::cores(config.max_cores);
        let frontends = options.client_threads.map_or(cores, usize::from);
        let threads =
            Threads::start_abortable(frontends, serving.clone(), abort).map_err(failed)?;
        metrics.watch_runtimes(threads.runtimes());
        let endpoints = Endpoints::with_debug(
            Arc::clone(&threaded.member),
            Arc::clone(&metrics),
            config.request_timeout(),
            telemetry::debug_options(&config),
        );
        endpoints.set_starting(true);
        // A promotion can take long, and a refused connection makes clients and proxies move on.
        let auto_join = extensions.auto_join;
        if !auto_join.as_deref().is_some_and(AutoJoin::awaits_promotion) {
            ports.listen_for_clients()?;
        }
        log_tls(&config, &ports);
        let auth = Arc::clone(threaded.member.auth_view());
        let mut server = Self {
            config,
            threaded,
            threads,
            serving,
            abort: abort.clone(),
            metrics,
            endpoints,
            clients: Clients::new(ports.clients, extensions.sources),
            files: Vec::new(),
            reloader: Reloader::start(ports.watched, auth).map_err(failed)?,
            tracing,
            audit_writer,
            ready_file,
            auto_join,
            has_chosen_ports: !ports.chosen.is_empty(),
        };
        server
            .serve_peers_and_metrics(ports.peers, ports.metrics)
            .map_err(failed)?;
        if options.campaign {
            server.member().campaign_until_elected();
        }
        Ok(server)
    }

    /// Returns the member.
    pub fn member(&self) -> &Arc<Member> {
        &self.threaded.member
    }

    /// Returns the configuration, with the bound ports in place of port 0.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Returns the URLs that the server listens on and advertises.
    pub fn addresses(&self) -> Addresses {
        Addresses::of(&self.config)
    }

    /// Starts serving the peer and metrics ports, which do not wait for readiness.
    fn serve_peers_and_metrics(
        &mut self,
        peers: Vec<PeerPort>,
        scrapers: Vec<MetricsPort>,
    ) -> io::Result<()> {
        for port in peers {
            tracing::info!(address = port.name, "serving peer traffic");
            tracing::info!(address = port.name, "cmux::serve");
            self.threaded.serve_peers(port.listener, port.acceptor)?;
            self.files.extend(port.file);
        }
        for MetricsPort { url, port } in scrapers {
            tracing::info!(address = url, "serving metrics");
            let handler = MetricsHandler::new(Arc::clone(&self.endpoints));
            let options = connection_options(&self.config);
            self.threads.serve(port, handler, options)?;
        }
        Ok(())
    }

    /// Starts serving clients, once the member has published itself.
    pub fn serve_clients(&mut self) -> io::Result<()> {
        self.endpoints.set_starting(false);
        self.clients.serve(&Shared {
            config: &self.config,
            member: &self.threaded.member,
            threads: &self.threads,
            endpoints: &self.endpoints,
            metrics: &self.metrics,
            tracer: self.tracing.as_ref().map(|(tracer, _)| tracer),
            serving: &self.serving,
        })
    }

    /// Logs that the member is ready and writes the ready file. Scripts wait for either.
    pub fn announce(&mut self) -> Result<(), StartError> {
        self.clients.announce();
        let addresses = self.addresses();
        if self.has_chosen_ports || self.ready_file.is_some() {
            log_bound(&addresses);
        }
        match &mut self.ready_file {
            Some(file) => file.write(&self.config.name, &self.threaded.member, &addresses),
            None => Ok(()),
        }
    }

    /// See [`AutoJoin::rejoins_after_removal`].
    pub fn rejoins_after_removal(&self) -> bool {
        self.auto_join
            .as_deref()
            .is_some_and(AutoJoin::rejoins_after_removal)
    }

    /// Logs that this member was removed from the cluster.
    pub fn log_removed(&self) {
        tracing::warn!(
            error = "the member has been permanently removed from the cluster",
            "server error"
        );
        tracing::warn!(
            "data-dir" = %self.config.data_dir.display(),
            "data-dir used by this member must be removed"
        );
    }

    /// Finishes the requests in flight and closes everything, without losing acknowledged writes.
    pub fn stop(self) {
        self.close(ThreadedMember::stop);
    }

    /// Closes everything at once, after a fatal error or a panic.
    pub fn stop_after_failure(self) {
        self.abort.cancel();
        self.close(ThreadedMember::stop_after_failure);
    }

    fn close(self, stop_member: fn(ThreadedMember)) {
        let config = self.config;
        log_shutdown(&config, "closing etcd server");
        drop(self.ready_file);
        self.threads.stop(config.request_timeout());
        if let Some((_, running)) = self.tracing {
            running.stop();
        }
        self.reloader.stop();
        self.threaded.hand_over_leadership(self.abort.cancelled());
        for url in &config.listen_peer_urls {
            tracing::info!(address = url.host, "stopping serving peer traffic");
        }
        stop_member(self.threaded);
        drop(self.audit_writer);
        for url in &config.listen_peer_urls {
            tracing::info!(address = url.host, "stopped serving peer traffic");
        }
        drop(self.files);
        log_shutdown(&config, "closed etcd server");
    }
}

fn open_audit_log(config: &Config) -> Result<Option<audit::Output>, StartError> {
    let Some(log) = &config.audit else {
        return Ok(None);
    };
    let fs = disk::for_member(&config.data_dir, config.wal_dir.as_deref());
    let mut data_dirs = vec![config.data_dir.clone()];
    data_dirs.extend(config.wal_dir.clone());
    let output = audit::Output::prepare(log, fs, data_dirs);
    output.map(Some).map_err(|error| audit_failed(log, &error))
}

pub(super) fn audit_failed(log: &AuditConfig, error: &io::Error) -> StartError {
    let path = &log.output;
    let cause = go_compat::os_error(error);
    failed(format!("cannot open --audit-log {path}: {cause}"))
}

/// What the extensions offer to clients and to the server.
struct Extensions {
    sources: console::Sources,
    auto_join: Option<Arc<AutoJoin>>,
    audit: Option<Arc<AuditLog>>,
}

/// Starts the member with its extensions.
fn start_member(
    inputs: &Inputs<'_>,
    boot: Boot,
    auto_join: Option<auto_join::Started>,
    seed: Option<initial_auth::Seed>,
) -> Result<(ThreadedMember, Extensions), StartError> {
    let config = inputs.config;
    in_flight::set_budget(MemoryBudget::new(config.memory_budget_bytes).bytes());
    let settings = standard_extensions::Settings {
        auto_join,
        seed,
        ..standard_extensions::Settings::from_config(config)?
    };
    let (threaded, extensions) = ThreadedMember::start(inputs, boot, |host| {
        let standard = standard_extensions::assemble(host, settings);
        let audit = config
            .audit
            .clone()
            .map(|audit| host.add(AuditLog::new(audit, host.view(), host.inspector())));
        Extensions {
            auto_join: standard.auto_join.clone(),
            sources: super::clients::sources(host, standard, audit.clone(), config),
            audit,
        }
    })?;
    log_addresses(&threaded.member, config);
    log_open_overview(&threaded.member, config);
    Ok((threaded, extensions))
}
