//! Spool: a thread that writes one standard stream of a long-running command.
//!
//! A write to a full pipe or a paused terminal blocks. On the runtime's only thread, that would also
//! stop renewals, watches and the handling of signals.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::sync::mpsc;
use std::time::Duration;

use tokio::sync::watch;

use crate::print::Buffer;

/// Unwritten bytes from which further messages are dropped.
const MAX_UNWRITTEN_BYTES: u64 = 4 << 20;
/// Unwritten bytes from which [`Spool::send`] waits.
const SEND_WINDOW_BYTES: u64 = 64 << 10;
/// How long a message waits for an idle stream. Unless the stream blocks, the message thus precedes
/// whatever the command does next, such as writing to the other stream or starting a child.
const MESSAGE_WAIT: Duration = Duration::from_millis(100);
/// Time between two writes to a full stream that another process has made non-blocking.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// The queue of a stream. Clones share it.
///
/// [`Write`] is for messages such as log lines: it never fails, and drops a whole message
/// if the queue is full. [`Spool::send`] is for data that must not be lost.
#[derive(Clone)]
pub struct Spool {
    queue: mpsc::Sender<Chunk>,
    progress: watch::Sender<Progress>,
}

type Print = Box<dyn FnOnce(&mut Buffer) + Send>;

struct Chunk {
    print: Print,
    /// The size of the data that `print` holds, in bytes.
    bytes: u64,
    /// Dropped after the write.
    waiter: Option<mpsc::Sender<()>>,
}

#[derive(Default)]
struct Progress {
    queued_bytes: u64,
    /// Bytes whose write has succeeded or failed.
    finished_bytes: u64,
    first_error: Option<io::Error>,
}

impl Progress {
    fn unwritten_bytes(&self) -> u64 {
        self.queued_bytes - self.finished_bytes
    }
}

impl Spool {
    /// Starts the spools of standard output and standard error. If both lead to the same file, they
    /// share a spool, which keeps their lines in order.
    pub fn standard() -> io::Result<(Self, Self)> {
        let out = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let err = File::from(io::stderr().as_fd().try_clone_to_owned()?);
        let id = |file: &File| file.metadata().ok().map(|it| (it.dev(), it.ino()));
        if id(&out) == id(&err) {
            let both = Self::start(out)?;
            return Ok((both.clone(), both));
        }
        Ok((Self::start(out)?, Self::start(err)?))
    }

    fn start(stream: impl Write + Send + 'static) -> io::Result<Self> {
        let (queue, queued) = mpsc::channel::<Chunk>();
        let progress = watch::Sender::<Progress>::default();
        let reported = progress.clone();
        let mut out = Buffer::new(Blocking(stream));
        let write = move || {
            for Chunk {
                print,
                bytes,
                waiter,
            } in queued
            {
                print(&mut out);
                let error = out.flush().err();
                reported.send_modify(|progress| {
                    progress.finished_bytes += bytes;
                    progress.first_error = progress.first_error.take().or(error);
                });
                drop(waiter);
            }
        };
        let thread = std::thread::Builder::new().name("output".to_owned());
        thread.spawn(write)?;
        Ok(Self { queue, progress })
    }

    /// Queues data of about this many `bytes` once there is room. The spool's thread formats it with
    /// `print`, and writes as it goes. Fails if an earlier write has failed.
    pub async fn send(
        &self,
        bytes: usize,
        print: impl FnOnce(&mut Buffer) + Send + 'static,
    ) -> io::Result<()> {
        self.wait_for(|it| it.unwritten_bytes() < SEND_WINDOW_BYTES)
            .await?;
        self.push(bytes, Box::new(print), None);
        Ok(())
    }

    /// Waits until everything that is queued now has been written. Fails if any write has failed.
    pub async fn written(&self) -> io::Result<()> {
        let end = self.progress.borrow().queued_bytes;
        self.wait_for(|it| it.finished_bytes >= end).await
    }

    async fn wait_for(&self, condition: impl FnMut(&Progress) -> bool) -> io::Result<()> {
        let mut changes = self.progress.subscribe();
        let progress = changes
            .wait_for(condition)
            .await
            .map_err(io::Error::other)?;
        let Some(error) = &progress.first_error else {
            return Ok(());
        };
        let code = error.raw_os_error();
        Err(code.map_or_else(|| error.kind().into(), io::Error::from_raw_os_error))
    }

    fn push(&self, bytes: usize, print: Print, waiter: Option<mpsc::Sender<()>>) {
        // Progress is counted in bytes, so a chunk without any would go unnoticed.
        let bytes = bytes.max(1) as u64;
        self.progress.send_modify(|it| it.queued_bytes += bytes);
        // The thread runs for as long as there is a sender.
        let _ = self.queue.send(Chunk {
            print,
            bytes,
            waiter,
        });
    }
}

impl Write for Spool {
    fn write(&mut self, message: &[u8]) -> io::Result<usize> {
        let unwritten = self.progress.borrow().unwritten_bytes();
        let text = message.to_vec();
        let print = Box::new(|out: &mut Buffer| out.push(text));
        if unwritten == 0 {
            let (waiter, written) = mpsc::channel();
            self.push(message.len(), print, Some(waiter));
            let _ = written.recv_timeout(MESSAGE_WAIT);
        } else if unwritten < MAX_UNWRITTEN_BYTES {
            self.push(message.len(), print, None);
        }
        Ok(message.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A stream with the default behaviour of a pipe: a write waits while it is full, and terminates
/// the process once it is closed.
struct Blocking<W>(W);

impl<W: Write> Write for Blocking<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        loop {
            let result = self.0.write(bytes);
            match result.as_ref().map_err(io::Error::kind) {
                Err(io::ErrorKind::WouldBlock) => std::thread::sleep(RETRY_INTERVAL),
                Err(io::ErrorKind::BrokenPipe) => cli::signals::terminate(libc::SIGPIPE),
                _ => return result,
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_full_spool_drops_messages_and_delays_data() {
        let (mut reader, writer) = io::pipe().unwrap();
        let mut spool = Spool::start(writer).unwrap();
        let filler = vec![b'.'; MAX_UNWRITTEN_BYTES as usize];
        spool.write_all(&filler).unwrap();
        spool.write_all(b"message").unwrap();
        assert!(
            spool
                .send(4, |out| out.push("data"))
                .now_or_never()
                .is_none()
        );
        drop(spool);
        assert_eq!(reader.read_to_end(&mut Vec::new()).unwrap(), filler.len());
    }

    #[tokio::test]
    async fn a_failed_write_fails_data_but_no_message() {
        let mut spool = Spool::start(io::Cursor::new([0; 1])).unwrap();
        spool.write_all(b"too long").unwrap();
        spool.written().await.unwrap_err();
        spool.write_all(b"message").unwrap();
        spool.send(4, |out| out.push("data")).await.unwrap_err();
    }
}
