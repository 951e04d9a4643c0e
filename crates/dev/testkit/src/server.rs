//! Test server: a child process with its own ports and directory, killed on drop.

use std::fs::{File, OpenOptions};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal};
use tempfile::TempDir;

use crate::etcdctl::Etcdctl;
use crate::grpc::Clients;
use crate::guard;
use crate::inject::failpoints::Failpoints;
use crate::inject::syncs::SyncFaults;
use crate::ports::Port;
use crate::raw::http as raw_http;
use crate::wait;

/// The message that every etcd release logs once the member is published and a client listener is
/// serving.
const READY_MESSAGE: &str = "ready to serve client requests";

/// The start of the message that follows [`READY_MESSAGE`] once a TLS listener has read its files.
/// Until then, etcd exits if it finds a certificate and a key that do not match.
const TLS_READY_MESSAGE: &str = "serving client ";

/// The peer address that standalone test servers advertise. It is the same for all, so that they
/// get the same member and cluster IDs. A single member never dials itself.
const PEER_ADDRESS: &str = "127.0.0.1:2380";
const CLIENT_ADDRESS: &str = "127.0.0.1:2379";

/// Why a server failed to start.
#[derive(thiserror::Error)]
pub enum StartError {
    /// The server exited before it was ready.
    #[error("the server exited with {status} instead of serving:\n{}", tail(log))]
    Exited {
        /// The exit status.
        status: ExitStatus,
        /// The log of this run.
        log: String,
    },
    /// The server was not ready within the timeout; holds the timeout and the log.
    #[error("the server was not ready within {0:?}:\n{log}", log = tail(.1))]
    TimedOut(Duration, String),
}

impl std::fmt::Debug for StartError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

/// Returns the last lines of a log.
fn tail(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(15)..].join("\n")
}

/// Returns the last few lines of a log, truncated, so that the logs of several members do not bury
/// the test's own output.
fn short_tail(log: &str) -> String {
    let lines: Vec<&str> = log.lines().rev().take(8).collect();
    let short = lines
        .iter()
        .rev()
        .map(|line| match line.char_indices().nth(220) {
            Some((end, _)) => format!("{}…", &line[..end]),
            None => (*line).to_owned(),
        });
    short.collect::<Vec<_>>().join("\n")
}

/// The configuration of a test server.
#[derive(Clone, Debug)]
pub struct Builder {
    binary: PathBuf,
    wrapper: Vec<String>,
    dir: Option<PathBuf>,
    args: Vec<String>,
    env: Vec<(String, String)>,
    start_timeout: Duration,
    uses_discovery: bool,
    secure_clients: bool,
    secure_peers: bool,
    failpoints: bool,
    metrics_port: bool,
    /// The initial delay of syncs, if sync faults are enabled.
    sync_delay: Option<Duration>,
}

/// Returns the URL scheme with or without TLS.
fn scheme(secure: bool) -> &'static str {
    if secure { "https" } else { "http" }
}

impl Builder {
    /// Configures a single member, `m1`, that runs `binary`.
    pub fn new(binary: impl Into<PathBuf>) -> Self {
        Self {
            binary: binary.into(),
            wrapper: Vec::new(),
            dir: None,
            args: Vec::new(),
            env: Vec::new(),
            start_timeout: wait::TIMEOUT,
            uses_discovery: false,
            secure_clients: false,
            secure_peers: false,
            failpoints: false,
            metrics_port: false,
            sync_delay: None,
        }
    }

    /// Omits `--initial-cluster`, so that the member has to discover its peers.
    pub fn uses_discovery(mut self) -> Self {
        self.uses_discovery = true;
        self
    }

    /// Uses `https` client URLs. The caller passes the certificate flags.
    pub fn secure_clients(mut self) -> Self {
        self.secure_clients = true;
        self
    }

