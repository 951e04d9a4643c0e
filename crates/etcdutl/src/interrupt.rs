//! Signal handling and progress reporting for long operations.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use cli::{Output, Step};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::Error;

/// The termination signal that was received, or 0 for none.
#[derive(Clone, Debug, Default)]
pub struct Interrupt(Arc<AtomicI32>);

impl Interrupt {
    /// Installs handlers that turn termination signals into a cancellation request, so that the
    /// operation can clean up. A second signal terminates the process immediately.
    pub fn on_signals() -> Self {
        let interrupt = Self::default();
        for signal in [SIGINT, SIGTERM, SIGHUP] {
            let received = Arc::clone(&interrupt.0);
            let handler = move || {
                if received.swap(signal, Ordering::SeqCst) != 0 {
                    let _ = signal_hook::low_level::emulate_default_handler(signal);
                }
            };
            // SAFETY: the handler only swaps an atomic and calls `emulate_default_handler`, which
            // signal-hook documents as async-signal-safe.
            let registered = unsafe { signal_hook::low_level::register(signal, handler) };
            // If registration fails, the signal keeps its default action.
            drop(registered);
        }
        interrupt
    }

    /// Fails if a signal has been received.
    pub fn check(&self) -> Result<(), Error> {
        if self.0.load(Ordering::Relaxed) == 0 {
            Ok(())
        } else {
            Err(Error::Interrupted)
        }
    }

    /// Terminates the process with the received signal, so that the parent sees the cause. Does
    /// nothing if there was none.
    pub fn terminate_process(&self) {
        let signal = self.0.load(Ordering::SeqCst);
        if signal != 0 {
            let _ = signal_hook::low_level::emulate_default_handler(signal);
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
        interrupt.0.store(SIGINT, Ordering::SeqCst);
        assert!(matches!(progress.reached(6), Err(Error::Interrupted)));
    }
}
