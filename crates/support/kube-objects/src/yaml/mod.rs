//! YAML output with the layout of `kubectl get -o yaml`: its order of keys, its choice of quotes,
//! and its folding of long lines. No YAML library for Rust makes the same choices.

mod order;
mod style;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use self::style::Style;
use crate::node::{Entry, Node};
use crate::{Error, MAX_OUTPUT_BYTES};

/// A string is folded at the first space after this column.
const FOLD_COLUMN: usize = 80;
/// A longer key gets a line of its own, after `?`.
const MAX_SIMPLE_KEY_BYTES: usize = 128;

/// Prints a map as a document. A comment replaces the entry whose value is the list `folded`.
pub(crate) fn print(root: &Node, folded: Option<&Node>) -> Result<String, Error> {
    let mut printer = Printer {
        out: String::new(),
        column: 0,
        folded,
    };
    printer.map(root.entries(), 0)?;
    printer.start_line(0)?;
    Ok(printer.out)
}

struct Printer<'a> {
    out: String,
    /// The number of characters in the current line.
    column: usize,
    folded: Option<&'a Node>,
}

impl Printer<'_> {
    fn push(&mut self, text: &str) {
        self.out.push_str(text);
        self.column += text.chars().count();
    }

    fn end_line(&mut self) {
        self.out.push('\n');
        self.column = 0;
    }

    /// Ends the current line unless it is empty, and indents the next one.
    fn start_line(&mut self, indent: usize) -> Result<(), Error> {
        if self.column > 0 {
            self.end_line();
        }
        self.out.extend(std::iter::repeat_n(' ', indent));
        self.column = indent;
        if self.out.len() > MAX_OUTPUT_BYTES {
            return Err(Error::TooLarge);
        }
        Ok(())
    }

    /// Prints entries at `indent`, where the current line must end.
    fn map(&mut self, entries: &[Entry], indent: usize) -> Result<(), Error> {
        for (at, (key, value)) in order::sorted(entries).into_iter().enumerate() {
            if at > 0 {
                self.start_line(indent)?;
            }
            // With only a comment in it, the map would be read as null.
            let is_folded = self.folded.is_some_and(|node| std::ptr::eq(node, value));
            if is_folded && entries.len() > 1 {
                self.push(&format!("# {key}: {} folded", value.items().len()));
            } else if key.len() <= MAX_SIMPLE_KEY_BYTES && !key.contains(style::is_line_break) {
                self.string(key, None)?;
                self.push(":");
                self.value(value, indent)?;
            } else {
                self.push("? ");
                self.string(key, Some(indent + 2))?;
                self.start_line(indent)?;
                self.push(": ");
                self.node(value, indent + 2)?;
            }
        }
        Ok(())
    }

    /// Prints the value of a key that is at `indent`.
    fn value(&mut self, value: &Node, indent: usize) -> Result<(), Error> {
        if !value.items().is_empty() {
            // A list is not indented below its key.
            self.start_line(indent)?;
            return self.node(value, indent);
        }
        if value.entries().is_empty() {
            self.push(" ");
        } else {
            self.start_line(indent + 2)?;
        }
        self.node(value, indent + 2)
    }

    /// Prints a node from the current position. Its further lines start at `indent`.
    fn node(&mut self, node: &Node, indent: usize) -> Result<(), Error> {
        match node {
            Node::Null => self.push("null"),
            Node::Bool(value) => self.push(&value.to_string()),
            Node::Int(number) => self.push(&number.to_string()),
            Node::Float(number) => self.push(&float(*number)),
            Node::Text(text) => self.string(text, Some(indent))?,
            Node::Binary(bytes) => {
                self.push(&format!("!!binary {}", BASE64_STANDARD.encode(bytes)));
            }
            Node::List(items) if items.is_empty() => self.push("[]"),
            Node::Map(entries) if entries.is_empty() => self.push("{}"),
            Node::Map(entries) => self.map(entries, indent)?,
            Node::List(items) => {
                for (at, item) in items.iter().enumerate() {
                    if at > 0 {
                        self.start_line(indent)?;
                    }
                    self.push("- ");
                    self.node(item, indent + 2)?;
                }
            }
        }
        Ok(())
    }

    /// Prints a string. Without an `indent` for further lines, it must not have a line break.
    fn string(&mut self, text: &str, indent: Option<usize>) -> Result<(), Error> {
        match Style::of(text) {
            Style::Literal => self.literal(text, indent.unwrap_or_default()),
            style => self.flow(text, style, indent),
        }
    }

    fn literal(&mut self, text: &str, indent: usize) -> Result<(), Error> {
        // A parser would otherwise take leading spaces for indentation.
        self.push(if text.starts_with([' ', '\n']) {
            "|2"
        } else {
            "|"
        });
        self.push(match text.strip_suffix('\n') {
            None => "-",
            Some(rest) if rest.is_empty() || rest.ends_with('\n') => "+",
            Some(_) => "",
        });
        self.end_line();
        for line in text.split_terminator('\n') {
            if !line.is_empty() {
                self.start_line(indent)?;
                self.push(line);
            }
            self.end_line();
        }
        Ok(())
    }

    /// Prints a plain or quoted string, in which a line break reads as one space.
    fn flow(&mut self, text: &str, style: Style, indent: Option<usize>) -> Result<(), Error> {
        self.push(style.quote());
        for (at, c) in text.char_indices() {
            let before = &text[..at];
            let after = &text[at + c.len_utf8()..];
            let is_first_space = c == ' ' && !before.is_empty() && !before.ends_with(' ');
            let precedes_space = after.starts_with(' ');
            let can_fold =
                is_first_space && !after.is_empty() && (!precedes_space || style == Style::Double);
            match indent {
                Some(indent) if can_fold && self.column > FOLD_COLUMN => {
                    self.start_line(indent)?;
                    self.push(if precedes_space { "\\" } else { "" });
                }
                _ => match style.escape(c) {
                    Some(escaped) => self.push(&escaped),
                    None => self.push(c.encode_utf8(&mut [0; 4])),
                },
            }
        }
        self.push(style.quote());
        Ok(())
    }
}

/// Formats a number as Go's `strconv.FormatFloat(number, 'g', -1, 64)` does.
fn float(number: f64) -> String {
    let scientific = format!("{number:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or_default();
    match exponent.parse().unwrap_or(0) {
        -4..6 => number.to_string(),
        exponent => format!("{digits}e{exponent:+03}"),
    }
}
