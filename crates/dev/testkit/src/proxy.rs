//! `etcd gateway` and `etcd grpc-proxy` as child processes.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::etcdctl::Etcdctl;
use crate::grpc::Clients;
use crate::guard;
use crate::ports::Port;
use crate::server::is_stopped;
use crate::wait;

/// The kind of proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `etcd gateway`, which forwards TCP connections.
    Gateway,
    /// `etcd grpc-proxy`, which forwards gRPC calls.
    Grpc,
}

impl Kind {
    fn command(self) -> &'static str {
        match self {
            Self::Gateway => "gateway",
            Self::Grpc => "grpc-proxy",
        }
    }

    fn ready_message(self) -> &'static str {
        match self {
            Self::Gateway => "ready to proxy client requests",
            Self::Grpc => "started gRPC proxy",
        }
    }
}

/// A running proxy, killed on drop.
#[derive(Debug)]
pub struct Proxy {
    child: Child,
    port: Port,
    home: TempDir,
}

impl Proxy {
    /// Starts a proxy for `endpoints` and waits until it serves.
    ///
    /// # Panics
    /// If the proxy fails to start.
    pub fn start(binary: &Path, kind: Kind, endpoints: &[String], args: &[&str]) -> Self {
        Self::start_wrapped(&[], binary, kind, endpoints, args)
    }

    /// Like [`Proxy::start`], but prefixes the command line with `wrapper`.
    ///
    /// # Panics
    /// If the proxy fails to start.
    pub fn start_wrapped(
        wrapper: &[String],
        binary: &Path,
        kind: Kind,
        endpoints: &[String],
        args: &[&str],
    ) -> Self {
        let home = tempfile::tempdir().expect("the temporary directory is writable");
        let log = File::create(home.path().join("log")).expect("the log file can be created");
        let port = Port::reserve();
        let address = format!("127.0.0.1:{}", port.number());
        let mut words = wrapper.iter().map(Into::into).chain([binary.into()]);
        let first: PathBuf = words.next().unwrap_or_default();
        let mut command = Command::new(first);
        command
            .args(words)
            .args([kind.command(), "start", "--listen-addr", &address])
            .args(["--endpoints", &endpoints.join(",")])
            .args(args)
            .current_dir(home.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        if kind == Kind::Grpc && !args.contains(&"--advertise-client-url") {
            command.args(["--advertise-client-url", &address]);
        }
        let child = command.spawn().expect("the proxy can be started");
        guard::watch(&child);
        let proxy = Self { child, port, home };
        let ready = || proxy.log().contains(kind.ready_message()).then_some(());
        assert!(
            wait::until(wait::TIMEOUT, ready).is_some(),
            "the proxy does not serve:\n{}",
            proxy.log()
        );
        proxy
    }

    /// Returns the process ID.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends SIGSTOP and waits until all threads have stopped.
    ///
    /// # Panics
    /// If the process has exited, or does not stop in time.
    pub fn pause(&self) {
        kill_process(Pid::from_child(&self.child), Signal::STOP).expect("the proxy is running");
        let stopped = || is_stopped(self.pid()).then_some(());
        wait::until(wait::TIMEOUT, stopped).expect("the proxy stops after SIGSTOP");
    }

    /// Sends SIGCONT.
    ///
    /// # Panics
    /// If the process has exited.
    pub fn resume(&self) {
        kill_process(Pid::from_child(&self.child), Signal::CONT).expect("the proxy is running");
    }

    /// Returns the listen address as `host:port`.
    pub fn endpoint(&self) -> String {
        format!("127.0.0.1:{}", self.port.number())
    }

    /// Returns gRPC clients connected to the proxy.
    pub fn clients(&self) -> Clients {
        Clients::new(&format!("http://{}", self.endpoint()))
    }

    /// Returns an `etcdctl` runner that connects to the proxy.
    pub fn etcdctl(&self, binary: &Path) -> Etcdctl {
        Etcdctl::new(binary, self.endpoint())
    }

    /// Returns the proxy's log.
    pub fn log(&self) -> String {
        let log = std::fs::read(self.home.path().join("log"));
        String::from_utf8_lossy(&log.unwrap_or_default()).into_owned()
    }

    /// Waits until the log contains `needle`, and returns the log.
    ///
    /// # Panics
    /// On timeout.
    pub fn wait_for_log(&self, needle: &str) -> String {
        wait::for_log(|| self.log(), needle)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        guard::release(self.child.id());
    }
}
