//! Graceful shutdown on SIGINT and SIGTERM.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::signal::unix::{Signal, SignalKind, signal};

static IS_STOPPING: AtomicBool = AtomicBool::new(false);

/// Records that a signal has asked the command to stop.
pub fn record_stop() {
    IS_STOPPING.store(true, Ordering::Relaxed);
}

/// Returns whether a signal has asked the command to stop.
pub fn is_stopping() -> bool {
    IS_STOPPING.load(Ordering::Relaxed)
}

/// Handlers for SIGINT and SIGTERM. Once they are installed, the command must wait on
/// [`StopSignal::received`] and can then clean up. A second signal terminates the process.
pub struct StopSignal {
    interrupt: Signal,
    terminate: Signal,
}

impl StopSignal {
    /// Installs the handlers.
    pub fn new() -> io::Result<Self> {
        let handlers = Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
        };
        cli::signals::take_over();
        Ok(handlers)
    }

    /// Waits for the first signal and returns its number.
    pub async fn received(&mut self) -> i32 {
        let signal = self.next().await;
        record_stop();
        if let Ok(mut second) = Self::new() {
            tokio::spawn(async move {
                cli::signals::terminate(second.next().await);
            });
        }
        signal
    }

    async fn next(&mut self) -> i32 {
        tokio::select! {
            _ = self.interrupt.recv() => SignalKind::interrupt(),
            _ = self.terminate.recv() => SignalKind::terminate(),
        }
        .as_raw_value()
    }
}
