//! The process-wide logger.

use std::cell::RefCell;
use std::fmt::Write as _;
use std::panic::PanicHookInfo;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use jiff::tz::TimeZone;
use primitives::RwLock;

use crate::output::Output;
use crate::sampler::Sampler;
use crate::subscriber::LogSubscriber;
use crate::{
    Config, Error, Format, Level, Record, Target, Value, format, forward, redact_userinfo,
};

static IS_INSTALLED: AtomicBool = AtomicBool::new(false);

/// The format of the pipeline before any [`reconfigure`], unless it is the default.
static INITIAL_FORMAT: OnceLock<Format> = OnceLock::new();

static LEVEL: AtomicU8 = AtomicU8::new(Level::Info as u8);

static PIPELINE: LazyLock<RwLock<Arc<Pipeline>>> =
    LazyLock::new(|| RwLock::new(Arc::new(Pipeline::initial())));

/// The format, sampler and outputs that a record passes through.
#[derive(Debug)]
struct Pipeline {
    format: Format,
    outputs: Vec<Output>,
    /// `None` with the journal, which does its own rate limiting.
    sampler: Option<Sampler>,
    zone: TimeZone,
}

impl Pipeline {
    fn open(config: &Config) -> Result<Self, Error> {
        let outputs: Vec<Output> = config
            .targets
            .iter()
            .map(|target| Output::open(target, config.format))
            .collect::<Result<_, _>>()?;
        let journal = outputs.iter().any(Output::is_journal);
        Ok(Self {
            format: config.format,
            outputs,
            sampler: (!journal).then(Sampler::new),
            zone: TimeZone::system(),
        })
    }

    /// Returns the pipeline used before configuration. It has no outputs if standard error is
    /// unavailable.
    fn initial() -> Self {
        let mut config = Config::default();
        if let Some(format) = INITIAL_FORMAT.get() {
            config.format = *format;
        }
        Self::open(&config).unwrap_or_else(|_| Self {
            format: Format::Json,
            outputs: Vec::new(),
            sampler: None,
            zone: TimeZone::UTC,
        })
    }

    fn write(&self, record: &Record) {
        thread_local! {
            static LINE: RefCell<String> = const { RefCell::new(String::new()) };
        }
        if self.outputs.is_empty() {
            return;
        }
        let now = Timestamp::now();
        let admit = |sampler: &Sampler| {
            sampler.admit(
                record.level,
                &record.message,
                now.as_second().unsigned_abs(),
            )
        };
        if !self.sampler.as_ref().is_none_or(admit) {
            return;
        }
        LINE.with_borrow_mut(|line| {
            line.clear();
            format::line(line, self.format, record, now, &self.zone);
            for output in &self.outputs {
                output.write(record, line);
                if self.format == Format::Tool {
                    // Command-line tools also print directly, and the order must be preserved.
                    output.flush(Instant::now() + FLUSH_TIMEOUT);
                }
            }
            // Do not retain the buffer of one huge line forever.
            line.shrink_to(16 << 10);
        });
    }
}

/// Installs the global `tracing` subscriber. Until [`reconfigure`] is called, it writes JSON lines
/// at level `info` and above to standard error. A second call does nothing.
///
/// Also installs a panic hook that logs at level `panic` and exits with code 2, as a Go panic does.
pub fn init() {
    IS_INSTALLED.store(true, Ordering::Relaxed);
    if tracing::subscriber::set_global_default(LogSubscriber::All).is_ok() {
        std::panic::set_hook(Box::new(|info| {
            emit(&panic_record(info));
            let trace = std::backtrace::Backtrace::capture();
            print_last(format!("{info}\n{trace}\n"));
            std::process::exit(2);
        }));
    }
}

/// Like [`init`], but in [`Format::Tool`]. Most commands log nothing, so the writer thread is started
/// and the time zone is loaded only for the first line.
pub fn init_for_tool() {
    INITIAL_FORMAT.get_or_init(|| Format::Tool);
    init();
}

/// Returns whether [`init`] was called. It never is in a program that embeds the server.
pub fn is_installed() -> bool {
    IS_INSTALLED.load(Ordering::Relaxed)
}

