//! File checker: keeps the file access of a handshake off the connection's thread.
//!
//! Even `stat` blocks on a hung network mount, and that thread also serves the open connections. A
//! handshake therefore requests a check from another thread, and waits for it for a limited time.
//! Concurrent handshakes share a check, so a hung mount holds only one thread per set of files.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use primitives::Mutex;
use tokio::sync::watch;

/// Maximum wait for a check. While one is overdue, handshakes do not wait at all.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the thread waits for another request before it exits.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Files that can be checked for changes.
pub(crate) trait Check: Send + Sync + 'static {
    /// Reloads the files if they have changed. Blocks.
    fn check(&self);
    /// Called once for each check that is overdue.
    fn report_overdue(&self);
}

/// Runs the checks of one set of files on a thread that starts on demand.
pub(crate) struct Checker(Arc<Requests>);

struct Requests {
    files: Arc<dyn Check>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Wakes the thread, if one is running.
    wake: Option<SyncSender<()>>,
    /// The check that has not started yet. Dropping this completes it.
    next: Option<watch::Sender<()>>,
    /// When the running check becomes overdue.
    deadline: Option<Instant>,
    is_reported: bool,
}

impl Checker {
    pub(crate) fn new(files: Arc<dyn Check>) -> Self {
        let state = Mutex::default();
        Self(Arc::new(Requests { files, state }))
    }

    /// Waits for a check that starts after this call. If the file system does not respond, returns a
    /// channel that closes once it has.
    pub(crate) async fn check(&self) -> Option<watch::Receiver<()>> {
        let Some((mut done, deadline)) = self.request() else {
            // A process that cannot start threads must still renew its certificates.
            self.0.files.check();
            return None;
        };
        let waited = tokio::time::timeout_at(deadline.into(), done.changed()).await;
        if waited.is_err() && !std::mem::replace(&mut self.0.state.lock().is_reported, true) {
            self.0.files.report_overdue();
        }
        waited.is_err().then_some(done)
    }

    fn request(&self) -> Option<(watch::Receiver<()>, Instant)> {
        let mut state = self.0.state.lock();
        if let Some(wake) = &state.wake {
            // A full channel wakes the thread too.
            let _ = wake.try_send(());
        } else {
            let (wake, woken) = sync_channel(1);
            let requests = Arc::clone(&self.0);
            let subscriber = tracing::dispatcher::get_default(Clone::clone);
            let run =
                move || tracing::dispatcher::with_default(&subscriber, || requests.serve(&woken));
            // The thread is in no group, so that a stopping server does not wait for a hung mount.
            let thread = std::thread::Builder::new().name("tls-files".to_owned());
            thread.spawn(run).ok()?;
            state.wake = Some(wake);
        }
        let deadline = state
            .deadline
            .unwrap_or_else(|| Instant::now() + CHECK_TIMEOUT);
        let next = state.next.get_or_insert_with(|| watch::Sender::new(()));
        Some((next.subscribe(), deadline))
    }
}

impl Drop for Checker {
    fn drop(&mut self) {
        *self.0.state.lock() = State::default();
    }
}

impl Requests {
    fn serve(&self, woken: &Receiver<()>) {
        let mut is_idle = false;
        loop {
            let mut state = self.state.lock();
            if let Some(_done) = state.next.take() {
                state.deadline = Some(Instant::now() + CHECK_TIMEOUT);
                drop(state);
                self.files.check();
                let mut state = self.state.lock();
                state.deadline = None;
                state.is_reported = false;
            } else if is_idle {
                state.wake = None;
                return;
            } else {
                drop(state);
            }
            is_idle = woken.recv_timeout(IDLE_TIMEOUT).is_err();
        }
    }
}
