//! Command-line parser that follows the rules of Go's `pflag`.

use go_compat::{quote, quote_bytes};

use crate::flag::{Flag, Spec};
use crate::help::names;
use crate::{Command, Flags, suggest, text};

/// The `--help` flag, which every command has.
pub(crate) const HELP: Flag<bool> = Flag::switch("help", "").short('h');

/// A successfully parsed command line.
pub struct Parsed<'a> {
    /// The commands from the root down to the selected one.
    pub path: Vec<&'a Command>,
    /// The flag values.
    pub flags: Flags,
    /// The positional arguments.
    pub args: Vec<Vec<u8>>,
    /// The number of positional arguments before `--`, if it is present.
    pub dash: Option<usize>,
}

/// A command line that could not be parsed.
pub struct UsageError<'a> {
    /// The commands that were recognized.
    pub path: Vec<&'a Command>,
    /// The parser's error message.
    pub message: String,
    /// The word that matches no command. `None` if the error is about flags or arguments.
    pub unknown: Option<String>,
}

impl Parsed<'_> {
    /// Whether `--help` was given.
    pub fn wants_help(&self) -> bool {
        self.flags.get(&HELP)
    }
}

impl Command {
    /// Parses a command line, without the program name, against this command tree.
    pub fn parse<'a>(&'a self, args: &[Vec<u8>]) -> Result<Parsed<'a>, UsageError<'a>> {
        let (path, rest) = self.locate(args);
        let command = path[path.len() - 1];
        let mut parser = Parser {
            flags: Flags::new(specs(&path)),
            args: Vec::new(),
            dash: None,
            keeps_unknown_flags: command.keeps_unknown_flags,
        };
        let mut result = parser.run(&rest).and_then(|()| parser.check(&path));
        // A group with flags of its own is also a command, which ignores its arguments.
        let runs_itself = command.handler.is_some() && !command.flags.is_empty() && result.is_ok();
        // An empty word, or one after `--`, is no command word, but must not pass for success.
        let word = command_word(&rest, &specs(&path)).map(|at| &rest[at]);
        if !command.commands.is_empty()
            && !runs_itself
            && let Some(word) = word.or(parser.args.first())
        {
            let word = text(word);
            if word != "help" || path.len() == 1 {
                return Err(UsageError {
                    message: suggest::unknown(&path, &word),
                    path,
                    unknown: Some(word),
                });
            }
            // Only the root has a `help` command. In a group, the word stands for the flag.
            result = result.and_then(|()| parser.run(&[b"--help".to_vec()]));
        }
        match result {
            Ok(()) => Ok(Parsed {
                path,
                flags: parser.flags,
                args: parser.args,
                dash: parser.dash,
            }),
            Err(message) => Err(UsageError {
                path,
                message,
                unknown: None,
            }),
        }
    }

    /// Returns the path of the commands that `args` names, and the remaining arguments.
    pub(crate) fn locate(&self, args: &[Vec<u8>]) -> (Vec<&Command>, Vec<Vec<u8>>) {
        let mut path = vec![self];
        let mut rest = args.to_vec();
        while let Some(at) = command_word(&rest, &specs(&path))
            && let Some(next) = path[path.len() - 1].find(&text(&rest[at]))
        {
            path.push(next);
            rest.remove(at);
        }
        (path, rest)
    }
}

/// Returns all flags of the last command in `path`: its own, the inherited ones and `--help`.
pub(crate) fn specs(path: &[&Command]) -> Vec<Spec> {
    let own = path.last().into_iter().flat_map(|command| &command.flags);
    let shared = path.iter().flat_map(|command| &command.shared);
    let mut specs: Vec<Spec> = own.chain(shared).copied().collect();
    specs.push(HELP.spec);
    specs
}

/// Returns the index of the first word that is neither a flag nor a flag's value. Unknown flags are
/// assumed to take a value.
pub(crate) fn command_word(args: &[Vec<u8>], specs: &[Spec]) -> Option<usize> {
    let mut at = 0;
    while at < args.len() {
        let arg = text(&args[at]);
        let has_value = match arg.strip_prefix("--") {
            Some("") => return None,
            _ if arg.contains('=') => false,
            Some(name) => !specs.iter().any(|s| s.name == name && s.is_switch()),
            None => arg.strip_prefix('-').is_some_and(|letters| {
                let mut letters = letters.chars();
                let letter = letters.next();
                let more = letters.next();
                letter.is_some()
                    && more.is_none()
                    && !specs.iter().any(|s| s.short == letter && s.is_switch())
            }),
        };
        if has_value {
            // No word remains after this flag's value.
            if args.len() - at <= 2 {
                return None;
            }
            at += 2;
        } else if arg.is_empty() || arg.starts_with('-') {
            at += 1;
        } else {
            return Some(at);
        }
    }
    None
}