    /// Returns the scheme of the client URLs.
    pub(crate) fn client_scheme(&self) -> &'static str {
        scheme(self.secure_clients)
    }

    /// Uses `https` peer URLs. The caller passes the certificate flags.
    pub fn secure_peers(mut self) -> Self {
        self.secure_peers = true;
        self
    }

    /// Enables the failpoint control endpoint; see [`crate::own::etcd_with_failpoints`].
    pub fn failpoints(mut self) -> Self {
        self.failpoints = true;
        self
    }

    /// Adds a port for metrics and probes; see [`Server::metrics_endpoint`].
    pub fn metrics_port(mut self) -> Self {
        self.metrics_port = true;
        self
    }

    /// Enables sync fault injection; see [`Server::syncs`].
    pub fn syncs(self) -> Self {
        self.slow_syncs(Duration::ZERO)
    }

    /// Like [`Builder::syncs`], but the faults strike the server's `pread` calls instead of its syncs.
    pub fn faulty_reads(self) -> Self {
        self.syncs().env("SYNCS_READS_INSTEAD", "1")
    }

    /// Like [`Builder::syncs`], and starts with [`SyncFaults::delay_all`].
    pub fn slow_syncs(mut self, delay: Duration) -> Self {
        self.sync_delay = Some(delay);
        self
    }

    /// Uses this data directory instead of a fresh one; it is not removed afterwards.
    pub fn data_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.dir = Some(dir.into());
        self
    }

    /// Adds a flag. If a flag is repeated, the last value wins.
    pub fn arg(mut self, arg: impl Into<String>) -> Self {
        self.args.push(arg.into());
        self
    }

    /// Adds flags.
    pub fn args(mut self, args: &[&str]) -> Self {
        self.args.extend(args.iter().map(ToString::to_string));
        self
    }

    /// Adds an environment variable.
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.env.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Prefixes the command line with a wrapper that `exec`s the server, such as
    /// `prlimit --nofile=64`.
    pub fn wrapper(mut self, words: &[&str]) -> Self {
        self.wrapper = words.iter().map(ToString::to_string).collect();
        self
    }

    /// Sets how long [`Builder::start`] waits for the server to become ready.
    pub fn start_timeout(mut self, start_timeout: Duration) -> Self {
        self.start_timeout = start_timeout;
        self
    }

    /// Starts the server and waits until it serves clients.
    pub fn start(self) -> Result<Server, StartError> {
        let mut server = self.spawn();
        server.wait_ready()?;
        Ok(server)
    }

    /// Starts the server without waiting.
    ///
    /// # Panics
    /// If the process cannot be spawned.
    pub fn spawn(self) -> Server {
        self.spawn_at(Port::reserve(), Port::reserve())
    }

    /// Like [`Builder::spawn`], but on ports reserved in advance, as cluster members need.
    ///
    /// # Panics
    /// If the process cannot be spawned.
    pub fn spawn_at(self, client: Port, peer: Port) -> Server {
        let home =
            TempDir::with_prefix("stele-test-").expect("the temporary directory is writable");
        let dir = self.dir.clone().unwrap_or_else(|| home.path().join("data"));
        let mut server = Server {
            log: home.path().join("etcd.log"),
            home,
            dir,
            client,
            peer,
            control: self.failpoints.then(Port::reserve),
            metrics: self.metrics_port.then(Port::reserve),
            proxy_url: None,
            child: None,
            log_start: 0,
            config: Arc::new(self),
        };
        if let Some(delay) = server.config.sync_delay {
            server.syncs().delay_all(delay);
        }
        server.launch();
        server
    }
}

/// A server process, running or stopped, with its directory and ports.
#[derive(Debug)]
pub struct Server {
    config: Arc<Builder>,
    home: TempDir,
    dir: PathBuf,
    log: PathBuf,
    log_start: u64,
    client: Port,
    peer: Port,
    control: Option<Port>,
    metrics: Option<Port>,
    proxy_url: Option<String>,
    child: Option<Child>,
}

impl Server {
    /// Returns a builder for `binary`.
    pub fn builder(binary: impl Into<PathBuf>) -> Builder {
        Builder::new(binary)
    }

