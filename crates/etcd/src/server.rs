//! The server as a process: signals, the file limit, systemd and exit codes.

use std::pin::pin;

use bootstrap::StartError;
use config::{Config, Version};
use process::{RESERVED_FILES, SignalWatch, reraise_signal};
use signal_hook::consts::SIGINT;
use stele::StopReason;
use stele::standalone::{self, Hooks};
use tokio::sync::mpsc;

/// Runs a server until it stops, and returns the exit code. After SIGTERM or SIGINT, the process
/// re-raises that signal instead of returning.
pub fn run(config: Config, version: Version<'static>) -> i32 {
    // The server reports a limit that is still too low.
    let _ = process::raise_limit();
    let (sender, signals) = mpsc::channel(1);
    let idles_at_start = config.auto_join || config.maintenance_mode;
    // Signals after the first are ignored.
    let watch = SignalWatch::start(idles_at_start, move |signal| _ = sender.try_send(signal));
    let hooks = Hooks {
        // Startup may wait for a file lock forever, so until here a signal terminates the process
        // immediately, as in etcd. Startup is crash-safe, so that is harmless.
        started: Box::new(|| match watch {
            Ok(watch) => watch.enable_graceful_shutdown(),
            Err(error) => tracing::error!(%error, "failed to watch for signals"),
        }),
        ready: process::notify_ready,
        fatal: exit,
    };
    let served = tokio::runtime::Builder::new_current_thread()
        .build()
        .map_err(|error| error.to_string())
        .and_then(|runtime| {
            let served = runtime.block_on(serve(config, version, hooks, signals));
            served.map_err(|error| error.to_string())
        });
    served.unwrap_or_else(|error| exit(&StartError::Failed(error)))
}

/// Serves until a signal or the member's removal. Failures exit the process through [`exit`].
async fn serve(
    config: Config,
    version: Version<'static>,
    hooks: Hooks,
    mut signals: mpsc::Receiver<i32>,
) -> Result<i32, stele::Error> {
    let ready = hooks.ready;
    let fatal = hooks.fatal;
    let mut server = standalone::start(config.clone(), version, hooks).await?;
    loop {
        let reason = tokio::select! {
            Some(signal) = signals.recv() => return Ok(shut_down(&server, signal).await),
            reason = server.stopped() => reason,
        };
        // With `--auto-join`, a removed member that must stay out idles, and does not stop.
        if reason != StopReason::Removed || !config.auto_join {
            return Ok(0);
        }
        tracing::warn!("this member was removed while it was down; starting over to join again");
        let started = Box::new(|| {});
        let hooks = Hooks {
            started,
            ready,
            fatal,
        };
        // Pinned here, because dropping it would wait for the start before the signal is raised.
        let mut starting = pin!(standalone::start(config.clone(), version, hooks));
        server = tokio::select! {
            biased;
            server = &mut starting => server?,
            Some(signal) = signals.recv() => std::process::exit(reraise_signal(signal)),
        };
    }
}

/// Shuts the server down gracefully, and ends the process with `signal`.
async fn shut_down(server: &stele::Server, signal: i32) -> i32 {
    let name = if signal == SIGINT {
        "interrupt"
    } else {
        "terminated"
    };
    tracing::info!(signal = name, "received signal; shutting down");
    match server.shutdown().await {
        StopReason::Removed => 0,
        _ => reraise_signal(signal),
    }
}

/// Logs a fatal error and exits, without running the destructors that would write to the disk.
pub fn exit(error: &StartError) -> ! {
    log_fatal(error);
    crate::hints::explain(error.cause());
    logging::flush();
    std::process::exit(error.exit_code())
}

fn log_fatal(error: &StartError) {
    let level = if error.exit_code() == 1 {
        logging::Level::Fatal
    } else {
        logging::Level::Panic
    };
    let record = logging::Record::new(level, error.message().to_owned());
    match error {
        StartError::Discovery {
            token, endpoints, ..
        } => {
            tracing::warn!(
                "discovery-token" = token,
                "discovery-endpoints" = %logging::Json(endpoints),
                error = error.cause(),
                "{}",
                error.message()
            );
            tracing::warn!(
                "do not reuse discovery token; generate a new one to bootstrap a cluster"
            );
        }
        StartError::FileLimitTooLow(error) => {
            let record = record.field("limit", error.limit);
            logging::emit(&record.field("recommended-limit", RESERVED_FILES));
        }
        _ => logging::emit(&record.field("error", error.cause().to_owned())),
    }
}
