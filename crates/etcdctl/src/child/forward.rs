//! Signals that are forwarded to a supervised command.

use std::io;

use libc::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
use rustix::process::Signal;
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;
use tokio::sync::mpsc;

/// Capacity of the queue of signals that are not forwarded yet.
const MAX_QUEUED_SIGNALS: usize = 16;

/// Receives the signals that would otherwise terminate this process and leave the command running.
pub struct Forwarded(mpsc::Receiver<Received>);

/// A signal that this process received.
#[derive(Clone, Copy)]
pub struct Received {
    pub(super) signal: Signal,
    /// The terminal sent it to the whole foreground group, so the command already has it.
    pub(super) is_from_keyboard: bool,
}

impl Forwarded {
    /// Installs the handlers.
    pub fn new() -> io::Result<Self> {
        // With a handler installed, the command would no longer inherit what `nohup` has set.
        let optional = [SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2].into_iter();
        let numbers = optional.filter(|number| !is_ignored(*number));
        let mut signals = SignalsInfo::<WithRawSiginfo>::new(numbers.chain([SIGINT, SIGTERM]))?;
        cli::signals::take_over();
        let (sender, receiver) = mpsc::channel(MAX_QUEUED_SIGNALS);
        let receive = move || {
            for info in &mut signals {
                let Some(signal) = Signal::from_named_raw(info.si_signo) else {
                    continue;
                };
                let received = Received {
                    signal,
                    is_from_keyboard: info.si_code == libc::SI_KERNEL && signal != Signal::HUP,
                };
                if received.is_termination() {
                    crate::signals::record_stop();
                }
                if sender.blocking_send(received).is_err() {
                    return;
                }
            }
        };
        let thread = std::thread::Builder::new().name("signals".to_owned());
        thread.spawn(receive)?;
        Ok(Self(receiver))
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) -> Received {
        match self.0.recv().await {
            Some(received) => received,
            None => std::future::pending().await,
        }
    }
}

impl Received {
    /// Whether the signal requests termination, as opposed to having an application-defined
    /// meaning.
    pub(super) fn is_termination(self) -> bool {
        self.signal != Signal::USR1 && self.signal != Signal::USR2
    }
}

fn is_ignored(signal: i32) -> bool {
    // SAFETY: all zeros are a valid `sigaction`, and without a new action the call only reads.
    unsafe {
        let mut current: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal, std::ptr::null(), &raw mut current) == 0
            && current.sa_sigaction == libc::SIG_IGN
    }
}
