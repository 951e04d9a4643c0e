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
        name.to_lowercase().starts_with(&lower) || distance(&lower, &name.to_lowercase()) <= 2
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

/// Returns the Levenshtein distance.
fn distance(from: &str, to: &str) -> usize {
    let to: Vec<char> = to.chars().collect();
    let mut row: Vec<usize> = (0..=to.len()).collect();
    for (i, a) in from.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, b) in to.iter().enumerate() {
            let changed = diagonal + usize::from(a != *b);
            diagonal = row[j + 1];
            row[j + 1] = changed.min(diagonal + 1).min(row[j] + 1);
        }
    }
    row[to.len()]
}

#[cfg(test)]
mod tests {
    use super::distance;

    #[test]
    fn distances() {
        for (a, b, want) in [
            ("", "ab", 2),
            ("gat", "get", 1),
            ("l", "del", 2),
            ("kitten", "sitting", 3),
        ] {
            assert_eq!(distance(a, b), want);
            assert_eq!(distance(b, a), want);
        }
    }
}
