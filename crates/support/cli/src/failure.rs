//! Command errors and exit codes.

use std::fmt::Display;
use std::io;

use go_compat::os_error;

/// Exit codes, as in etcd's tools.
pub mod exit {
    /// General error.
    pub const ERROR: u8 = 1;
    /// Client setup or connection failed.
    pub const BAD_CONNECTION: u8 = 2;
    /// Invalid input on standard input.
    pub const INVALID_INPUT: u8 = 3;
    /// Unsupported flag value.
    pub const BAD_FEATURE: u8 = 4;
    /// A long-running operation was interrupted.
    pub const INTERRUPTED: u8 = 5;
    /// Invalid arguments.
    pub const BAD_ARGUMENTS: u8 = 128;
}

/// A command's error: its message and exit code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The exit code.
    pub code: u8,
    /// Printed after `Error: ` on standard error; `None` prints nothing.
    pub message: Option<String>,
    /// Whether the command's usage is printed after the message.
    pub with_usage: bool,
    /// Lines for standard error: the cause, and what to do next. They follow the message on a
    /// terminal, and precede it elsewhere.
    pub advice: Vec<String>,
}

impl Failure {
    /// Creates a failure with a code from [`exit`] and a message.
    pub fn new(code: u8, message: impl Display) -> Self {
        Self {
            code,
            message: Some(message.to_string()),
            with_usage: false,
            advice: Vec::new(),
        }
    }

    /// Creates a general failure ([`exit::ERROR`]).
    pub fn error(message: impl Display) -> Self {
        Self::new(exit::ERROR, message)
    }

    /// Creates a failure for invalid arguments ([`exit::BAD_ARGUMENTS`]).
    pub fn arguments(message: impl Display) -> Self {
        Self::new(exit::BAD_ARGUMENTS, message)
    }

    /// Creates a failure without a message, for a command that has already printed its error.
    pub fn silent(code: u8) -> Self {
        Self {
            code,
            message: None,
            with_usage: false,
            advice: Vec::new(),
        }
    }

    /// Creates a failure that is reported like a parser error: with the usage, and [`exit::ERROR`].
    pub fn usage(message: impl Display) -> Self {
        Self {
            with_usage: true,
            ..Self::error(message)
        }
    }
}

/// Converts an I/O error, typically from writing the output.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::error(os_error(&error))
    }
}
