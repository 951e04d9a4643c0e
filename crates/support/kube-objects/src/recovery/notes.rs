//! Notes on a recovery: comments for its output, and warnings for the terminal.

use std::fmt;

use crate::Pair;

/// Maximum number of warnings about single keys on the terminal. The comments have all of them.
const MAX_KEY_WARNINGS: usize = 20;

/// What the operator must know about a recovery. `Display` prints comments for YAML or a shell.
#[derive(Default)]
pub struct Notes {
    /// One line about a key, and whether it is a warning.
    lines: Vec<(String, bool)>,
}

impl Notes {
    /// Records an omission that loses nothing.
    pub(super) fn skip(&mut self, pair: Pair<'_>, reason: &str) {
        self.add("omitted", pair, reason, false);
    }

    /// Records the omission of an object that the operator would expect.
    pub(super) fn omit(&mut self, pair: Pair<'_>, reason: &str) {
        self.add("omitted", pair, reason, true);
    }

    /// Records a problem of an object that is included.
    pub(super) fn check(&mut self, pair: Pair<'_>, problem: &str) {
        self.add("check", pair, problem, true);
    }

    /// Records a problem of several objects. It comes first, so that the terminal always shows it.
    pub(super) fn check_all(&mut self, objects: &str, problem: &str) {
        self.lines
            .insert(0, (format!("check {objects}: {problem}"), true));
    }

    fn add(&mut self, verb: &str, pair: Pair<'_>, text: &str, is_warning: bool) {
        // The text can quote a stored value, which must not end the comment.
        let text = text.replace(|c: char| c != ' ' && !c.is_ascii_graphic(), "?");
        let line = format!("{verb} {}: {text}", pair.printable_key());
        self.lines.push((line, is_warning));
    }

    /// Returns the lines about the objects that are included.
    pub fn checks(&self) -> impl Iterator<Item = &str> {
        let lines = self.lines.iter().map(|(line, _)| line.as_str());
        lines.filter(|line| line.starts_with("check "))
    }

    /// Returns the lines for standard error, if there are any.
    pub fn warning(&self) -> Option<String> {
        let mut all = self.lines.iter().filter(|(_, is_warning)| *is_warning);
        let first = all.by_ref().take(MAX_KEY_WARNINGS);
        let mut shown: Vec<_> = first.map(|(line, _)| format!("Warning: {line}")).collect();
        let more = all.count();
        if more > 0 {
            shown.push(format!(
                "Warning: the first lines of the output have {more} more"
            ));
        }
        (!shown.is_empty()).then(|| shown.join("\n"))
    }
}

impl fmt::Display for Notes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines
            .iter()
            .try_for_each(|(line, _)| writeln!(f, "# {line}"))
    }
}
