//! The handle of a running server.

use std::path::Path;
use std::thread::JoinHandle;

use client::{Client, Endpoint};
use primitives::Mutex;
use tokio::sync::watch;

use crate::supervisor::{self, Control, Plan, Started, Status};
use crate::{Addresses, Error, Leadership, LeadershipWatch, StopReason};

/// A running server, from [`crate::Builder::start`].
///
/// Dropping the handle stops the server like [`Server::abort`] and blocks until its resources are
/// released, usually for a few milliseconds. That is safe inside async code, because it does not
/// wait for clients or for the caller's runtime.
#[derive(Debug)]
#[must_use = "dropping the handle stops the server"]
pub struct Server {
    thread: ServerThread,
    started: Started,
}

/// The `server` thread, which is stopped and joined on drop.
#[derive(Debug)]
struct ServerThread {
    control: Control,
    status: watch::Receiver<Status>,
    handle: Mutex<Option<JoinHandle<()>>>,
}

impl Server {
    pub(crate) async fn start(plan: Plan) -> Result<Self, Error> {
        let spawned = supervisor::spawn(plan).map_err(Error::start)?;
        let thread = ServerThread {
            control: spawned.control,
            status: spawned.status,
            handle: Mutex::new(Some(spawned.thread)),
        };
        match spawned.started.await {
            Ok(started) => Ok(Self { thread, started }),
            Err(_) => Err(match thread.stopped().await {
                StopReason::Failed(error) => Error::Start(error),
                reason => Error::Stopped(reason),
            }),
        }
    }

    /// Waits until the member has joined a cluster with a leader and serves clients. Without a
    /// quorum, this waits until one forms. Fails if the server has stopped.
    pub async fn ready(&self) -> Result<(), StopReason> {
        let status = self.thread.wait_for(|status| *status != Status::Starting);
        match status.await {
            Status::Stopped(reason) => Err(reason),
            Status::Starting | Status::Ready => Ok(()),
        }
    }

    /// Waits until the server has stopped and has released its ports, files, locks and threads.
    pub async fn stopped(&self) -> StopReason {
        self.thread.stopped().await
    }

    /// Stops the server as SIGTERM stops `etcd`: it finishes the requests in flight, ends the
    /// streams and transfers leadership. Then waits like [`Server::stopped`].
    ///
    /// Returns [`StopReason::Shutdown`], unless the server had stopped before or fails meanwhile.
    pub async fn shutdown(&self) -> StopReason {
        self.thread.control.shut_down();
        self.stopped().await
    }

    /// Like [`Server::shutdown`], but closes the client connections at once and does not transfer
    /// leadership. No acknowledged write is lost.
    pub async fn abort(&self) -> StopReason {
        self.thread.control.abort();
        self.stopped().await
    }

    /// Returns a client for this member, without credentials. The client runs on the caller's tokio
    /// runtime.
    pub async fn client(&self) -> Result<Client, client::Error> {
        Client::new(self.client_config()).await
    }

    /// Returns the configuration that [`Server::client`] uses, for adding a user or a certificate.
    ///
    /// It has the endpoints without TLS, if there are any. Otherwise it trusts the server's
    /// `trusted-ca-file`, or the certificate that `auto-tls` has generated.
    pub fn client_config(&self) -> client::Config {
        let endpoints = self.addresses().endpoints.iter();
        let (secure, plain): (Vec<_>, Vec<_>) =
            endpoints.partition(|url| Endpoint::parse(url).wants_tls() == Some(true));
        if !plain.is_empty() {
            return client::Config::new(plain);
        }
        let tls = &self.started.client_tls;
        let is_generated = tls.auto_tls && tls.cert_file.is_empty();
        let ca_file = if is_generated {
            let fixtures = bootstrap::DataDir::new(self.data_dir(), None).fixtures();
            let generated = fixtures.join("client/cert.pem");
            generated.to_string_lossy().into_owned()
        } else {
            tls.trusted_ca_file.clone()
        };
        let mut config = client::Config::new(secure);
        // A generated certificate names the listen addresses, which may be wildcards.
        let listens_on_wildcard = self
            .addresses()
            .listen_client_urls
            .iter()
            .any(|url| url.starts_with("https://0.0.0.0:"));
        let server_name = if is_generated && listens_on_wildcard {
            "0.0.0.0"
        } else {
            ""
        };
        config.tls = Some(client::Tls {
            ca_file,
            server_name: server_name.to_owned(),
            ..client::Tls::default()
        });
        config
    }

    /// Returns the URLs that the server listens on and advertises, with the bound ports.
    pub fn addresses(&self) -> &Addresses {
        &self.started.addresses
    }

    /// Returns this member's current view of the leadership.
    pub fn leadership(&self) -> Leadership {
        self.started.leadership.clone().current()
    }

    /// Subscribes to the leadership changes from now on.
    pub fn watch_leadership(&self) -> LeadershipWatch {
        let mut watch = self.started.leadership.clone();
        watch.current();
        watch
    }

    /// Returns the member's name.
    pub fn name(&self) -> &str {
        &self.started.name
    }

    /// Returns the member's ID.
    pub fn member_id(&self) -> u64 {
        self.started.member_id
    }

    /// Returns the cluster's ID.
    pub fn cluster_id(&self) -> u64 {
        self.started.cluster_id
    }

    /// Returns the data directory. A temporary one is removed when the server stops.
    pub fn data_dir(&self) -> &Path {
        &self.started.data_dir
    }
}

impl ServerThread {
    async fn wait_for(&self, condition: impl Fn(&Status) -> bool) -> Status {
        let mut status = self.status.clone();
        match status.wait_for(condition).await {
            Ok(status) => status.clone(),
            // The thread catches the server's panics, so only the host's subscriber can end it.
            Err(_) => Status::Stopped(StopReason::Panic {
                thread: "server".into(),
                message: "the thread exited early".into(),
            }),
        }
    }

    async fn stopped(&self) -> StopReason {
        let status = self.wait_for(|status| matches!(status, Status::Stopped(_)));
        let Status::Stopped(reason) = status.await else {
            unreachable!("the condition holds for no other status");
        };
        // Reporting the stop is the thread's last action, so this returns at once.
        self.join();
        reason
    }

    fn join(&self) {
        let mut handle = self.handle.lock();
        if let Some(handle) = handle.take() {
            // A panic is reported through the status.
            let _ = handle.join();
        }
    }
}

impl Drop for ServerThread {
    fn drop(&mut self) {
        self.control.abort();
        self.join();
    }
}
