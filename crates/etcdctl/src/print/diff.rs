//! Output of `endpoint diff`, which is written as the differences are found.

use std::io::{self, Write};

use api::mvccpb::KeyValue;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::columns::printable;
use super::{Format, Lines, Style, UnsupportedFormat};

/// What a group of members has under a key.
#[derive(Debug)]
pub struct Holding<'a> {
    /// The names of the members.
    pub members: Vec<&'a str>,
    /// Their pair, unless they lack the key.
    pub pair: Option<&'a KeyValue>,
}

/// The holdings of one key, of which there are at least two.
#[derive(Debug)]
pub struct Difference<'a>(pub Vec<Holding<'a>>);

impl Difference<'_> {
    fn pairs(&self) -> impl Iterator<Item = &KeyValue> {
        self.0.iter().filter_map(|holding| holding.pair)
    }

    fn key(&self) -> &[u8] {
        self.pairs().next().map_or(&[], |pair| &pair.key)
    }

    /// Returns a letter that equal values share. Unlike a hash, it reveals nothing about a secret.
    fn letter(&self, pair: &KeyValue) -> char {
        let first = self.pairs().position(|other| other.value == pair.value);
        ('A'..='Z').nth(first.unwrap_or(0)).unwrap_or('?')
    }
}

/// A report in the `simple` or the `json` format.
#[derive(Debug)]
pub struct DiffReport {
    style: Style,
    shows_values: bool,
    differing_keys: u64,
}

impl DiffReport {
    /// Starts a report. A table is unsupported, because it needs all rows at once.
    pub const fn new(style: Style, shows_values: bool) -> Result<Self, UnsupportedFormat> {
        match style.format {
            Format::Simple | Format::Json => Ok(Self {
                style,
                shows_values,
                differing_keys: 0,
            }),
            other => Err(UnsupportedFormat(other)),
        }
    }

    /// Writes one key that differs.
    pub fn difference(&mut self, out: &mut impl Write, found: &Difference<'_>) -> io::Result<()> {
        self.differing_keys += 1;
        if self.style.format == Format::Simple {
            return out.write_all(&self.lines(found).out);
        }
        let separator = match self.differing_keys {
            1 => r#"{"differences":["#,
            _ => ",",
        };
        write!(out, "{separator}{}", self.json(found))
    }

    /// Writes the summary. Each of `groups` has members that agree on all `keys`.
    pub fn finish(
        self,
        out: &mut impl Write,
        revision: i64,
        keys: u64,
        groups: &[Vec<&str>],
        unread: &[String],
    ) -> io::Result<()> {
        let differing = self.differing_keys;
        if self.style.format == Format::Json {
            if differing == 0 {
                write!(out, r#"{{"differences":["#)?;
            }
            let (groups, unread) = (json!(groups), json!(unread));
            write!(out, r#"],"revision":{revision},"keys":{keys},"#)?;
            return writeln!(out, r#""groups":{groups},"unread":{unread}}}"#);
        }
        writeln!(
            out,
            "Keys that differ at revision {revision}: {differing} of {keys}."
        )?;
        for group in groups {
            match &group[..] {
                [member] => writeln!(out, "{member} agrees with no other member.")?,
                members => writeln!(out, "{} agree.", members.join(", "))?,
            }
        }
        if !unread.is_empty() {
            writeln!(out, "Not compared: {}.", unread.join(", "))?;
        }
        Ok(())
    }

    fn lines(&self, found: &Difference<'_>) -> Lines {
        let mut lines = Lines::new(self.style.hex);
        add_data(&mut lines, found.key());
        for holding in &found.0 {
            let members = holding.members.join(", ");
            let Some(pair) = holding.pair else {
                lines.line(format_args!("  {members}: missing"));
                continue;
            };
            let lease = match pair.lease {
                0 => String::new(),
                id => format!(", lease {id:016x}"),
            };
            lines.line(format_args!(
                "  {members}: value {} ({} bytes), created {}, modified {}, version {}{lease}",
                found.letter(pair),
                pair.value.len(),
                pair.create_revision,
                pair.mod_revision,
                pair.version,
            ));
            if self.shows_values {
                lines.bytes(b"    ");
                add_data(&mut lines, &pair.value);
            }
        }
        lines
    }

    fn json(&self, found: &Difference<'_>) -> Value {
        let holdings = found.0.iter().map(|holding| {
            let pair = holding.pair.map(|pair| {
                let mut fields = json!({
                    "create_revision": pair.create_revision,
                    "mod_revision": pair.mod_revision,
                    "version": pair.version,
                    "lease": pair.lease,
                    "value_label": found.letter(pair),
                    "value_bytes": pair.value.len(),
                });
                if self.shows_values {
                    fields["value"] = STANDARD.encode(&pair.value).into();
                }
                fields
            });
            json!({ "members": holding.members, "kv": pair })
        });
        json!({
            "name": cli::text(found.key()),
            "key": STANDARD.encode(found.key()),
            "groups": holdings.collect::<Vec<_>>(),
        })
    }
}

/// Adds a key or value as exactly one line.
fn add_data(lines: &mut Lines, data: &[u8]) {
    if lines.is_hex() {
        lines.data(data);
    } else {
        lines.line(printable(data));
    }
}
