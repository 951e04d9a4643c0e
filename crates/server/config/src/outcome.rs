//! Top-level parsing: combines arguments, environment and file into the action to take.

use std::io;

use logging::{Level, Record};

use crate::build::DROP_V2_DATA;
use crate::command_line::CommandLine;
use crate::environment::EnvironmentError;
use crate::file::FileError;
use crate::removed::{self, Occurrence};
use crate::validate::{ADVERTISE_MISSING, validate};
use crate::{
    Config, Origin, Section, Settings, Value, build, command_line, environment, file, help,
    protection, release_file, table,
};

/// The inputs from the process.
pub struct Input<'a> {
    /// All arguments, starting with the binary's name.
    pub args: &'a [String],
    /// All environment variables.
    pub variables: &'a [(String, String)],
    /// Reads the configuration file and the release file.
    pub read_file: &'a dyn Fn(&str) -> io::Result<Vec<u8>>,
    /// Version strings for `--version`.
    pub version: Version<'a>,
}

/// What `--version` prints.
#[derive(Clone, Copy, Debug)]
pub struct Version<'a> {
    /// The etcd release that this binary implements.
    pub release: &'a str,
    /// The commit it was built from, or why that is unknown.
    pub commit: &'a str,
    /// The compiler.
    pub compiler: &'a str,
}

/// What the binary should do.
#[derive(Debug)]
pub enum Outcome {
    /// Run the server.
    Run(Box<Start>),
    /// Print and exit with this code.
    Exit(Exit),
}

/// A valid configuration and the records to log about it.
#[derive(Debug)]
pub struct Start {
    /// The configuration.
    pub config: Config,
    /// Records to log before the configured outputs are opened, as JSON to standard error.
    pub early: Vec<Record>,
    /// Records to log once the configured outputs are open.
    pub late: Vec<Record>,
    /// Whether `--check-config` asks for a check in place of the start.
    pub is_check: bool,
}

/// The output and exit code when no server is run.
#[derive(Debug, Default)]
pub struct Exit {
    /// Text for standard output.
    pub stdout: String,
    /// Text for standard error, printed before the records.
    pub stderr: String,
    /// Records to log as JSON to standard error.
    pub records: Vec<Record>,
    /// The exit code.
    pub code: i32,
}

/// Parses and validates the command line, the environment and the configuration file. See
/// `docs/reference/configuration.md` for their precedence.
pub fn parse(input: &Input<'_>) -> Outcome {
    parse_with(input, None)
}

/// Like [`parse`], for the `etcd` binary, which also reads the release file of its host.
pub fn parse_installed(input: &Input<'_>) -> Outcome {
    parse_with(input, Some(release_file::path(input.variables)))
}

fn parse_with(input: &Input<'_>, release_file: Option<&str>) -> Outcome {
    let mut settings = Settings::defaults();
    let options = input.args.get(1..).unwrap_or_default();
    let line = match command_line::parse(options, &mut settings) {
        Ok(line) => line,
        Err(text) => return Outcome::Exit(usage_error(&text)),
    };
    if line.help {
        return Outcome::Exit(Exit {
            stdout: help::flags_text(),
            stderr: help::usage_text(),
            ..Exit::default()
        });
    }
    if settings.flag(table::VERSION) {
        return Outcome::Exit(Exit {
            stdout: help::version_text(&input.version),
            ..Exit::default()
        });
    }
    let mut records = Vec::new();
    let is_check = settings.flag(table::CHECK_CONFIG);
    match configure(input, line, release_file, settings, &mut records) {
        Ok((config, early)) => {
            let mut late = records.split_off(early);
            late.push(running(input.args));
            Outcome::Run(Box::new(Start {
                config,
                early: records,
                late,
                is_check,
            }))
        }
        Err(failure) => Outcome::Exit(failed(input.args, failure, records)),
    }
}

/// Like [`parse`], for an embedded server. The arguments have no binary name, and they override the
/// file or the environment, where etcd would ignore or reject them. Returns the configuration and
/// the records to log, or the error.
pub fn parse_embedded(input: &Input<'_>) -> Result<(Config, Vec<Record>), String> {
    let mut records = Vec::new();
    match configure_embedded(input, &mut records) {
        Ok(config) => Ok((config, records)),
        Err(Failure::Invalid(text) | Failure::Usage(text) | Failure::Plain(text, _)) => Err(text),
        Err(Failure::Fatal(record)) => Err(record.message().to_owned()),
    }
}

