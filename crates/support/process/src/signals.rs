//! Signal handling.

use std::fmt::Write as _;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use signal_hook::consts::{
    SIGALRM, SIGINT, SIGIO, SIGPROF, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGVTALRM, SIGXCPU,
    SIGXFSZ,
};

/// Signals that terminate a process by default, but that etcd ignores. With SIGXFSZ ignored,
/// exceeding the file size limit is a write error, which is logged.
const IGNORED_SIGNALS: [i32; 9] = [
    SIGUSR1, SIGUSR2, SIGALRM, SIGVTALRM, SIGXCPU, SIGXFSZ, SIGIO, SIGPWR, SIGPROF,
];
/// The real-time signals that etcd ignores too. C libraries reserve the lower ones.
const REAL_TIME_SIGNALS: RangeInclusive<i32> = 35..=64;
/// Linux's signal for a power failure.
const SIGPWR: i32 = 30;
/// The exit code of a Go program after SIGQUIT, or after a signal that cannot kill it.
const QUIT_EXIT_CODE: i32 = 2;

/// Handle of the thread that waits for signals.
pub struct SignalWatch {
    /// Whether there is a server to shut down gracefully.
    serving: Arc<AtomicBool>,
}

impl SignalWatch {
    /// Installs the signal handlers. SIGQUIT dumps the threads and exits, stray signals are
    /// ignored, and SIGTERM and SIGINT terminate the process immediately. That also holds for PID 1
    /// in a container, for which the kernel takes no default action. After
    /// [`Self::enable_graceful_shutdown`], those two signals are passed to `stop` instead.
    ///
    /// Until then, PID 1 exits with 2 like etcd, or with 0 if it `idles_at_start`, where a stop is no failure.
    pub fn start(idles_at_start: bool, stop: impl Fn(i32) + Send + 'static) -> io::Result<Self> {
        for signal in IGNORED_SIGNALS {
            signal_hook::flag::register(signal, Arc::new(AtomicBool::new(false)))?;
        }
        for signal in REAL_TIME_SIGNALS {
            // Emulators keep some of these for themselves.
            let _ = signal_hook::flag::register(signal, Arc::default());
        }
        let mut signals = signal_hook::iterator::Signals::new([SIGQUIT, SIGTERM, SIGINT])?;
        let serving = Arc::new(AtomicBool::new(false));
        let watch = Self {
            serving: Arc::clone(&serving),
        };
        std::thread::Builder::new()
            .name("signals".into())
            .spawn(move || {
                for signal in signals.forever() {
                    if signal == SIGQUIT {
                        logging::print_last(format!("SIGQUIT: quit\n\n{}", thread_dump()));
                        signal_hook::low_level::exit(QUIT_EXIT_CODE);
                    }
                    if !serving.load(Ordering::Acquire) {
                        signal_hook::low_level::exit(match reraise_signal(signal) {
                            0 if !idles_at_start => QUIT_EXIT_CODE,
                            code => code,
                        });
                    }
                    stop(signal);
                }
            })?;
        Ok(watch)
    }

    /// Makes SIGTERM and SIGINT request a graceful shutdown from now on. Further signals during the
    /// shutdown are ignored.
    pub fn enable_graceful_shutdown(&self) {
        self.serving.store(true, Ordering::Release);
    }
}

/// Installs the signal handling of etcd's proxies, which exit without a graceful shutdown.
pub fn exit_on_signals() -> io::Result<()> {
    SignalWatch::start(false, drop).map(drop)
}

/// Terminates the process with `signal`, so that its parent sees which one it was. PID 1 in a
/// container cannot be killed that way, and gets exit code 0 instead.
pub fn reraise_signal(signal: i32) -> i32 {
    logging::flush();
    if std::process::id() != 1 {
        // This normally does not return. If it fails, use the shell's exit code for the signal.
        if signal_hook::low_level::emulate_default_handler(signal).is_err() {
            return 128 + signal;
        }
    }
    0
}

/// Returns one line per thread: its ID, its name, its state (`R` running, `S` sleeping, `D` waiting
/// for disk), and its kernel wait channel.
fn thread_dump() -> String {
    let mut text = String::new();
    let tasks = std::fs::read_dir("/proc/self/task").into_iter().flatten();
    for task in tasks.flatten() {
        let read = |name| std::fs::read_to_string(task.path().join(name)).unwrap_or_default();
        let name = read("comm");
        let stat = read("stat");
        let wchan = read("wchan");
        // The state follows the name, which is in parentheses and may contain any character.
        let state = stat.rsplit(')').next().unwrap_or_default().trim_start();
        let number = task.file_name();
        // Writing to a string does not fail.
        let _ = writeln!(
            text,
            "thread {} {} [{}] {wchan}",
            number.display(),
            name.trim_end(),
            state.get(..1).unwrap_or("?"),
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_thread_is_shown_with_its_state() {
        let (hold, held) = std::sync::mpsc::channel::<()>();
        let thread = std::thread::Builder::new().name("a) b".into());
        let thread = thread.spawn(move || held.recv()).unwrap();
        let shown = |text: &str| {
            let mut lines = text.lines();
            lines.any(|line| line.contains(" a) b [") && line.starts_with("thread "))
        };
        // The new thread sets its own name, so wait for it.
        while !shown(&thread_dump()) {
            std::thread::yield_now();
        }
        drop(hold);
        assert!(thread.join().unwrap().is_err());
    }
}
