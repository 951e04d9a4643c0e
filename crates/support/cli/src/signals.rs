//! Termination by signal, also for PID 1 of a container, to which the kernel applies no default
//! action.

use std::sync::atomic::{AtomicBool, Ordering};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::low_level;

/// The exit code of a Go program after a signal that cannot kill it.
const INIT_EXIT_CODE: i32 = 2;

/// Whether the command has its own handlers for SIGINT and SIGTERM.
static IS_HANDLED: AtomicBool = AtomicBool::new(false);

fn is_init() -> bool {
    std::process::id() == 1
}

/// Makes SIGINT and SIGTERM terminate PID 1 like any other process.
pub(crate) fn install_default_actions() {
    if is_init() {
        terminate_unless_handled();
    }
}

fn terminate_unless_handled() {
    for signal in [SIGINT, SIGTERM] {
        let action = move || {
            if !IS_HANDLED.load(Ordering::SeqCst) {
                terminate(signal);
            }
        };
        // SAFETY: the action only loads an atomic and calls `terminate`, which is async-signal-safe.
        // Registration fails only for signals that cannot be caught.
        let _ = unsafe { low_level::register(signal, action) };
    }
}

/// Leaves SIGINT and SIGTERM to the handlers that the command has just installed.
pub fn take_over() {
    IS_HANDLED.store(true, Ordering::SeqCst);
}

/// Ends [`take_over`]: SIGINT and SIGTERM terminate the process again.
pub fn hand_back() {
    if IS_HANDLED.swap(false, Ordering::SeqCst) {
        terminate_unless_handled();
    }
}

/// Terminates the process as `signal` does by default. It is async-signal-safe.
pub fn terminate(signal: i32) -> ! {
    if !is_init() {
        // This returns only for a signal that does not terminate.
        let _ = low_level::emulate_default_handler(signal);
    }
    low_level::exit(INIT_EXIT_CODE)
}