fn configure_embedded(input: &Input<'_>, records: &mut Vec<Record>) -> Result<Config, Failure> {
    let mut arguments = Settings::defaults();
    let line = command_line::parse(input.args, &mut arguments)?;
    let is_command = arguments.flag(table::VERSION) || arguments.flag(table::CHECK_CONFIG);
    if line.help || line.positional.is_some() || is_command {
        return Err("only the options of a server are allowed".to_owned().into());
    }
    let mut settings = Settings::defaults();
    let mut occurrences = match config_file(input, &arguments) {
        Some(path) => {
            let occurrences = apply_file(&path, input, &mut settings, records)?;
            add_own_options(input, Settings::defaults(), &mut settings, records)?;
            records.extend(removed::beside_file(&[], input.variables, &settings)?);
            occurrences
        }
        None => apply_environment(input.variables, &mut settings, records)?,
    };
    occurrences.extend(command_line::parse(input.args, &mut settings)?.removed);
    let file = table::CONFIG_FILE.name;
    if arguments.is_set(file) {
        // This origin selects the validation rules for files.
        settings.put(file, arguments.value(file).clone(), Origin::File);
    }
    protection::check(&settings)?;
    raise_raft_timeouts(&mut settings, records);
    records.extend(removed::resolve(&occurrences, &mut settings, is_valid)?);
    let log = log_config(&settings)?;
    validate(&settings, records)?;
    warn_deprecated(&settings, records);
    Ok(build::build(settings, log))
}

/// A configuration failure.
enum Failure {
    /// The error for the `failed to verify flags` line.
    Invalid(String),
    /// A command-line error, printed before the usage.
    Usage(String),
    /// A fatal record.
    Fatal(Record),
    /// Text for standard error and an exit code.
    Plain(String, i32),
}

impl From<String> for Failure {
    fn from(text: String) -> Self {
        Self::Invalid(text)
    }
}

/// Returns the configuration, and the number of records to log before the outputs are opened.
fn configure(
    input: &Input<'_>,
    line: CommandLine,
    release_file: Option<&str>,
    mut settings: Settings,
    records: &mut Vec<Record>,
) -> Result<(Config, usize), Failure> {
    if let Some(argument) = line.positional {
        return Err(format!("{} is not a valid flag", go_compat::quote(&argument)).into());
    }
    let file = config_file(input, &settings);
    let mut file_records = Vec::new();
    let occurrences = if let Some(path) = &file {
        let arguments = std::mem::replace(&mut settings, Settings::defaults());
        let occurrences = apply_file(path, input, &mut settings, &mut file_records)?;
        add_own_options(input, arguments, &mut settings, records)?;
        occurrences
    } else {
        let mut occurrences = apply_environment(input.variables, &mut settings, records)?;
        occurrences.extend(line.removed.iter().cloned());
        raise_raft_timeouts(&mut settings, records);
        occurrences
    };
    if let Some(path) = release_file {
        file_records.extend(release_file::apply(path, input, &mut settings)?);
    }
    if file.is_some() {
        let displaced = removed::beside_file(&line.removed, input.variables, &settings);
        file_records.extend(displaced.map_err(Failure::Usage)?);
    }
    protection::check(&settings)?;
    let early = records.len();
    records.append(&mut file_records);
    records
        .extend(removed::resolve(&occurrences, &mut settings, is_valid).map_err(Failure::Usage)?);
    let log = log_config(&settings)?;
    let checked = validate(&settings, records);
    match &file {
        Some(path) if checked.is_ok() => records.push(
            Record::new(
                Level::Info,
                "loaded server configuration, other configuration command line flags and \
                 environment variables will be ignored if provided",
            )
            .field("path", path.clone()),
        ),
        Some(_) => return Err(checked.err().unwrap_or_default().into()),
        None => {}
    }
    warn_deprecated(&settings, records);
    checked?;
    Ok((build::build(settings, log), early))
}

/// Adds to the settings of a file the options that etcd lacks, from the command line's settings in
/// `outside` and from the environment. A file displaces only etcd's options, because backups or
/// authentication would otherwise stay off.
fn add_own_options(
    input: &Input<'_>,
    mut outside: Settings,
    file: &mut Settings,
    records: &mut Vec<Record>,
) -> Result<(), Failure> {
    let own = table::flags().filter(|flag| flag.section == Section::Own);
    let mut variables = input.variables.to_vec();
    variables.retain(|(name, _)| own.clone().any(|flag| flag.variable() == *name));
    apply_environment(&variables, &mut outside, records)?;
    for flag in own.filter(|flag| outside.is_set(flag.name)) {
        let name = flag.name;
        let (value, origin) = (outside.value(name), outside.origin(name));
        if file.is_set(name) && file.value(name) != value {
            let spelling = match origin {
                Origin::Environment => flag.variable(),
                _ => format!("--{name}"),
            };
            return Err(Failure::Invalid(format!(
                "{spelling} conflicts with {name} in the configuration file; remove one of them"
            )));
        }
        file.put(name, value.clone(), origin);
    }
    Ok(())
}

/// Returns the path of the configuration file, from the command line or else the environment.
fn config_file(input: &Input<'_>, settings: &Settings) -> Option<String> {
    let path = settings.text(table::CONFIG_FILE);
    let variable = || {
        let found = input
            .variables
            .iter()
            .find(|(name, _)| name == "ETCD_CONFIG_FILE");
        found.map_or_default(|(_, value)| value.clone())
    };
    let path = if path.is_empty() { variable() } else { path };
    (!path.is_empty()).then_some(path)
}