fn panic_record(info: &PanicHookInfo<'_>) -> Record {
    let message = info.payload_as_str().unwrap_or("panic").to_owned();
    let thread = std::thread::current().name().unwrap_or_default().to_owned();
    let mut source_location = String::new();
    if let Some(location) = info.location() {
        let _ = write!(source_location, "{location}");
    }
    Record::new(Level::Panic, message)
        .field("thread", thread)
        .field("location", source_location)
}

/// Opens the outputs of `config` and switches to them. On an error, nothing changes.
pub fn reconfigure(config: &Config) -> Result<(), Error> {
    let pipeline = Arc::new(Pipeline::open(config)?);
    // The old and the new pipeline may both write to standard error, from separate threads.
    flush();
    *PIPELINE.write() = pipeline;
    set_level(config.level);
    Ok(())
}

/// Sets the minimum level, immediately and for all threads.
pub fn set_level(level: Level) {
    LEVEL.store(level as u8, Ordering::Relaxed);
    tracing::callsite::rebuild_interest_cache();
}

/// Returns the minimum level that is written.
pub fn level() -> Level {
    if !is_installed() {
        return forward::level();
    }
    Level::from_index(LEVEL.load(Ordering::Relaxed))
}

/// Renders a record as a log line, for callers that write it themselves.
pub fn line(record: &Record, format: Format) -> String {
    let mut line = String::new();
    let now = Timestamp::now();
    format::line(&mut line, format, record, now, &TimeZone::system());
    line
}

/// Formats a time like the log's `ts` field.
pub fn timestamp(at: std::time::SystemTime) -> String {
    let mut out = String::new();
    let at = jiff::Timestamp::try_from(at).unwrap_or_default();
    crate::timestamp::push(&mut out, at, &jiff::tz::TimeZone::system());
    out
}

/// How long a flush waits for an output that may be stuck.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// Waits up to three seconds for all queued lines to be written. Call this before the process
/// exits.
pub fn flush() {
    let deadline = Instant::now() + FLUSH_TIMEOUT;
    if LazyLock::get(&PIPELINE).is_some() {
        for output in &current().outputs {
            output.flush(deadline);
        }
    }
    if let Some(Some(output)) = PRINT_OUTPUT.get() {
        output.flush(deadline);
    }
}

/// The standard error output of [`print`], opened on first use.
static PRINT_OUTPUT: OnceLock<Option<Output>> = OnceLock::new();

/// Queues text that is not a log line for standard error, without blocking.
pub fn print(text: &str) {
    let output = PRINT_OUTPUT.get_or_init(|| Output::open(&Target::Stderr, Format::Json).ok());
    if let Some(output) = output {
        output.write(&Record::new(Level::Debug, ""), &redact_userinfo(text));
    }
}

/// Flushes the log, then writes a final message as plain text to standard error. Waits only a few
/// seconds if nothing reads it.
pub fn print_last(text: String) {
    flush();
    let deadline = Instant::now() + FLUSH_TIMEOUT;
    // Print from a thread that can be abandoned, because the write may block forever.
    let print = std::thread::Builder::new().spawn(move || eprint!("{}", redact_userinfo(&text)));
    while print.as_ref().is_ok_and(|print| !print.is_finished()) && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn current() -> Arc<Pipeline> {
    let pipeline = PIPELINE.read();
    Arc::clone(&pipeline)
}

/// Queues a record if its level is enabled. Does not wait for the outputs; [`flush`] does.
pub fn emit(record: &Record) {
    if !is_installed() {
        forward::emit(record);
    } else if record.level >= level() {
        current().write(record);
    }
}

/// Logs at level `fatal` and exits with code 1.
#[track_caller]
pub fn fatal(message: &str, fields: &[(&'static str, Value)]) -> ! {
    let record = with_fields(Record::new(Level::Fatal, message.to_owned()), fields);
    emit(&record);
    flush();
    std::process::exit(1);
}

/// Logs at level `panic` and exits with code 2. Used where etcd panics, so that operators see the
/// same exit code.
#[track_caller]
pub fn panic(message: &str, fields: &[(&'static str, Value)]) -> ! {
    let record = with_fields(Record::new(Level::Panic, message.to_owned()), fields);
    emit(&record);
    flush();
    std::process::exit(2);
}

fn with_fields(mut record: Record, fields: &[(&'static str, Value)]) -> Record {
    record.fields = fields
        .iter()
        .map(|(name, value)| ((*name).into(), value.clone()))
        .collect();
    record
}