    /// Starts a fresh single member.
    ///
    /// # Panics
    /// If the server fails to start.
    pub fn fresh(binary: impl Into<PathBuf>) -> Self {
        Builder::new(binary)
            .start()
            .unwrap_or_else(|error| panic!("{error}"))
    }

    /// Returns the `host:port` of the client listener.
    pub fn endpoint(&self) -> String {
        format!("127.0.0.1:{}", self.client.number())
    }

    /// Returns the URL that test clients connect to.
    pub fn url(&self) -> String {
        self.proxy_url.clone().unwrap_or_else(|| self.listen_url())
    }

    /// Makes [`Server::url`] return the URL of an intermediary, such as a [`crate::mocks::tunnel`].
    pub fn set_proxy_url(&mut self, url: String) {
        self.proxy_url = Some(url);
    }

    fn listen_url(&self) -> String {
        format!(
            "{}://{}",
            scheme(self.config.secure_clients),
            self.endpoint()
        )
    }

    /// Returns the `host:port` of the peer listener.
    pub fn peer_endpoint(&self) -> String {
        format!("127.0.0.1:{}", self.peer.number())
    }

    /// Returns the `host:port` of the metrics listener.
    ///
    /// # Panics
    /// If the server was started without [`Builder::metrics_port`].
    pub fn metrics_endpoint(&self) -> String {
        let port = self.metrics.as_ref().expect("a server with a metrics port");
        format!("127.0.0.1:{}", port.number())
    }

    /// Returns the control for sync faults. It is effective only with [`Builder::syncs`].
    pub fn syncs(&self) -> SyncFaults {
        SyncFaults::new(self.home.path())
    }

    /// Returns a client for the server's failpoints.
    ///
    /// # Panics
    /// If the server was started without [`Builder::failpoints`].
    pub fn failpoints(&self) -> Failpoints {
        let control = self.control.as_ref().expect("a server with failpoints");
        Failpoints::at(control.number())
    }

    /// Returns the data directory.
    pub fn data_dir(&self) -> &Path {
        &self.dir
    }

    /// Returns a scratch directory, which is deleted with the server.
    pub fn home(&self) -> &Path {
        self.home.path()
    }

    /// Returns the binary that is running or ran last.
    pub fn binary(&self) -> &Path {
        &self.config.binary
    }

    /// Returns an `etcdctl` runner that connects to this server.
    pub fn etcdctl(&self, binary: impl Into<PathBuf>) -> Etcdctl {
        let endpoint = if self.config.secure_clients {
            self.listen_url()
        } else {
            self.endpoint()
        };
        let mut etcdctl = Etcdctl::new(binary, endpoint);
        etcdctl.dir = Some(self.home.path().to_path_buf());
        etcdctl
    }