/// Reads the settings from a file, and returns the removed options in it.
fn apply_file(
    path: &str,
    input: &Input<'_>,
    settings: &mut Settings,
    records: &mut Vec<Record>,
) -> Result<Vec<Occurrence>, Failure> {
    settings.put(
        table::CONFIG_FILE.name,
        Value::Text(path.to_owned()),
        Origin::File,
    );
    file::apply(path, (input.read_file)(path), settings, records).map_err(|error| match error {
        FileError::Invalid(text) => Failure::Invalid(text),
        FileError::Plain(text) => Failure::Plain(text, 1),
        FileError::Panic(text) => Failure::Plain(text, 2),
    })
}

/// Reads the settings from the environment, and returns the removed options in it.
fn apply_environment(
    variables: &[(String, String)],
    settings: &mut Settings,
    records: &mut Vec<Record>,
) -> Result<Vec<Occurrence>, Failure> {
    let (occurrences, variables) = removed::split_variables(variables);
    environment::apply(&variables, settings, records).map_err(|error| match error {
        EnvironmentError::Conflict(record) => Failure::Fatal(record),
        EnvironmentError::Invalid(text) => Failure::Invalid(text),
    })?;
    Ok(occurrences)
}

fn is_valid(s: &Settings) -> bool {
    log_config(s).is_ok() && validate(s, &mut Vec::new()).is_ok()
}

fn log_config(s: &Settings) -> Result<logging::Config, Failure> {
    let rotation = s
        .flag(table::ENABLE_LOG_ROTATION)
        .then(|| s.text(table::LOG_ROTATION_CONFIG_JSON));
    let config = logging::Config::from_flags(
        &s.text(table::LOGGER),
        &s.texts(table::LOG_OUTPUTS),
        &s.text(table::LOG_LEVEL),
        &s.text(table::LOG_FORMAT),
        rotation.as_deref(),
    );
    config.map_err(|error| match error {
        logging::Error::Level(_) => Failure::Plain(format!("panic: {error}"), 2),
        other => Failure::Invalid(other.to_string()),
    })
}

fn raise_raft_timeouts(settings: &mut Settings, records: &mut Vec<Record>) {
    const MIN_NANOS: i64 = 5_000_000_000;
    for key in [table::RAFT_READ_TIMEOUT, table::RAFT_WRITE_TIMEOUT] {
        if settings.nanos(key) >= MIN_NANOS {
            continue;
        }
        let name = key.name;
        settings.put(name, Value::Duration(MIN_NANOS), settings.origin(name));
        let text = format!("{name} increased to minimum value: 5s");
        records.push(Record::new(Level::Info, text));
    }
}

fn warn_deprecated(settings: &Settings, records: &mut Vec<Record>) {
    let drops_data = settings.text(table::V2_DEPRECATION) == DROP_V2_DATA;
    for flag in table::flags().filter(|flag| settings.is_set(flag.name)) {
        let Some(warning) = flag.deprecated else {
            continue;
        };
        let mut record = Record::new(Level::Warn, warning);
        // etcd's warning, which its tests wait for, says that every value is ignored.
        if drops_data && flag.name == table::V2_DEPRECATION.name {
            let exception = "this value takes effect, and drops any keys of the v2 store";
            record = record.field("exception", exception);
        }
        records.push(record);
    }
}

fn running(args: &[String]) -> Record {
    let args = crate::secrets::loggable_args(args);
    Record::new(Level::Info, "Running: ").field("args", logging::Value::json(&args))
}

fn usage_error(text: &str) -> Exit {
    Exit {
        stderr: format!("{text}\n{}", help::usage_text()),
        code: 2,
        ..Exit::default()
    }
}

fn failed(args: &[String], failure: Failure, mut records: Vec<Record>) -> Exit {
    match failure {
        Failure::Invalid(text) => {
            records.push(running(args));
            records.extend(failure_records(&text));
            Exit {
                records,
                code: 1,
                ..Exit::default()
            }
        }
        Failure::Usage(text) => usage_error(&text),
        Failure::Fatal(record) => {
            records.push(record);
            Exit {
                records,
                code: 1,
                ..Exit::default()
            }
        }
        Failure::Plain(text, code) => Exit {
            stderr: format!("{text}\n"),
            records,
            code,
            ..Exit::default()
        },
    }
}

/// Returns the records for an unusable configuration, including a log output that cannot be opened.
/// The caller logs them and exits with code 1.
pub fn failure_records(error: &str) -> Vec<Record> {
    let mut records =
        vec![Record::new(Level::Warn, "failed to verify flags").field("error", error)];
    if error == ADVERTISE_MISSING {
        records.push(
            Record::new(Level::Warn, "advertise client URLs are not set").field("error", error),
        );
    }
    records
}
