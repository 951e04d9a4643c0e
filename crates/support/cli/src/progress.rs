//! Progress reporting for long operations, as a bar or as log lines.

#![allow(clippy::disallowed_methods)] // The clock only limits how often progress is shown.

use std::io::{IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use primitives::Mutex;

use crate::Output;

/// Minimum interval between redraws of the bar.
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);
/// Interval between log lines when standard error is not a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(5);
/// Width of the bar in characters, chosen so that the whole line fits in 80 columns.
const BAR_WIDTH: usize = 20;

type Log = dyn Fn(&Step) + Send + Sync;

/// A progress indicator: a bar if standard error is a terminal, and log lines otherwise. Short
/// operations show nothing. Dropping it erases the bar.
pub struct Progress {
    err: Output,
    log: Option<Box<Log>>,
    started: Instant,
    state: Mutex<State>,
}

/// The progress of one step.
#[derive(Clone, Copy, Debug)]
pub struct Step {
    /// Name of the step.
    pub what: &'static str,
    /// Amount completed.
    pub done: u64,
    /// Total amount.
    pub total: u64,
    /// Formats an amount.
    pub unit: fn(u64) -> String,
}

struct State {
    step: Step,
    last_shown: Instant,
    is_drawn: bool,
}

impl Progress {
    /// Starts the step `what`. `log` writes a log line if standard error is not a terminal.
    pub fn new(
        err: Output,
        what: &'static str,
        total: u64,
        unit: fn(u64) -> String,
        log: impl Fn(&Step) + Send + Sync + 'static,
    ) -> Self {
        let now = Instant::now();
        let is_terminal = std::io::stderr().is_terminal();
        Self {
            err,
            log: (!is_terminal).then(|| Box::new(log) as Box<Log>),
            started: now,
            state: Mutex::new(State {
                step: Step {
                    what,
                    done: 0,
                    total,
                    unit,
                },
                last_shown: now,
                is_drawn: false,
            }),
        }
    }

    /// Reports the total amount completed so far. Cheap, since most calls print nothing.
    pub fn reached(&self, done: u64) {
        let mut state = self.state.lock();
        state.step.done = done.min(state.step.total);
        let interval = if self.log.is_none() {
            REDRAW_INTERVAL
        } else {
            LOG_INTERVAL
        };
        if state.last_shown.elapsed() < interval {
            return;
        }
        state.last_shown = Instant::now();
        if let Some(log) = &self.log {
            return log(&state.step);
        }
        state.is_drawn = true;
        let bar = state.step.bar(self.started.elapsed());
        // A failure to write to standard error cannot be reported.
        let _ = write!(self.err.clone(), "\r{bar}\x1b[K");
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        let state = self.state.get_mut();
        if state.is_drawn {
            // A failure to write to standard error cannot be reported.
            let _ = self.err.write_all(b"\r\x1b[K");
        }
    }
}

impl std::fmt::Debug for Progress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Progress").finish_non_exhaustive()
    }
}

impl Step {
    /// Returns the completed percentage.
    pub fn percent(&self) -> u64 {
        (u128::from(self.done) * 100 / u128::from(self.total.max(1))) as u64
    }

    fn bar(&self, elapsed: Duration) -> String {
        let full =
            (u128::from(self.done) * BAR_WIDTH as u128 / u128::from(self.total.max(1))) as usize;
        let rate = self.done as f64 / elapsed.as_secs_f64().max(0.001);
        let left = ((self.total - self.done) as f64 / rate.max(1e-9)).ceil() as u64;
        let left = match left {
            0..100 => format!("{left}s"),
            100..6000 => format!("{}m", left.div_ceil(60)),
            6000..360_000 => format!("{}h", left.div_ceil(3600)),
            _ => "?".to_owned(),
        };
        format!(
            "{} [{:-<BAR_WIDTH$}] {:3}%  {} of {}  {left} left",
            self.what,
            "#".repeat(full),
            self.percent(),
            (self.unit)(self.done),
            (self.unit)(self.total),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bar_shows_progress_and_remaining_time() {
        let bar = |total, done, seconds| {
            let step = Step {
                what: "copying",
                done,
                total,
                unit: go_compat::human_bytes,
            };
            step.bar(Duration::from_secs(seconds))
        };
        assert_eq!(
            bar(2_000_000_000, 500_000_000, 1),
            "copying [#####---------------]  25%  500 MB of 2.0 GB  3s left"
        );
        assert!(bar(1_000_000, 100_000, 20).ends_with("3m left"));
        assert!(bar(0, 0, 0).contains("  0%"));
        assert!(bar(5, 0, 9).ends_with("? left"));
    }
}
