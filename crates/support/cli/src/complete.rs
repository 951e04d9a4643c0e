//! Dynamic shell completion: cobra's `__complete WORDS… PARTIAL` protocol.

use std::io::{self, Write};

use crate::flag::{Hint, Spec};
use crate::help::row_help;
use crate::parse::{UsageError, command_word, specs};
use crate::{Command, Output, Program, text};

/// Tells the shell what to offer in addition to the candidates.
#[derive(Clone, Copy)]
enum Directive {
    /// Offer files if no candidate matches.
    Default = 0,
    NoFiles = 4,
    Directories = 16,
}

impl Directive {
    fn name(self) -> &'static str {
        match self {
            Self::Default => "ShellCompDirectiveDefault",
            Self::NoFiles => "ShellCompDirectiveNoFileComp",
            Self::Directories => "ShellCompDirectiveFilterDirs",
        }
    }
}

/// Completion candidates with their descriptions.
type Candidates = Vec<(String, String)>;

impl Program {
    /// If the command is `__complete` or `__completeNoDesc`, returns the words to complete and
    /// whether to include descriptions.
    pub(crate) fn completion_request(&self, args: &[Vec<u8>]) -> Option<(Vec<Vec<u8>>, bool)> {
        let at = command_word(args, &specs(&[&self.root]))?;
        let with_descriptions = match args[at].as_slice() {
            b"__complete" => true,
            b"__completeNoDesc" => false,
            _ => return None,
        };
        if at + 1 == args.len() {
            return Some((Vec::new(), with_descriptions));
        }
        Some(([&args[..at], &args[at + 1..]].concat(), with_descriptions))
    }

    /// Prints one candidate per line, followed by the directive.
    pub(crate) fn complete(
        &self,
        words: &[Vec<u8>],
        with_descriptions: bool,
        out: &mut Output,
        err: &mut Output,
    ) -> io::Result<()> {
        let (candidates, directive) = match self.candidates(words) {
            Ok(found) => found,
            Err(problem) => {
                writeln!(err, "[Debug] [Error] {problem}")?;
                (Vec::new(), Directive::Default)
            }
        };
        for (candidate, description) in candidates {
            let description = description.lines().next().unwrap_or_default();
            if with_descriptions && !description.is_empty() {
                writeln!(out, "{candidate}\t{description}")?;
            } else {
                writeln!(out, "{candidate}")?;
            }
        }
        writeln!(out, ":{}", directive as u8)?;
        writeln!(err, "Completion ended with directive: {}", directive.name())
    }

    fn candidates(&self, words: &[Vec<u8>]) -> Result<(Candidates, Directive), String> {
        let Some((partial, before)) = words.split_last() else {
            return Ok((Vec::new(), Directive::Default));
        };
        let partial = text(partial);
        let (path, rest) = self.root.locate(before);
        let flags = specs(&path);
        if let Some(flag) = flag_of_value(&flags, &partial, before) {
            return Ok(values(&flag));
        }
        let parsed = self.root.parse(before);
        let words = positional(&flags, &rest);
        let (given, args) = match &parsed {
            Ok(parsed) => (Some(&parsed.flags), parsed.args.as_slice()),
            // The line may just be incomplete.
            Err(UsageError {
                unknown: None,
                message,
                ..
            }) if !message.starts_with("unknown") => (None, words.as_slice()),
            Err(UsageError {
                unknown: None,
                message,
                ..
            }) => {
                let words: Vec<String> = rest.iter().map(|word| text(word)).collect();
                let words = words.join(" ");
                return Err(format!(
                    "Error while parsing flags from args [{words}]: {message}"
                ));
            }
            Err(_) => {
                let words: Vec<String> = before.iter().map(|word| text(word)).collect();
                let words = words.join(" ");
                return Err(format!("unable to find a command for arguments: [{words}]"));
            }
        };
        let command = path[path.len() - 1];
        if partial.starts_with('-') {
            let hidden = if self.layout.hides_program_flags {
                self.root.shared.as_slice()
            } else {
                &[]
            };
            let is_open = |spec: &&Spec| {
                let is_list = matches!(spec.default, crate::DefaultValue::List(_));
                let is_given = given.is_some_and(|flags| flags.is_set(spec.name));
                !hidden.iter().any(|hidden| hidden.name == spec.name) && (is_list || !is_given)
            };
            let open: Vec<&Spec> = flags.iter().filter(is_open).collect();
            return Ok((
                flag_names(&open, &partial, command.name()),
                Directive::NoFiles,
            ));
        }
        let is_help = path.len() == 2 && command.name() == "help";
        let parent = if is_help {
            self.root.locate(args).0.pop().unwrap_or(&self.root)
        } else {
            command
        };
        let names: Candidates = if args.is_empty() || is_help {
            matching_commands(parent, &partial)
        } else {
            Vec::new()
        };
        let words = command
            .valid_args
            .iter()
            .filter(|word| word.starts_with(&partial) && args.is_empty());
        let words: Candidates = words
            .map(|word| ((*word).to_owned(), String::new()))
            .collect();
        let closed = !parent.commands.is_empty() || !command.valid_args.is_empty();
        let directive = if closed {
            Directive::NoFiles
        } else {
            Directive::Default
        };
        Ok(([names, words].concat(), directive))
    }
}

