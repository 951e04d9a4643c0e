//! Command-line framework for the tools: commands, flags, help, completions, man pages and output.
//!
//! A tool is a [`Program`]: a tree of [`Command`]s. Each flag is a constant ([`Flag`]) that holds
//! its whole definition, and a handler reads the typed value through that constant. The parser's
//! syntax and messages match etcd's tools: command names may be abbreviated, flags may appear
//! anywhere before `--`, and numbers and durations use Go's syntax.
//!
//! ```
//! use std::io::Write as _;
//! use cli::{Command, Failure, Flag, Invocation, Layout, Output, Program};
//!
//! const LOUD: Flag<bool> = Flag::switch("loud", "Shout").short('l');
//!
//! fn greet(call: &mut Invocation) -> Result<(), Failure> {
//!     let name = call.string_args().into_iter().next().ok_or_else(|| Failure::arguments("greet needs a name"))?;
//!     let name = if call.flags.get(&LOUD) { name.to_uppercase() } else { name };
//!     writeln!(call.out, "Hello {name}")?;
//!     Ok(())
//! }
//!
//! let greet = Command::new("greet <name> [options]", "Prints a greeting").flag(&LOUD).run(greet);
//! let program = Program::new(Command::new("polite", "Is polite").command(greet), Layout::default());
//!
//! let (out, err) = Output::memory();
//! let args = ["gr", "ann", "-l"].map(|arg| arg.as_bytes().to_vec());
//! assert_eq!(program.run(&args, out.clone(), err.clone()), 0);
//! assert_eq!(out.written(), b"Hello ANN\n");
//! assert_eq!(program.run(&args[..1], out, err.clone()), cli::exit::BAD_ARGUMENTS);
//! assert_eq!(err.written(), b"Error: greet needs a name\n");
//! ```
//!
//! [`Table`], [`go_compat::human_bytes`] and `go_compat::quote_bytes` (`%q`) help to format output.
//!
//! Architecture invariant: this crate is independent of etcd's data and of the network.

mod command;
mod complete;
mod csv;
mod failure;
mod flag;
mod flags;
mod help;
mod hint;
mod manual;
mod output;
mod parse;
mod program;
mod progress;
mod shells;
pub mod signals;
mod suggest;
mod table;
mod value;

pub use command::Command;
pub use failure::{Failure, exit};
pub use flag::{DefaultValue, Flag, Hint, Spec};
pub use flags::Flags;
pub use help::{Layout, flag_lines};
pub use hint::hint_for;
pub use output::Output;
pub use parse::{Parsed, UsageError};
pub use program::{Echo, Invocation, Program};
pub use progress::{Progress, Step};
pub use shells::{completion, completion_script};
pub use suggest::is_similar;
pub use table::Table;
pub use value::{FlagType, Value};

/// Converts command-line bytes to a string, replacing invalid UTF-8.
pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[cfg(test)]
mod tests;
