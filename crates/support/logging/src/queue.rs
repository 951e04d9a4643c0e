//! Bounded line queue that decouples logging from a slow or stuck output.

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use primitives::{Condvar, Mutex, MutexGuard};

use crate::{Level, Record};

/// Maximum size of the queued lines. The busiest servers log a few hundred kilobytes per second.
const MAX_QUEUED_BYTES: usize = 8 << 20;

/// A rendered line, including its newline, and its metadata.
#[derive(Debug)]
pub(crate) struct Line {
    pub(crate) text: String,
    /// The level and caller, without message or fields.
    pub(crate) head: Record,
}

/// Writes lines on a dedicated thread, so that callers never block on the output. When the queue is
/// full, new lines are dropped and counted.
#[derive(Debug)]
pub(crate) struct Queue(Arc<QueueInner>);

#[derive(Debug, Default)]
struct QueueInner {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    lines: VecDeque<Line>,
    bytes: usize,
    /// Lines dropped because the queue was full, and not yet reported.
    dropped: u64,
    /// Whether the writer thread has taken a line that it has not finished writing.
    writing: bool,
    closed: bool,
}

/// The output that the writer thread writes to.
pub(crate) trait Write: Send + 'static {
    /// Writes one line. Errors are ignored, because they cannot be reported anywhere.
    fn write(&mut self, line: &Line);
    /// Reports that `count` lines were dropped.
    fn report_dropped(&mut self, count: u64);
}

impl Queue {
    pub(crate) fn start(output: impl Write) -> std::io::Result<Self> {
        let shared = Arc::new(QueueInner::default());
        let own = Arc::clone(&shared);
        thread::Builder::new()
            .name("log-writer".to_owned())
            .spawn(move || own.run(output))?;
        Ok(Self(shared))
    }

    /// Queues a line without blocking. Lines at level `panic` or `fatal` are kept even if the queue
    /// is full.
    pub(crate) fn push(&self, line: Line) {
        let mut state = self.0.state.lock();
        let full = !state.lines.is_empty() && state.bytes + line.text.len() > MAX_QUEUED_BYTES;
        if full && line.head.level < Level::Panic {
            state.dropped += 1;
            return;
        }
        state.bytes += line.text.len();
        state.lines.push_back(line);
        drop(state);
        self.0.changed.notify_all();
    }

    /// Waits until everything is written or `deadline` passes.
    pub(crate) fn flush(&self, deadline: Instant) {
        let mut state = self.0.state.lock();
        while state.writing || !state.lines.is_empty() {
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return;
            }
            state = self.0.wait(state, remaining);
        }
    }
}

impl Drop for Queue {
    /// Lets the writer thread exit once it has written the queued lines.
    fn drop(&mut self) {
        self.0.state.lock().closed = true;
        self.0.changed.notify_all();
    }
}

impl QueueInner {
    fn wait<'a>(&self, state: MutexGuard<'a, State>, limit: Duration) -> MutexGuard<'a, State> {
        let waited = self.changed.wait_timeout(state, limit);
        waited.0
    }

    fn run(&self, mut output: impl Write) {
        const IDLE_WAIT: Duration = Duration::from_hours(1);
        let mut state = self.state.lock();
        loop {
            let Some(line) = state.lines.pop_front() else {
                state.writing = false;
                self.changed.notify_all();
                if state.closed {
                    return;
                }
                state = self.wait(state, IDLE_WAIT);
                continue;
            };
            state.writing = true;
            drop(state);
            output.write(&line);
            state = self.state.lock();
            // Count the line until it is written, so that a stuck output cannot exceed the limit.
            state.bytes -= line.text.len();
            if state.lines.is_empty() && state.dropped > 0 {
                let count = std::mem::take(&mut state.dropped);
                drop(state);
                output.report_dropped(count);
                state = self.state.lock();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    /// An output that writes one line for each permit it receives.
    struct Gate {
        permissions: Receiver<()>,
        written: Sender<String>,
    }

    impl Write for Gate {
        fn write(&mut self, line: &Line) {
            let _ = self.permissions.recv();
            self.written.send(line.text.clone()).unwrap();
        }

        fn report_dropped(&mut self, count: u64) {
            self.written.send(format!("{count} missing")).unwrap();
        }
    }

    fn line(level: Level, text: String) -> Line {
        let head = Record::new(level, "");
        Line { text, head }
    }

    #[test]
    fn stuck_output_drops_and_counts_lines_then_recovers() {
        let (permit, permissions) = channel();
        let (written, lines) = channel();
        let queue = Queue::start(Gate {
            permissions,
            written,
        })
        .unwrap();
        let text = |n: usize| format!("{n}{}", "x".repeat(MAX_QUEUED_BYTES / 10));
        for n in 0..30 {
            queue.push(line(Level::Info, text(n)));
        }
        queue.push(line(Level::Fatal, "last words".to_owned()));
        let start = Instant::now();
        queue.flush(start + Duration::from_millis(20));
        assert!(start.elapsed() >= Duration::from_millis(20));
        drop(permit); // unblocks all writes
        queue.flush(Instant::now() + Duration::from_mins(1));
        queue.push(line(Level::Info, "after".to_owned()));
        drop(queue);
        let lines: Vec<String> = lines.iter().collect();
        let kept = lines.len() - 3;
        assert!((8..=10).contains(&kept), "{kept}");
        assert!((0..kept).all(|n| lines[n] == text(n)));
        let report_dropped = format!("{} missing", 30 - kept);
        assert_eq!(lines[kept..], ["last words", &report_dropped, "after"]);
    }
}
