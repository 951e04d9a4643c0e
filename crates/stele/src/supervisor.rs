//! The `server` thread, which starts a server, handles its events and releases its resources.

use std::io;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use bootstrap::StartError;
use config::Config;
use member::Event;
use tempfile::TempDir;
use threads::{Group, Panic};
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::running::{Addresses, Options, Removal, RunningServer};
use crate::standalone::Hooks;
use crate::{LeadershipWatch, StopReason};

/// Stack size of the thread, which loads the data directory. It decodes nested transactions, and
/// the host's build may be unoptimized.
const STACK_BYTES: usize = 16 << 20;

/// The server to run.
pub(crate) struct Plan {
    pub config: Config,
    pub options: Options,
    pub owner: Owner,
}

/// The owner of the server.
pub(crate) enum Owner {
    /// The `etcd` binary.
    Process(Hooks),
    /// Another program. The directory is removed when the server has stopped.
    Host(Option<TempDir>),
}

/// The progress of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    Starting,
    Ready,
    /// Everything is released.
    Stopped(StopReason),
}

/// The facts about a started server. They hold none of its resources.
#[derive(Debug)]
pub(crate) struct Started {
    pub name: String,
    pub member_id: u64,
    pub cluster_id: u64,
    pub data_dir: PathBuf,
    pub addresses: Addresses,
    pub client_tls: config::TlsConfig,
    pub leadership: LeadershipWatch,
}

/// The means to stop a server.
#[derive(Clone, Debug)]
pub(crate) struct Control {
    events: Sender<Event>,
    abort: CancellationToken,
}

impl Control {
    /// Requests a graceful shutdown.
    pub fn shut_down(&self) {
        // The server may have stopped already.
        let _ = self.events.send(Event::Stop);
    }

    /// Requests a shutdown that waits for neither clients nor peers.
    pub fn abort(&self) {
        self.abort.cancel();
        self.shut_down();
    }
}

/// The owner's ends of the connection to the thread.
pub(crate) struct Spawned {
    pub thread: JoinHandle<()>,
    pub control: Control,
    pub status: watch::Receiver<Status>,
    /// Closed without a value if the start fails.
    pub started: oneshot::Receiver<Started>,
}

/// Starts the thread, in a new thread group.
pub(crate) fn spawn(plan: Plan) -> io::Result<Spawned> {
    let (sender, events) = channel();
    let control = Control {
        events: sender,
        abort: CancellationToken::new(),
    };
    let first_panic = Arc::<OnceLock<Panic>>::default();
    // The span must pass every level filter, and must not keep the caller's span open.
    let span = tracing::error_span!(parent: None, "stele", name = plan.config.name);
    let group = Group::new(span, on_panic(control.clone(), Arc::clone(&first_panic)));
    let (status_sender, status) = watch::channel(Status::Starting);
    let (started_sender, started) = oneshot::channel();
    let supervisor = Supervisor {
        control: control.clone(),
        events,
        status: status_sender,
        group,
        first_panic,
    };
    let thread = std::thread::Builder::new()
        .name("server".into())
        .stack_size(STACK_BYTES)
        .spawn(move || supervisor.run(plan, started_sender))?;
    Ok(Spawned {
        thread,
        control,
        status,
        started,
    })
}

/// Returns the reaction to a panic: clients are disconnected at once, because the state in memory
/// can no longer be trusted, and the server is stopped.
fn on_panic(control: Control, first: Arc<OnceLock<Panic>>) -> impl Fn(Panic) + Send + Sync {
    move |panic| {
        let error = StartError::Failed(panic.message.clone());
        // Later panics are consequences of the first.
        let _ = first.set(panic);
        // The server may have stopped already.
        let _ = control.events.send(Event::Fatal(error));
        control.abort.cancel();
    }
}

struct Supervisor {
    control: Control,
    events: Receiver<Event>,
    status: watch::Sender<Status>,
    group: Group,
    first_panic: Arc<OnceLock<Panic>>,
}

impl Supervisor {
    fn run(self, plan: Plan, started: oneshot::Sender<Started>) {
        let _entered = self.group.enter();
        let (hooks, temp_dir) = match plan.owner {
            Owner::Process(hooks) => (Some(hooks), None),
            Owner::Host(temp_dir) => (None, temp_dir),
        };
        let is_embedded = hooks.is_none();
        let auto_join = plan.config.auto_join;
        let reason = threads::catch(|| self.run_server(plan.config, &plan.options, hooks, started));
        self.control.abort.cancel();
        // The binary exits, unless it starts another server to join again.
        if is_embedded || auto_join && reason == Some(StopReason::Removed) {
            self.group.close();
        }
        drop(temp_dir);
        self.status
            .send_replace(Status::Stopped(self.final_reason(reason)));
    }

