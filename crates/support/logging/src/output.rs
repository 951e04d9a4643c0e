//! Log outputs: files, standard streams and the journal.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt as _;
use std::time::Instant;

use go_compat::os_error;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::journal::Journal;
use crate::queue::{self, Line, Queue};
use crate::rotate::RotatingFile;
use crate::{Config, Error, Format, Level, Record, Target, format};

/// An open log target. Each line is one `write(2)`, so lines from different processes do not
/// interleave.
#[derive(Debug)]
pub(crate) struct Output {
    queue: Queue,
    journal: bool,
}

#[derive(Debug)]
enum Sink {
    Plain(File),
    Rotating(RotatingFile),
    Journal(Journal),
}

struct Writer {
    sink: Sink,
    format: Format,
}

impl Output {
    pub(crate) fn open(target: &Target, format: Format) -> Result<Self, Error> {
        let sink = match target {
            Target::Stderr => Sink::Plain(duplicate(io::stderr())?),
            Target::Stdout => Sink::Plain(duplicate(io::stdout())?),
            Target::Journal => Sink::Journal(Journal::connect()?),
            Target::File(path) => {
                let file = OpenOptions::new()
                    .append(true)
                    .create(true)
                    .mode(0o666)
                    .open(path);
                Sink::Plain(file.map_err(|e| open_error(path, &e))?)
            }
            Target::Rotating(path, rotation) => {
                let file = RotatingFile::open(path.clone(), *rotation);
                Sink::Rotating(file.map_err(|e| open_error(path, &e))?)
            }
        };
        let journal = matches!(sink, Sink::Journal(_));
        let queue = Queue::start(Writer { sink, format }).map_err(|e| Error::Open {
            name: "log writer thread".to_owned(),
            cause: os_error(&e),
        })?;
        Ok(Self { queue, journal })
    }

    /// Returns whether this output is the journal, which does its own rate limiting.
    pub(crate) fn is_journal(&self) -> bool {
        self.journal
    }

    /// Queues a line, which must end with a newline.
    pub(crate) fn write(&self, record: &Record, line: &str) {
        let head = Record {
            level: record.level,
            logger: record.logger,
            caller: record.caller,
            message: "".into(),
            fields: Vec::new(),
        };
        let text = line.to_owned();
        self.queue.push(Line { text, head });
    }

    /// Waits until all lines are written or `deadline` passes.
    pub(crate) fn flush(&self, deadline: Instant) {
        self.queue.flush(deadline);
    }
}

/// Fails if an output of `config` cannot be opened. Creates and writes nothing.
pub fn check_outputs(config: &Config) -> Result<(), Error> {
    for target in &config.targets {
        match target {
            Target::Stderr | Target::Stdout => {}
            Target::Journal => drop(Journal::connect()?),
            Target::File(path) => {
                let checked = disk::check_writable_file(path, disk::check_writable_dir);
                checked.map_err(|e| open_error(path, &e))?;
            }
            Target::Rotating(path, _) => {
                let checked = disk::check_writable_file(path, disk::check_creatable_dir);
                checked.map_err(|e| open_error(path, &e))?;
            }
        }
    }
    Ok(())
}

impl queue::Write for Writer {
    fn write(&mut self, line: &Line) {
        let _ = match &mut self.sink {
            Sink::Plain(file) => file.write_all(line.text.as_bytes()),
            Sink::Rotating(file) => file.write_line(line.text.as_bytes()),
            Sink::Journal(journal) => journal.send(&line.head, line.text.trim_end_matches('\n')),
        };
    }

    fn report_dropped(&mut self, count: u64) {
        let message = "the log's output was stuck; lines are missing here";
        let record = Record::new(Level::Warn, message).field("missing-lines", count);
        let mut text = String::new();
        format::line(
            &mut text,
            self.format,
            &record,
            Timestamp::now(),
            &TimeZone::system(),
        );
        self.write(&Line { text, head: record });
    }
}

/// Duplicates a standard stream's descriptor, to bypass the standard library's line buffering.
fn duplicate(stream: impl AsFd) -> Result<File, Error> {
    let fd: io::Result<OwnedFd> = stream.as_fd().try_clone_to_owned();
    fd.map(File::from).map_err(|e| Error::Open {
        name: "stderr".to_owned(),
        cause: os_error(&e),
    })
}

fn open_error(path: &std::path::Path, error: &io::Error) -> Error {
    Error::Open {
        name: path.display().to_string(),
        cause: os_error(error),
    }
}
