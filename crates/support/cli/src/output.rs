//! Standard output and standard error of a command.

use std::io::{self, IsTerminal as _, Write};
use std::sync::Arc;

use primitives::Mutex;
use signal_hook::consts::SIGPIPE;

/// Standard output or standard error of a command. Clones share the destination.
///
/// Standard output is buffered. It is flushed when the buffer is full, before any write to standard
/// error, and when the command finishes. Call `flush` before waiting for an event, a signal or
/// another process's output.
///
/// A closed pipe terminates the process silently, as `SIGPIPE` does.
#[derive(Clone)]
pub struct Output {
    sink: Arc<Mutex<Sink>>,
    /// A sink that is flushed before each write to this one, to preserve ordering.
    flush_first: Option<Arc<Mutex<Sink>>>,
}

struct Sink {
    target: Target,
    pending: Vec<u8>,
    limit: usize,
}

enum Target {
    Stdout,
    Stderr,
    /// A writer that stands in for a standard stream.
    Relay {
        writer: Box<dyn Write + Send>,
        is_terminal: bool,
    },
    /// Captures the output, for tests.
    Memory(Vec<u8>),
}

const STDOUT_BUFFER_BYTES: usize = 64 << 10;

impl Output {
    /// Returns the standard output and standard error of this process.
    pub fn standard() -> (Self, Self) {
        Self::pair(Target::Stdout, Target::Stderr)
    }

    /// Returns two in-memory outputs, to be read with [`Output::written`].
    pub fn memory() -> (Self, Self) {
        Self::pair(Target::Memory(Vec::new()), Target::Memory(Vec::new()))
    }

    /// Returns an unbuffered output that passes each write to `writer`, which relays it to this
    /// output's destination.
    #[must_use]
    pub fn relayed_by(&self, writer: impl Write + Send + 'static) -> Self {
        let target = Target::Relay {
            writer: Box::new(writer),
            is_terminal: self.is_terminal(),
        };
        let sink = Sink {
            target,
            pending: Vec::new(),
            limit: 0,
        };
        Self {
            sink: Arc::new(Mutex::new(sink)),
            flush_first: None,
        }
    }

    fn pair(out: Target, err: Target) -> (Self, Self) {
        let sink = |target, limit| {
            let pending = Vec::new();
            Arc::new(Mutex::new(Sink {
                target,
                pending,
                limit,
            }))
        };
        let out = sink(out, STDOUT_BUFFER_BYTES);
        let err = Self {
            sink: sink(err, 0),
            flush_first: Some(out.clone()),
        };
        let out = Self {
            sink: out,
            flush_first: None,
        };
        (out, err)
    }

    /// Returns whether a person reads this output on a terminal.
    pub fn is_terminal(&self) -> bool {
        match self.sink.lock().target {
            Target::Stdout => io::stdout().is_terminal(),
            Target::Stderr => io::stderr().is_terminal(),
            Target::Relay { is_terminal, .. } => is_terminal,
            Target::Memory(_) => false,
        }
    }

    /// Returns what was written to an in-memory output since the last call.
    pub fn written(&self) -> Vec<u8> {
        let mut sink = self.sink.lock();
        let mut all = match &mut sink.target {
            Target::Memory(bytes) => std::mem::take(bytes),
            Target::Stdout | Target::Stderr | Target::Relay { .. } => Vec::new(),
        };
        all.append(&mut sink.pending);
        all
    }
}

impl std::fmt::Debug for Output {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Output").finish_non_exhaustive()
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        if let Some(flush_first) = &self.flush_first {
            flush_first.lock().flush()?;
        }
        let mut sink = self.sink.lock();
        if sink.pending.len() + bytes.len() > sink.limit {
            sink.flush()?;
        }
        if bytes.len() >= sink.limit {
            return sink.target.write(bytes);
        }
        sink.pending.extend_from_slice(bytes);
        Ok(())
    }

    /// Formats first, so that each `writeln!` is a single write.
    fn write_fmt(&mut self, arguments: std::fmt::Arguments<'_>) -> io::Result<()> {
        match arguments.as_str() {
            Some(text) => self.write_all(text.as_bytes()),
            None => self.write_all(arguments.to_string().as_bytes()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.sink.lock().flush()
    }
}

impl Sink {
    fn flush(&mut self) -> io::Result<()> {
        let written = self.target.write(&self.pending);
        self.pending.clear();
        written
    }
}

impl Target {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let written = match self {
            Self::Stdout => write_now(&mut io::stdout().lock(), bytes),
            Self::Stderr => write_now(&mut io::stderr().lock(), bytes),
            Self::Relay { writer, .. } => write_now(writer, bytes),
            Self::Memory(all) => all.write_all(bytes),
        };
        match written {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                // Terminates the process. SIGPIPE is ignored until here, because a lost network
                // connection must not be fatal.
                crate::signals::terminate(SIGPIPE)
            }
            written => written,
        }
    }
}

fn write_now(target: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    target.write_all(bytes)?;
    target.flush()
}
