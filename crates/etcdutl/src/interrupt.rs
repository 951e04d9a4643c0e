//! Signal handling and progress reporting for long operations.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};

use cli::{Output, Step};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::Error;

/// A cancellation request by a termination signal.
#[derive(Clone, Debug, Default)]
pub struct Interrupt {
    /// The signal that was received, or 0 for none.
    signal: Arc<AtomicI32>,
    is_received: Arc<AtomicBool>,
}

impl Interrupt {
    /// Installs handlers that turn termination signals into a cancellation request, so that the
    /// operation can clean up. A second signal terminates the process immediately.
    pub fn on_signals() -> Self {
        let interrupt = Self::default();
        for signal in [SIGINT, SIGTERM, SIGHUP] {
            let this = interrupt.clone();
            let handler = move || {
                this.signal.store(signal, Ordering::SeqCst);
                if this.is_received.swap(true, Ordering::SeqCst) {
                    cli::signals::terminate(signal);
                }
            };
            // SAFETY: the handler only writes atomics and calls `terminate`, which is
            // async-signal-safe.
            let registered = unsafe { signal_hook::low_level::register(signal, handler) };
            // If registration fails, the signal keeps its default action.
            drop(registered);
        }
        cli::signals::take_over();
        interrupt
    }

    /// Returns the flag that ends a wait for a database's lock.
    pub(crate) fn flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.is_received)
    }

    /// Fails if a signal has been received.
    pub fn check(&self) -> Result<(), Error> {
        if self.signal.load(Ordering::Relaxed) == 0 {
            Ok(())
        } else {
            Err(Error::Interrupted)
        }
    }

    /// Terminates the process with the received signal, so that the parent sees the cause. Does
    /// nothing if there was none.
    pub fn terminate_process(&self) {
        let signal = self.signal.load(Ordering::SeqCst);
        if signal != 0 {
            cli::signals::terminate(signal);
        }
    }
}

/// Progress of one long step. Shows a bar on a terminal and logs periodically otherwise; short
/// steps show nothing.
#[derive(Debug)]
pub struct Progress<'i> {
    interrupt: &'i Interrupt,
    indicator: cli::Progress,
}

impl<'i> Progress<'i> {
    /// Starts a step that processes `total` bytes.
    pub fn new(interrupt: &'i Interrupt, what: &'static str, total: u64) -> Self {
        let log = |step: &Step| {
            tracing::info!(
                step = step.what,
                "done-bytes" = step.done,
                "total-bytes" = step.total,
                percent = step.percent(),
                "progress"
            );
        };
        let (_, err) = Output::standard();
        Self {
            interrupt,
            indicator: cli::Progress::new(err, what, total, go_compat::human_bytes, log),
        }
    }

    /// Reports that `done` bytes have been processed in total. Fails if a signal has been received.
    pub fn reached(&self, done: u64) -> Result<(), Error> {
        self.interrupt.check()?;
        self.indicator.reached(done);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_fails_after_signal() {
        let interrupt = Interrupt::default();
        let progress = Progress::new(&interrupt, "copying", 10);
        assert!(progress.reached(5).is_ok());
        interrupt.signal.store(SIGINT, Ordering::SeqCst);
        assert!(matches!(progress.reached(6), Err(Error::Interrupted)));
    }
}