fn matching_commands(parent: &Command, partial: &str) -> Candidates {
    let commands = parent.sorted().into_iter();
    let matching = commands.filter(|command| command.name().starts_with(partial));
    matching
        .map(|command| (command.name().to_owned(), command.short.to_owned()))
        .collect()
}

/// Returns the words that are neither flags nor flag values.
fn positional(flags: &[Spec], words: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let is_plain = |at: usize, word: &[u8]| {
        let is_flag = word.len() > 1 && word.starts_with(b"-");
        !is_flag && flag_of_value(flags, &text(word), &words[..at]).is_none()
    };
    let words = words.iter().enumerate();
    words
        .filter(|(at, word)| is_plain(*at, word))
        .map(|(_, word)| word.clone())
        .collect()
}

/// Returns the flag whose value is being completed, if any.
fn flag_of_value(flags: &[Spec], partial: &str, before: &[Vec<u8>]) -> Option<Spec> {
    if before.iter().any(|word| word == b"--") {
        return None;
    }
    let (word, is_inline) = match partial.split_once('=') {
        Some((flag, _)) if partial.starts_with('-') => (flag.to_owned(), true),
        _ if partial.starts_with('-') => return None,
        _ => (text(before.last()?), false),
    };
    let flag = flags.iter().find(|spec| match word.strip_prefix("--") {
        Some(name) => spec.name == name,
        None => word.strip_prefix('-').is_some_and(|letters| {
            letters
                .chars()
                .last()
                .is_some_and(|last| spec.short == Some(last))
        }),
    });
    flag.filter(|flag| is_inline || !flag.is_switch()).copied()
}

fn values(flag: &Spec) -> (Candidates, Directive) {
    match flag.hint {
        Hint::Any => (Vec::new(), Directive::Default),
        Hint::Directory => (Vec::new(), Directive::Directories),
        Hint::Words(words) => {
            let words = words.iter().map(|word| ((*word).to_owned(), String::new()));
            (words.collect(), Directive::Default)
        }
    }
}

fn flag_names(flags: &[&Spec], partial: &str, command: &str) -> Candidates {
    let mut flags = flags.to_vec();
    flags.sort_by_key(|spec| spec.name);
    let names = flags.iter().flat_map(|spec| {
        let description = row_help(spec, command);
        let letter = spec
            .short
            .map(|letter| (format!("-{letter}"), description.clone()));
        [Some((format!("--{}", spec.name), description)), letter]
    });
    names
        .flatten()
        .filter(|(name, _)| name.starts_with(partial))
        .collect()
}
