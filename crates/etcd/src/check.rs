//! `--check-config` as a process: its log outputs, its report and its exit code.

use std::io::Write as _;

use logging::Level;

const REPORT: &str = "\
The configuration and the files that it names are valid for this user.
Not checked: the member's data, whether its ports are free, its peers, and a remote backup store.";

const NO_SETTINGS: &str = "\
No flag or ETCD_ variable is set, so only the defaults were checked, and not the settings of a service.
To check those, load them first: set -a; . /etc/default/etcd";

/// Returns whether `--check-config` is the only input.
fn has_no_settings() -> bool {
    let mut names = std::env::vars_os().map(|(name, _)| name);
    std::env::args_os().len() == 2 && !names.any(|it| it.as_encoded_bytes().starts_with(b"ETCD_"))
}

/// Checks the configuration, and returns the exit code. Warnings and errors go to standard error,
/// as a start would log them.
pub fn run(start: &config::Start) -> i32 {
    if let Err(error) = logging::check_outputs(&start.config.logging) {
        let failure = config::failure_records(&error.to_string());
        failure.iter().for_each(logging::emit);
        return 1;
    }
    logging::set_level(Level::Warn);
    start.early.iter().for_each(logging::emit);
    start.late.iter().for_each(logging::emit);
    // The check reports a limit that is still too low.
    let _ = process::raise_limit();
    if let Err(error) = stele::standalone::check_config(&start.config) {
        crate::server::exit(&error);
    }
    logging::flush();
    let report = if has_no_settings() {
        NO_SETTINGS
    } else {
        REPORT
    };
    // The exit code has the result, also if standard output is closed.
    let _ = writeln!(std::io::stdout(), "{report}");
    0
}
