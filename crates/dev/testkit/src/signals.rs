//! Signal dispositions of child processes, independent of how the tests were started.

use std::sync::{Arc, Once};

use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT};

/// Makes children start with the default action for the signals that this process ignores.
///
/// A shell starts background jobs with SIGINT and SIGQUIT ignored, and `nohup` ignores SIGHUP. Children inherit an ignored
/// signal but not a handler, so a handler that does nothing changes only what they get.
///
/// # Panics
/// When a handler cannot be installed.
pub fn reset_for_children() {
    static RESET: Once = Once::new();
    RESET.call_once(|| {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        let ignored = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
        for signal in [SIGHUP, SIGINT, SIGQUIT] {
            if ignored.is_some_and(|ignored| ignored & (1 << (signal - 1)) != 0) {
                signal_hook::flag::register(signal, Arc::default()).expect("a signal handler");
            }
        }
    });
}
