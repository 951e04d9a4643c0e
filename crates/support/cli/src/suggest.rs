//! Suggestions for mistyped commands.

use std::fmt::Write as _;

use go_compat::quote;

use crate::Command;

/// Returns the error message for an unknown subcommand of `parent`, with suggestions.
pub(crate) fn unknown(parent: &Command, word: &str) -> String {
    let mut message = format!(
        "unknown command {} for {}",
        quote(word),
        quote(parent.name())
    );
    let lower = word.to_lowercase();
    let similar = parent.commands.iter().map(Command::name).filter(|name| {
        name.to_lowercase().starts_with(&lower)
            || strsim::levenshtein(&lower, &name.to_lowercase()) <= 2
    });
    for (at, name) in similar.enumerate() {
        if at == 0 {
            message.push_str("\n\nDid you mean this?\n");
        }
        // Writing to a string does not fail.
        let _ = writeln!(message, "\t{name}");
    }
    message
}
