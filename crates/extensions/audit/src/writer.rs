//! The `audit` thread, which writes the queue to the output.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use crate::queue::{Batch, Queue};
use crate::{AuditLog, Output};

/// Time between two writes for which no response waits, and between the retries of a failed one.
const FLUSH_INTERVAL: Duration = Duration::from_millis(100);
/// How long a stop waits for an output that hangs.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// The running thread. Dropping this writes the remaining records and stops it.
pub struct Writer {
    queue: Arc<Queue>,
    /// Receives whether the last records were written.
    flushed: Receiver<bool>,
}

impl Writer {
    /// Starts to write the records of `log`.
    pub fn start(log: &AuditLog, mut output: Output) -> io::Result<Self> {
        output.recreate_if_missing()?;
        let (done, flushed) = channel();
        let queue = Arc::clone(&log.queue);
        let mut batch = Batch::default();
        if output.has_partial_line() {
            batch.lines.push('\n');
        }
        let flusher = Flusher {
            queue: Arc::clone(&queue),
            batch,
            written: 0,
            output,
        };
        let subscriber = tracing::dispatcher::get_default(Clone::clone);
        // Not `threads::spawn`: a server waits for the threads of its group, and an output can hang.
        std::thread::Builder::new()
            .name("audit".to_owned())
            .spawn(move || {
                let _subscriber = tracing::dispatcher::set_default(&subscriber);
                done.send(flusher.run())
            })?;
        Ok(Self { queue, flushed })
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.queue.push(&self.queue.record("AuditStopped"));
        self.queue.close();
        if self.flushed.recv_timeout(STOP_TIMEOUT) != Ok(true) {
            tracing::warn!("stopped before the last audit records were written");
        }
    }
}

struct Flusher {
    queue: Arc<Queue>,
    output: Output,
    batch: Batch,
    /// The length of the prefix of `batch` that the output has.
    written: usize,
}

impl Flusher {
    fn run(mut self) -> bool {
        let mut was_failing = false;
        while self.queue.wait_for_work(FLUSH_INTERVAL) {
            let result = self.flush();
            if let Err(error) = &result {
                self.queue.fail(&mut self.batch);
                self.queue.metrics.own.audit_write_failures.inc();
                if !was_failing {
                    tracing::warn!(%error, "failed to write the audit log; retrying");
                }
            } else if was_failing {
                tracing::info!("resumed writing the audit log");
            }
            was_failing = result.is_err();
        }
        self.flush().is_ok()
    }

    /// Completes a batch that has failed before it takes the next. A full disk thus tears no line,
    /// and only the queue drops records.
    fn flush(&mut self) -> io::Result<()> {
        self.write_batch()?;
        self.queue.swap(&mut self.batch);
        self.write_batch()
    }

    fn write_batch(&mut self) -> io::Result<()> {
        let lines = self.batch.lines.as_bytes();
        if lines.is_empty() {
            return Ok(());
        }
        if self.output.recreate_if_missing()? {
            tracing::warn!("the audit log was deleted or moved; continuing in a new file");
            // The old file may have ended within a line.
            let line_end = lines[..self.written]
                .iter()
                .rposition(|&byte| byte == b'\n');
            self.written = line_end.map_or(0, |end| end + 1);
        }
        while self.written < lines.len() {
            match self.output.write(&lines[self.written..])? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                length => self.written += length,
            }
        }
        self.written = 0;
        self.queue.complete(&mut self.batch);
        Ok(())
    }
}