    /// Returns why the server has stopped, including failures during the shutdown.
    fn final_reason(&self, reason: Option<StopReason>) -> StopReason {
        if let Some(Panic { thread, message }) = self.first_panic.get().cloned() {
            return StopReason::Panic { thread, message };
        }
        let late_failure = || {
            self.events.try_iter().find_map(|event| match event {
                Event::Fatal(error) => Some(StopReason::of(&error)),
                _ => None,
            })
        };
        reason
            .filter(|reason| *reason != StopReason::Shutdown)
            .or_else(late_failure)
            .unwrap_or(StopReason::Shutdown)
    }

    fn run_server(
        &self,
        mut config: Config,
        options: &Options,
        hooks: Option<Hooks>,
        started: oneshot::Sender<Started>,
    ) -> StopReason {
        let (on_ready, on_fatal) = hooks.as_ref().map(|h| (h.ready, h.fatal)).unzip();
        let failed = |error: &StartError| {
            if let Some(exit) = on_fatal {
                exit(error);
            }
            tracing::error!(%error, "the server has failed");
            StopReason::of(error)
        };
        let mut listeners = config
            .listen_peer_urls
            .iter()
            .chain(&config.listen_client_urls);
        if hooks.is_some() || listeners.any(|url| url.hostname() == "0.0.0.0") {
            crate::running::advertise_default_host(&mut config);
        }
        let Control { events, abort } = &self.control;
        let mut server = match RunningServer::start(config, options, events, abort) {
            Ok(server) => server,
            Err(error) => return failed(&error),
        };
        if let Some(hooks) = hooks {
            (hooks.started)();
        }
        // An owner that no longer waits has requested a stop.
        let _ = started.send(describe(&server));
        match self.serve(&mut server, on_ready) {
            Ok(StopReason::Removed) if server.config().auto_join => {
                let removal = Removal::record(server.config(), server.member().id);
                let rejoins = server.rejoins_after_removal();
                server.stop();
                if rejoins {
                    return StopReason::Removed;
                }
                removal.idle(|| self.wait_for_stop());
                StopReason::Shutdown
            }
            Ok(reason) => {
                server.stop();
                reason
            }
            Err(error) => {
                let reason = failed(&error);
                server.stop_after_failure();
                reason
            }
        }
    }

    /// Handles events until one stops the server.
    fn serve(
        &self,
        server: &mut RunningServer,
        on_ready: Option<fn()>,
    ) -> Result<StopReason, StartError> {
        loop {
            // `self.control` has a sender, so the channel cannot close.
            match self.events.recv().unwrap_or(Event::Stop) {
                // The client threads are gone, and the event that says why follows.
                Event::Published if self.control.abort.is_cancelled() => {}
                Event::Published => {
                    self.serve_clients(server)?;
                    server.announce()?;
                    on_ready.inspect(|notify| notify());
                    self.status.send_replace(Status::Ready);
                }
                Event::Stop => return Ok(StopReason::Shutdown),
                Event::Removed => {
                    server.log_removed();
                    server.member().fail_requests_after_removal();
                    return Ok(StopReason::Removed);
                }
                Event::Fatal(error) => return Err(error),
            }
        }
    }

    fn wait_for_stop(&self) {
        while !self.control.abort.is_cancelled()
            && !matches!(self.events.recv(), Ok(Event::Stop) | Err(_))
        {}
    }

    fn serve_clients(&self, server: &mut RunningServer) -> Result<(), StartError> {
        match server.serve_clients() {
            Err(error) if !self.control.abort.is_cancelled() => Err(StartError::Fatal {
                message: "listener failed",
                error: error.to_string(),
            }),
            _ => Ok(()),
        }
    }
}

fn describe(server: &RunningServer) -> Started {
    let member = server.member();
    let config = server.config();
    Started {
        name: config.name.clone(),
        member_id: member.id,
        cluster_id: member.cluster_id,
        data_dir: config.data_dir.clone(),
        addresses: server.addresses(),
        client_tls: config.client_tls.clone(),
        leadership: LeadershipWatch::new(member.watch_leadership(), member.id),
    }
}
