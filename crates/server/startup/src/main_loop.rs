//! The server's main loop, from the configuration to the exit code.

use std::net::IpAddr;
use std::sync::mpsc::{Receiver, channel};

use config::Config;
use process::{Event, RESERVED_FILES, SignalWatch, StartError, reraise_signal};
use signal_hook::consts::SIGINT;

use super::local_address::local_address;
use super::serving::Server;

/// Runs a server until it stops, and returns the exit code. After SIGTERM or SIGINT, the process
/// re-raises that signal instead of returning.
///
/// `record` builds the log line with the whole configuration. It receives the configuration with
/// the initial cluster resolved, whether the member was already initialized, and the source address
/// for peer connections.
pub fn run(config: &Config, record: impl FnOnce(&Config, bool, &str) -> logging::Record) -> i32 {
    let local_address = match check(config) {
        Ok(address) => address,
        Err(error) => return fail(&StartError::Failed(error)),
    };
    let from = local_address.map_or_else(String::new, |address| address.to_string());
    let record = |config: &Config, initialized| record(config, initialized, &from);
    let (sender, events) = channel();
    if config.data_dir_is_default {
        tracing::warn!(
            "data-dir" = %config.data_dir.display(),
            "'data-dir' was empty; using default"
        );
    }
    let signals = SignalWatch::start(sender.clone());
    let server = match Server::start(config.clone(), local_address, record, &sender) {
        Ok(server) => server,
        Err(error) => return fail(&error),
    };
    // Enable graceful shutdown only now: startup may wait for a file lock forever, so until here a
    // signal terminates the process immediately, as in etcd. Startup is crash-safe, so that is
    // harmless.
    match signals {
        Ok(signals) => signals.enable_graceful_shutdown(),
        Err(error) => tracing::error!(%error, "failed to watch for signals"),
    }
    serve(server, &events)
}

/// Runs the configuration checks that are not part of flag parsing. Returns the source address for
/// peer connections, if one is required.
fn check(config: &Config) -> Result<Option<IpAddr>, String> {
    process::select_release(&config.act_as_release)?;
    config.auto_compaction()?;
    Ok(local_address(config))
}

/// Handles events until one stops the server, and returns the exit code.
fn serve(mut server: Server, events: &Receiver<Event>) -> i32 {
    loop {
        let event = events
            .recv()
            .unwrap_or_else(|_| Event::Fatal(StartError::Failed("all threads have exited".into())));
        match event {
            Event::Published | Event::Leaderless => {
                if let Err(error) = server.serve_clients() {
                    let error = error.to_string();
                    std::mem::forget(server);
                    return fail(&StartError::Fatal {
                        message: "listener failed",
                        error,
                    });
                }
                if matches!(event, Event::Published) {
                    server.announce();
                } else {
                    server.log_leaderless();
                }
            }
            Event::Signal(signal) => {
                let name = if signal == SIGINT {
                    "interrupt"
                } else {
                    "terminated"
                };
                tracing::info!(signal = name, "received signal; shutting down");
                server.stop();
                return reraise_signal(signal);
            }
            Event::Removed => {
                server.log_removed();
                server.stop();
                return 0;
            }
            // Nothing more may be written to disk, so skip the destructors that would flush and
            // close files.
            Event::Fatal(error) => {
                std::mem::forget(server);
                return fail(&error);
            }
        }
    }
}

/// Logs a fatal error and returns the exit code.
fn fail(error: &StartError) -> i32 {
    if let StartError::Discovery {
        token, endpoints, ..
    } = error
    {
        tracing::warn!(
            "discovery-token" = token,
            "discovery-endpoints" = %logging::Json(endpoints),
            error = error.cause(),
            "{}",
            error.message()
        );
        tracing::warn!("do not reuse discovery token; generate a new one to bootstrap a cluster");
        return error.exit_code();
    }
    if let StartError::FileLimitTooLow { limit } = error {
        let record = logging::Record::new(logging::Level::Fatal, error.message().to_owned());
        let record = record.field("limit", *limit);
        logging::emit(&record.field("recommended-limit", RESERVED_FILES));
        return error.exit_code();
    }
    let level = if error.exit_code() == 1 {
        logging::Level::Fatal
    } else {
        logging::Level::Panic
    };
    let record = logging::Record::new(level, error.message().to_owned());
    logging::emit(&record.field("error", error.cause().to_owned()));
    error.exit_code()
}
