//! Command definitions.

use crate::flag::{Flag, Spec};
use crate::{Failure, Invocation};

pub(crate) type Handler = Box<dyn Fn(&mut Invocation) -> Result<(), Failure>>;

/// A command: its usage, description, flags and handler. Help, completions and man pages are
/// generated from it.
///
/// ```
/// use std::io::Write as _;
/// use cli::{Command, Failure, Flag, Invocation};
///
/// const KEYS: Flag<bool> = Flag::switch("keys", "Show the keys, too");
///
/// fn show(call: &mut Invocation) -> Result<(), Failure> {
///     let [id] = <[String; 1]>::try_from(call.string_args()).map_err(|_| Failure::arguments("show needs one ID"))?;
///     writeln!(call.out, "{id} {}", call.flags.get(&KEYS))?;
///     Ok(())
/// }
///
/// let command = Command::new("show <ID> [options]", "Shows one").flag(&KEYS).run(show);
/// ```
pub struct Command {
    pub(crate) usage: &'static str,
    pub(crate) short: &'static str,
    pub(crate) long: Option<&'static str>,
    pub(crate) examples: Option<&'static str>,
    pub(crate) group: Option<&'static str>,
    pub(crate) flags: Vec<Spec>,
    pub(crate) shared: Vec<Spec>,
    pub(crate) commands: Vec<Command>,
    forwarders: Vec<Command>,
    pub(crate) keeps_unknown_flags: bool,
    pub(crate) retired: Vec<(&'static str, &'static str)>,
    needs_full_name: bool,
    pub(crate) valid_args: &'static [&'static str],
    pub(crate) arity: Option<usize>,
    pub(crate) bare_usage: bool,
    pub(crate) handler: Option<Handler>,
}

impl Command {
    /// Creates a command. The first word of `usage` is its name, and `short` is its one-line
    /// summary.
    pub fn new(usage: &'static str, short: &'static str) -> Self {
        Self {
            usage,
            short,
            long: None,
            examples: None,
            group: None,
            flags: Vec::new(),
            shared: Vec::new(),
            commands: Vec::new(),
            forwarders: Vec::new(),
            keeps_unknown_flags: false,
            retired: Vec::new(),
            needs_full_name: false,
            valid_args: &[],
            arity: None,
            bare_usage: false,
            handler: None,
        }
    }

    /// Sets the description for the command's own help, in place of the summary.
    pub fn long(mut self, text: &'static str) -> Self {
        self.long = Some(text);
        self
    }

    /// Sets the examples for the help. Indent each line by two spaces.
    pub fn examples(mut self, text: &'static str) -> Self {
        self.examples = Some(text);
        self
    }

    /// Sets the heading under which the parent lists this command.
    pub fn group(mut self, title: &'static str) -> Self {
        self.group = Some(title);
        self
    }

    /// Adds a flag. The order does not matter.
    pub fn flag<T>(mut self, flag: &Flag<T>) -> Self {
        self.flags.push(flag.spec);
        self
    }

    /// Adds a flag that all subcommands inherit.
    pub fn shared_flag<T>(mut self, flag: &Flag<T>) -> Self {
        self.shared.push(flag.spec);
        self
    }

    /// Adds a subcommand. Suggestions use the order of addition; listings are sorted by name.
    pub fn command(mut self, command: Command) -> Self {
        self.commands.push(command);
        self
    }

    /// Adds a subcommand that hands its work to another binary. Unknown long flags stay among its
    /// arguments, in order. It is not listed and needs its full name, so it changes neither the
    /// help nor the abbreviations of its siblings.
    pub fn forwarder(mut self, mut command: Command) -> Self {
        command.keeps_unknown_flags = true;
        self.forwarders.push(command);
        self
    }

    /// Registers a subcommand that older releases or another tool have. It is treated as unknown,
    /// but also prints `advice` to standard error.
    pub fn retired(mut self, name: &'static str, advice: &'static str) -> Self {
        self.retired.push((name, advice));
        self
    }

    /// Sets the handler. A command without one prints its help, and rejects any argument.
    pub fn run(
        mut self,
        handler: impl Fn(&mut Invocation) -> Result<(), Failure> + 'static,
    ) -> Self {
        self.handler = Some(Box::new(handler));
        self
    }

    /// Requires exactly this number of arguments, failing with the parser's message and the usage.
    /// Most etcdctl commands check their arguments themselves, because they have their own messages
    /// ([`Failure::arguments`]).
    pub fn exactly(mut self, arguments: usize) -> Self {
        self.arity = Some(arguments);
        self
    }

    /// Restricts the arguments to these values, which shell completion also offers.
    pub fn valid_args(mut self, valid_args: &'static [&'static str]) -> Self {
        self.valid_args = valid_args;
        self
    }

    /// Omits `[flags]` from the usage line.
    pub fn bare_usage(mut self) -> Self {
        self.bare_usage = true;
        self
    }

    /// Returns the command's name, the first word of its usage.
    pub fn name(&self) -> &'static str {
        self.usage.split(' ').next().unwrap_or_default()
    }

    /// Returns the flags that subcommands inherit.
    pub fn shared_flags(&self) -> &[Spec] {
        &self.shared
    }

    /// Rejects abbreviations of this command, so that those of an older sibling stay unique.
    pub fn full_name_only(mut self) -> Self {
        self.needs_full_name = true;
        self
    }

    /// Finds a subcommand by its name or by a unique prefix.
    pub(crate) fn find(&self, word: &str) -> Option<&Command> {
        let mut all = self.commands.iter().chain(&self.forwarders);
        if let Some(exact) = all.find(|command| command.name() == word) {
            return Some(exact);
        }
        let mut matches = self
            .commands
            .iter()
            .filter(|command| !command.needs_full_name && command.name().starts_with(word));
        match (matches.next(), matches.next()) {
            (Some(only), None) => Some(only),
            _ => None,
        }
    }

    /// Returns the names of all subcommands, in the order of addition.
    pub fn subcommand_names(&self) -> impl Iterator<Item = &'static str> {
        let all = self.commands.iter().chain(&self.forwarders);
        all.map(Command::name)
    }

    /// Returns the subcommands sorted by name.
    pub(crate) fn sorted(&self) -> Vec<&Command> {
        let mut commands: Vec<&Command> = self.commands.iter().collect();
        commands.sort_by_key(|command| command.name());
        commands
    }

    /// Returns the advice for a retired subcommand.
    pub(crate) fn advice(&self, word: &str) -> Option<&'static str> {
        let found = self.retired.iter().find(|(name, _)| *name == word);
        found.map(|(_, advice)| *advice)
    }
}
