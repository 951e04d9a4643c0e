//! Suggestions for mistyped commands.

use std::fmt::Write as _;

use go_compat::quote;

use crate::Command;
use crate::help::names;

/// Returns whether `word` may be a mistyped or abbreviated `name`.
pub fn is_similar(word: &str, name: &str) -> bool {
    let word = word.to_lowercase();
    let name = name.to_lowercase();
    name.starts_with(&word) || strsim::levenshtein(&word, &name) <= 2
}

/// Returns the error message for an unknown subcommand of the last command in `path`, with
/// suggestions.
pub(crate) fn unknown(path: &[&Command], word: &str) -> String {
    let mut message = format!(
        "unknown command {} for {}",
        quote(word),
        quote(&names(path))
    );
    let parent = path[path.len() - 1];
    let all: Vec<&str> = parent.subcommand_names().collect();
    let mut listed = all.clone();
    // A retired command has its own advice.
    let may_be_typo = !word.is_empty() && parent.advice(word).is_none();
    listed.retain(|name| may_be_typo && is_similar(word, name));
    let mut heading = "Did you mean this?";
    // At the top level, the text is etcd's.
    if path.len() > 1 {
        listed.sort_by_key(|name| strsim::osa_distance(word, name));
        if listed.is_empty() {
            heading = "Its commands are:";
            listed = all;
        }
    }
    // Writing to a string does not fail.
    if !listed.is_empty() {
        let _ = writeln!(message, "\n\n{heading}");
    }
    for name in listed {
        let _ = writeln!(message, "\t{name}");
    }
    message
}
