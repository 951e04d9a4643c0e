//! File reloader: polls certificates, revocation lists and JWT keys for changes.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use auth::AuthView;
use tls::ServerTls;

/// Interval between checks. Certificates are also checked for every connection; polling detects
/// invalid or expiring ones on idle ports.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long a stop waits for a check, which never returns on a hung mount.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Handle of the reload thread.
#[derive(Debug)]
pub(super) struct Reloader {
    /// Dropping this stops the thread.
    stop: Sender<()>,
    /// Disconnects when the thread exits.
    exited: Receiver<()>,
}

impl Reloader {
    /// Starts polling the TLS files of `ports`, and the JWT keys if there are any.
    pub fn start(ports: Vec<ServerTls>, auth: Arc<AuthView>) -> io::Result<Self> {
        let (stop, stopped) = channel::<()>();
        let poll = move || {
            let mut last_error = None;
            while stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                ports.iter().for_each(ServerTls::refresh);
                reload_keys(&auth, &mut last_error);
            }
        };
        let (running, exited) = channel();
        let subscriber = tracing::dispatcher::get_default(Clone::clone);
        // Not `threads::spawn`: a server waits for the threads of its group.
        let thread = std::thread::Builder::new().name("reload".to_owned());
        thread.spawn(move || {
            tracing::dispatcher::with_default(&subscriber, poll);
            drop(running);
        })?;
        Ok(Self { stop, exited })
    }

    /// Stops the thread.
    pub fn stop(self) {
        drop(self.stop);
        let _ = self.exited.recv_timeout(STOP_TIMEOUT);
    }
}

/// Reloads changed JWT keys. `last_error` keeps the same error from being logged repeatedly.
fn reload_keys(auth: &AuthView, last_error: &mut Option<String>) {
    let Some(jwt) = auth.provider().jwt() else {
        return;
    };
    let files: Vec<&str> = jwt.files().collect();
    match jwt.reload(|path| std::fs::read(path)) {
        Ok(changed) => {
            if changed {
                tracing::info!(
                    files = %logging::Json(&files),
                    "keys of signed tokens have changed; the new ones are in use"
                );
            }
            *last_error = None;
        }
        Err(error) => {
            let error = error.to_string();
            if last_error.as_ref() != Some(&error) {
                tracing::error!(
                    files = %logging::Json(&files),
                    error,
                    "keys of signed tokens have changed and cannot be used; the previous ones stay in use"
                );
                *last_error = Some(error);
            }
        }
    }
}
