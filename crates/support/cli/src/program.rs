//! Program entry point: parses the command line, runs the command and reports errors.

use std::ffi::OsString;
use std::io::Write;
use std::os::unix::ffi::OsStringExt;

use crate::failure::exit;
use crate::help::names;
use crate::parse::{Parsed, UsageError};
use crate::{Command, Failure, Flags, Layout, Output, hint_for, text};

/// A command tree with its help and error settings.
pub struct Program {
    /// The root command. [`Program::new`] adds the `help` subcommand.
    pub root: Command,
    /// The help settings.
    pub layout: Layout,
    /// How a usage error is repeated after the usage.
    pub echo: Echo,
}

/// What is printed after a usage error's message and the usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Echo {
    /// Nothing.
    None,
    /// The message, after `Error: `.
    Error,
    /// The message without a prefix.
    Message,
}

/// The inputs and outputs of a command's handler.
pub struct Invocation {
    /// The flag values.
    pub flags: Flags,
    /// The positional arguments, such as keys, names and IDs.
    pub args: Vec<Vec<u8>>,
    /// The number of positional arguments before `--`, if it is present.
    pub dash: Option<usize>,
    /// Standard output.
    pub out: Output,
    /// Standard error.
    pub err: Output,
}

impl Invocation {
    /// Returns the positional arguments as strings, replacing invalid UTF-8.
    pub fn string_args(&self) -> Vec<String> {
        self.args.iter().map(|arg| text(arg)).collect()
    }
}

impl Program {
    /// Creates a program from its root command, and adds the `help` subcommand.
    pub fn new(root: Command, layout: Layout) -> Self {
        let help = Command::new("help [command]", "Explains a command and its flags")
            .long("Shows the help for a command, given by its full path.");
        let help = match layout.groups.last() {
            Some(last) => help.group(last),
            None => help,
        };
        // The handler is a stub: `Program` implements `help` itself, because it needs the whole
        // tree.
        let root = root.command(help.run(|_| Ok(())));
        Self {
            root,
            layout,
            echo: Echo::None,
        }
    }

    /// Runs with the arguments of this process and returns its exit code.
    pub fn main(&self) -> u8 {
        crate::signals::install_default_actions();
        let args = std::env::args_os().skip(1).map(OsString::into_vec);
        let (out, err) = Output::standard();
        self.run(&args.collect::<Vec<_>>(), out, err)
    }

    /// Runs with these arguments (without the program's name) and returns the exit code.
    pub fn run(&self, args: &[Vec<u8>], mut out: Output, mut err: Output) -> u8 {
        if let Some((words, with_descriptions)) = self.completion_request(args) {
            let result = self.complete(&words, with_descriptions, &mut out, &mut err);
            return u8::from(result.and_then(|()| out.flush()).is_err());
        }
        let result = match self.root.parse(args) {
            Ok(parsed) => self.dispatch(parsed, out.clone(), &mut err),
            Err(usage_error) => self
                .report_usage_error(&usage_error, args, &mut err)
                .map(|()| exit::ERROR),
        };
        match result.and_then(|code| out.flush().map(|()| code).map_err(Failure::from)) {
            Ok(code) => code,
            Err(failure) => {
                // A failure to write to standard error cannot be reported.
                let _ = writeln!(err, "Error: {}", failure.message.unwrap_or_default());
                failure.code
            }
        }
    }

    /// Runs the command and returns its exit code. `Err` means that writing the output failed.
    fn dispatch(
        &self,
        parsed: Parsed<'_>,
        mut out: Output,
        err: &mut Output,
    ) -> Result<u8, Failure> {
        let wants_help = parsed.wants_help();
        let Parsed {
            path,
            flags,
            args,
            dash,
        } = parsed;
        let command = path[path.len() - 1];
        if path.len() == 2 && command.name() == "help" && !wants_help {
            self.print_help_topic(&args, &mut out, err)?;
            return Ok(0);
        }
        let Some(handler) = command.handler.as_ref().filter(|_| !wants_help) else {
            out.write_all(self.layout.help(&path).as_bytes())?;
            return Ok(0);
        };
        let mut call = Invocation {
            flags,
            args,
            dash,
            out,
            err: err.clone(),
        };
        let Err(failure) = handler(&mut call) else {
            return Ok(0);
        };
        // The exit code must survive a standard error that cannot be written.
        let _ = self.report_failure(&failure, &path, err);
        Ok(failure.code)
    }

    /// Prints a command's error and its advice. Scripts expect the error in the last line, as etcd
    /// prints it, so the advice follows the error only on a terminal.
    fn report_failure(
        &self,
        failure: &Failure,
        path: &[&Command],
        err: &mut Output,
    ) -> Result<(), Failure> {
        let split = if err.is_terminal() {
            0
        } else {
            failure.advice.len()
        };
        let (before, after) = failure.advice.split_at(split);
        for line in before {
            writeln!(err, "{line}")?;
        }
        if let Some(message) = &failure.message {
            if failure.with_usage {
                self.print_with_usage(message, path, err)?;
            } else {
                writeln!(err, "Error: {message}")?;
            }
            if let Some(hint) = hint_for(message)
                && err.is_terminal()
            {
                writeln!(err, "{hint}")?;
            }
        }
        for line in after {
            writeln!(err, "{line}")?;
        }
        Ok(())
    }

    fn print_help_topic(
        &self,
        words: &[Vec<u8>],
        out: &mut Output,
        err: &mut Output,
    ) -> Result<(), Failure> {
        match self.root.parse(words) {
            Err(UsageError {
                unknown: Some(_),
                path,
                ..
            }) if path.len() == 1 => {
                let words: Vec<String> = words.iter().map(|w| format!("`{}`", text(w))).collect();
                let usage = self.layout.usage(&[&self.root], false);
                write!(err, "Unknown help topic [{}]\n{usage}", words.join(" "))?;
            }
            Ok(Parsed { path, .. }) | Err(UsageError { path, .. }) => {
                out.write_all(self.layout.help(&path).as_bytes())?;
            }
        }
        Ok(())
    }

    fn report_usage_error(
        &self,
        usage_error: &UsageError<'_>,
        args: &[Vec<u8>],
        err: &mut Output,
    ) -> Result<(), Failure> {
        let UsageError {
            path,
            message,
            unknown,
        } = usage_error;
        if unknown.is_some() {
            let name = names(path);
            writeln!(err, "Error: {message}\nRun '{name} --help' for usage.")?;
            self.echo(message, err)?;
        } else {
            self.print_with_usage(message, path, err)?;
        }
        // An unknown flag may belong to a retired subcommand, and take its name for a value.
        let others = args.iter().map(|word| text(word));
        let others = others.filter(|_| unknown.is_none() || path.len() > 1);
        let mut words = unknown.iter().cloned().chain(others);
        if let Some(advice) = words.find_map(|word| path[path.len() - 1].advice(&word)) {
            writeln!(err, "{advice}")?;
        }
        Ok(())
    }

    /// Prints an error message followed by the usage.
    fn print_with_usage(
        &self,
        message: &str,
        path: &[&Command],
        err: &mut Output,
    ) -> Result<(), Failure> {
        writeln!(err, "Error: {message}\n{}", self.layout.usage(path, true))?;
        self.echo(message, err)
    }

    fn echo(&self, message: &str, err: &mut Output) -> Result<(), Failure> {
        match self.echo {
            Echo::None => {}
            Echo::Error => writeln!(err, "Error: {message}")?,
            Echo::Message => writeln!(err, "{message}")?,
        }
        Ok(())
    }
}