    /// Returns the log since the last start.
    pub fn log(&self) -> String {
        let mut bytes = Vec::new();
        if let Ok(mut file) = File::open(&self.log) {
            let _ = file.seek(SeekFrom::Start(self.log_start));
            let _ = file.read_to_end(&mut bytes);
        }
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Waits until the log contains `needle`, and returns the log. A server may serve before its
    /// last startup lines are written.
    ///
    /// # Panics
    /// On timeout.
    pub fn wait_for_log(&self, needle: &str) -> String {
        wait::for_log(|| self.log(), needle)
    }

    /// Waits until the storage version matches the server's release. A new server starts serving
    /// before that, and the version shows in responses. Returns at once if `/version` has no
    /// storage version, as before 3.6.
    ///
    /// # Panics
    /// On timeout.
    pub fn wait_storage_version(&self) {
        let request = raw_http::request("GET", "/version", "", b"");
        let is_outdated = || {
            let response = raw_http::exchange(&self.endpoint(), &request, raw_http::Until::End);
            let versions: serde_json::Value = serde_json::from_str(&response.text()).ok()?;
            let (release, _) = versions["etcdserver"].as_str()?.rsplit_once('.')?;
            Some(versions["storage"].as_str()? != format!("{release}.0"))
        };
        let reached = wait::until(wait::TIMEOUT, || {
            (is_outdated() != Some(true)).then_some(())
        });
        assert!(reached.is_some(), "the storage version was not updated");
    }

    /// Returns the PID of the running server.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Waits until the server serves clients.
    pub fn wait_ready(&mut self) -> Result<(), StartError> {
        let timeout = self.config.start_timeout;
        let start = Instant::now();
        loop {
            let log = self.log();
            let is_ready = if self.config.secure_clients {
                log.contains(READY_MESSAGE) && log.contains(TLS_READY_MESSAGE)
            } else {
                log.contains(READY_MESSAGE) || self.serves_reads()
            };
            if is_ready {
                return Ok(());
            }
            if let Some(status) = self.exited() {
                self.forget();
                return Err(StartError::Exited {
                    status,
                    log: self.log(),
                });
            }
            if start.elapsed() > timeout {
                return Err(StartError::TimedOut(timeout, log));
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Returns whether a linearizable read succeeds. This detects readiness if the server logs
    /// elsewhere or at another level.
    fn serves_reads(&self) -> bool {
        if std::net::TcpStream::connect(self.endpoint()).is_err() {
            return false;
        }
        let url = self.url();
        let probe = move || -> bool {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .expect("the runtime starts");
            runtime.block_on(async {
                let mut clients = Clients::new(&url);
                let read = clients.get("\0", 0);
                matches!(
                    tokio::time::timeout(Duration::from_millis(500), read).await,
                    Ok(Ok(_))
                )
            })
        };
        // Use a separate thread, because the caller may be inside a runtime.
        std::thread::spawn(probe).join().unwrap_or(false)
    }

    /// Returns the exit status if the process has exited.
    pub fn exited(&mut self) -> Option<ExitStatus> {
        self.child.as_mut()?.try_wait().ok().flatten()
    }

    /// Waits for the process to exit by itself. Returns `None` after `timeout`.
    pub fn wait_exit(&mut self, timeout: Duration) -> Option<ExitStatus> {
        let status = wait::until(timeout, || self.exited());
        if status.is_some() {
            self.forget();
        }
        status
    }

    /// Releases a child that has exited and been reaped.
    fn forget(&mut self) {
        if let Some(child) = self.child.take() {
            guard::release(child.id());
        }
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        if let Some(pid) = self.pid().and_then(|pid| Pid::from_raw(pid as i32)) {
            // This fails only if the process has exited, which the caller will notice.
            let _ = rustix::process::kill_process(pid, signal);
        }
    }

    /// Sends SIGKILL and waits for the exit. Anything that the process had not passed to the kernel
    /// is lost.
    pub fn kill(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = child.kill();
            let _ = child.wait();
            self.forget();
        }
    }

    /// Sends SIGTERM and waits for the exit.
    ///
    /// # Panics
    /// If the process does not exit in time.
    pub fn stop(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.wait_exit(wait::TIMEOUT)
            .unwrap_or_else(|| panic!("no exit after SIGTERM:\n{}", self.log()))
    }

    /// Sends SIGSTOP and waits until all threads have stopped.
    ///
    /// # Panics
    /// If the process does not stop in time.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
        // On a busy machine, threads keep running until one of them has taken the signal.
        let stopped = || self.pid().is_none_or(is_stopped).then_some(());
        wait::until(wait::TIMEOUT, stopped).expect("the server stops after SIGSTOP");
    }

    /// Sends SIGCONT.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Kills the server if it is running, restarts it on the same directory and ports, and waits
    /// until it serves.
    pub fn restart(&mut self) -> Result<(), StartError> {
        self.kill();
        self.launch();
        self.wait_ready()
    }

    /// Like [`Server::restart`], but does not wait until the server is ready.
    pub fn respawn(&mut self) {
        self.kill();
        self.launch();
    }

    /// Like [`Server::respawn`], but runs a different binary.
    pub fn respawn_as(&mut self, binary: impl Into<PathBuf>) {
        Arc::make_mut(&mut self.config).binary = binary.into();
        self.respawn();
    }

    /// Like [`Server::restart`], but runs a different binary.
    pub fn restart_as(&mut self, binary: impl Into<PathBuf>) -> Result<(), StartError> {
        Arc::make_mut(&mut self.config).binary = binary.into();
        self.restart()
    }

    /// Replaces the flags for later starts.
    pub fn set_args(&mut self, args: &[&str]) {
        Arc::make_mut(&mut self.config).args = args.iter().map(ToString::to_string).collect();
    }

    /// Sets an environment variable for later starts.
    pub fn set_env(&mut self, name: &str, value: &str) {
        let env = &mut Arc::make_mut(&mut self.config).env;
        env.retain(|(known, _)| known != name);
        env.push((name.to_owned(), value.to_owned()));
    }

    /// Adds a flag for later starts.
    pub fn add_arg(&mut self, arg: &str) {
        Arc::make_mut(&mut self.config).args.push(arg.to_owned());
    }

    /// Removes a flag for later starts.
    pub fn remove_arg(&mut self, arg: &str) {
        Arc::make_mut(&mut self.config).args.retain(|a| a != arg);
    }

    fn launch(&mut self) {
        let peers = scheme(self.config.secure_peers);
        let advertised = format!("{}://{CLIENT_ADDRESS}", scheme(self.config.secure_clients));
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.log)
            .expect("the log of a test server can be opened");
        self.log_start = log.metadata().map_or(0, |meta| meta.len());
        let mut words: Vec<std::ffi::OsString> =
            self.config.wrapper.iter().map(Into::into).collect();
        words.push(self.config.binary.clone().into());
        crate::signals::reset_for_children();
        let mut command = match self.config.sync_delay {
            Some(_) => self.syncs().launcher(),
            None => Command::new(words.remove(0)),
        };
        command.args(words);
        for (name, _) in std::env::vars_os() {
            // `just faults` runs the tests with and without shortcuts.
            if name.to_string_lossy().starts_with("ETCD") && name != "ETCD_THREAD_SHORTCUTS" {
                command.env_remove(&name);
            }
        }
        // The host may have a release file of its own.
        let release_file = self.home.path().join("act-as-release");
        command
            .env("STELE_RELEASE_FILE", release_file)
            .arg("--name=m1")
            .arg(format!("--data-dir={}", self.dir.display()))
            .arg(format!("--listen-client-urls={}", self.listen_url()))
            .arg(format!("--advertise-client-urls={advertised}"))
            .arg(format!(
                "--listen-peer-urls={peers}://{}",
                self.peer_endpoint()
            ))
            .arg(format!(
                "--initial-advertise-peer-urls={peers}://{PEER_ADDRESS}"
            ));
        if let Some(control) = &self.control {
            command.env("GOFAIL_HTTP", format!("127.0.0.1:{}", control.number()));
        }
        if self.metrics.is_some() {
            let endpoint = self.metrics_endpoint();
            command.arg(format!("--listen-metrics-urls=http://{endpoint}"));
        }
        if !self.config.uses_discovery {
            command.arg(format!("--initial-cluster=m1={peers}://{PEER_ADDRESS}"));
        }
        command
            .args(&self.config.args)
            .envs(self.config.env.iter().map(|(name, value)| (name, value)))
            .current_dir(self.home.path())
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a file can be cloned"))
            .stderr(log);
        let child = command
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
        guard::watch(&child);
        self.child = Some(child);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "--- last lines of {} ---\n{}",
                self.config.binary.display(),
                short_tail(&self.log())
            );
        }
        self.kill();
    }
}

/// Returns whether every thread of a process is stopped, or the process has exited.
pub(crate) fn is_stopped(pid: u32) -> bool {
    let Ok(threads) = std::fs::read_dir(format!("/proc/{pid}/task")) else {
        return true;
    };
    threads.flatten().all(|thread| {
        let stat = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        // The command name before the state may contain any character.
        let state = stat.rsplit_once(") ").map(|(_, rest)| rest);
        state.is_none_or(|state| state.starts_with(['T', 'Z', 'X']))
    })
}