struct Parser {
    flags: Flags,
    args: Vec<Vec<u8>>,
    dash: Option<usize>,
    keeps_unknown_flags: bool,
}

impl Parser {
    fn run(&mut self, args: &[Vec<u8>]) -> Result<(), String> {
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            match arg.as_slice() {
                b"--" => {
                    self.dash = Some(self.args.len());
                    self.args.extend(args.cloned());
                    return Ok(());
                }
                [b'-', b'-', body @ ..] => self.long(arg, body, &mut args)?,
                [b'-', letters @ ..] if !letters.is_empty() => {
                    self.shorthands(letters, &mut args)?;
                }
                _ => self.args.push(arg.clone()),
            }
        }
        Ok(())
    }

    /// Parses `--name`, `--name=value` or `--name value`.
    fn long<'a>(
        &mut self,
        arg: &[u8],
        body: &[u8],
        rest: &mut impl Iterator<Item = &'a Vec<u8>>,
    ) -> Result<(), String> {
        if matches!(body.first(), Some(b'-' | b'=')) {
            return Err(format!("bad flag syntax: {}", text(arg)));
        }
        let equals = body.iter().position(|&byte| byte == b'=');
        let name = text(&body[..equals.unwrap_or(body.len())]);
        let Some(spec) = self.flags.find(|spec| spec.name == name) else {
            if !self.keeps_unknown_flags {
                return Err(format!("unknown flag: --{name}"));
            }
            self.args.push(arg.to_vec());
            return Ok(());
        };
        let value = match equals {
            Some(at) => &body[at + 1..],
            None if spec.is_switch() => b"true",
            None => rest
                .next()
                .ok_or_else(|| format!("flag needs an argument: --{name}"))?,
        };
        self.set_flag(&spec, value)
    }

    /// Parses shorthands: `-hw json`, `-wjson`, `-w=json`.
    fn shorthands<'a>(
        &mut self,
        mut letters: &[u8],
        rest: &mut impl Iterator<Item = &'a Vec<u8>>,
    ) -> Result<(), String> {
        while let Some((&first, after)) = letters.split_first() {
            let letter = char::from(first);
            let location = || format!("{} in -{}", quote_letter(letter), text(letters));
            let spec = self
                .flags
                .find(|spec| spec.short == Some(letter))
                .ok_or_else(|| format!("unknown shorthand flag: {}", location()))?;
            let value = match after {
                [b'=', value @ ..] if !value.is_empty() => value,
                _ if spec.is_switch() => {
                    self.set_flag(&spec, b"true")?;
                    letters = after;
                    continue;
                }
                [] => rest
                    .next()
                    .ok_or_else(|| format!("flag needs an argument: {}", location()))?,
                value => value,
            };
            return self.set_flag(&spec, value);
        }
        Ok(())
    }

    fn set_flag(&mut self, spec: &Spec, value: &[u8]) -> Result<(), String> {
        self.flags.set(spec.name, value).map_err(|cause| {
            let value = quote_bytes(value);
            let flag = spec.spelling();
            format!("invalid argument {value} for \"{flag}\" flag: {cause}")
        })
    }

    /// Validates the positional arguments and the required flags.
    fn check(&self, path: &[&Command]) -> Result<(), String> {
        let command = path[path.len() - 1];
        if self.flags.get(&HELP) || command.handler.is_none() {
            return Ok(());
        }
        let given = self.args.len();
        if let Some(expected) = command.arity.filter(|&expected| expected != given) {
            return Err(format!("accepts {expected} arg(s), received {given}"));
        }
        let is_known = |arg: &&Vec<u8>| {
            command
                .valid_args
                .iter()
                .any(|word| word.as_bytes() == **arg)
        };
        if !command.valid_args.is_empty()
            && let Some(other) = self.args.iter().find(|arg| !is_known(arg))
        {
            let other = quote_bytes(other);
            let command = quote(&names(path));
            return Err(format!("invalid argument {other} for {command}"));
        }
        let missing: Vec<String> = self.flags.missing().map(quote).collect();
        if missing.is_empty() {
            return Ok(());
        }
        Err(format!("required flag(s) {} not set", missing.join(", ")))
    }
}

/// Quotes a character as Go's `%q` does.
fn quote_letter(letter: char) -> String {
    let quoted = quote(letter.encode_utf8(&mut [0; 4]));
    format!("'{}'", &quoted[1..quoted.len() - 1])
}
