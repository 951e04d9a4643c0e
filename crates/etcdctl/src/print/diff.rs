//! Output of `endpoint diff`, which is written as the differences are found.

use std::collections::BTreeMap;
use std::io::{self, Write};

use api::mvccpb::KeyValue;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::columns::printable;
use super::{Buffer, Format, Lines, Style, UnsupportedFormat};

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

/// What was compared, and the result.
#[derive(Debug)]
pub struct DiffSummary<'a> {
    /// Each member that was read, with the revision at which it was read.
    pub revisions: Vec<(&'a str, i64)>,
    /// Whether members that have applied the same log are at different revisions.
    pub is_offset: bool,
    /// The number of keys that any member has.
    pub keys: u64,
    /// The members that agree on all of these keys, the largest group first.
    pub groups: Vec<Vec<&'a str>>,
    /// The members that lack the latest changes.
    pub behind: Vec<&'a str>,
    /// The members that could not be read.
    pub unread: Vec<String>,
}

impl DiffSummary<'_> {
    /// Returns whether the comparison is complete, and has found nothing.
    pub const fn shows_agreement(&self) -> bool {
        self.groups.len() == 1
            && !self.is_offset
            && self.behind.is_empty()
            && self.unread.is_empty()
    }

    /// Returns the revision, if one number applies to all members.
    fn revision(&self) -> Option<i64> {
        match self.revisions.first() {
            Some((_, revision)) if !self.is_offset => Some(*revision),
            _ => None,
        }
    }

    fn write(&self, out: &mut impl Write, differing: u64) -> io::Result<()> {
        let keys = self.keys;
        if let Some(revision) = self.revision() {
            writeln!(
                out,
                "Keys that differ at revision {revision}: {differing} of {keys}."
            )?;
        } else {
            writeln!(
                out,
                "Keys that clients were writing just now may appear although they are equal."
            )?;
            writeln!(
                out,
                "Keys whose latest values or leases differ: {differing} of {keys}."
            )?;
        }
        for group in &self.groups {
            match &group[..] {
                [member] => writeln!(out, "{member} agrees with no other member.")?,
                members => writeln!(out, "{} agree.", members.join(", "))?,
            }
        }
        if self.is_offset {
            let each = self.revisions.iter();
            let each: Vec<String> = each.map(|(name, at)| format!("{name} at {at}")).collect();
            writeln!(
                out,
                "The members have diverged: they have the same log, but other revisions ({}).",
                each.join(", ")
            )?;
        }
        for member in &self.behind {
            writeln!(
                out,
                "The latest changes were not compared, because {member} lacks them."
            )?;
        }
        if !self.unread.is_empty() {
            writeln!(out, "Not compared: {}.", self.unread.join(", "))?;
        }
        Ok(())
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
            return out.write_all(&Buffer::collect(|text| self.lines(found, text)));
        }
        let separator = match self.differing_keys {
            1 => r#"{"differences":["#,
            _ => ",",
        };
        write!(out, "{separator}{}", self.json(found))
    }

    /// Writes the summary.
    pub fn finish(self, out: &mut impl Write, summary: &DiffSummary<'_>) -> io::Result<()> {
        if self.style.format == Format::Simple {
            return summary.write(out, self.differing_keys);
        }
        if self.differing_keys == 0 {
            write!(out, r#"{{"differences":["#)?;
        }
        write!(out, "]")?;
        let revisions: BTreeMap<_, _> = summary.revisions.iter().copied().collect();
        for (name, value) in [
            ("agree", json!(summary.shows_agreement())),
            ("revision", json!(summary.revision())),
            ("revisions", json!(revisions)),
            ("keys", json!(summary.keys)),
            ("groups", json!(summary.groups)),
            ("behind", json!(summary.behind)),
            ("unread", json!(summary.unread)),
        ] {
            write!(out, r#","{name}":{value}"#)?;
        }
        writeln!(out, "}}")
    }

    fn lines(&self, found: &Difference<'_>, out: &mut Buffer) {
        let mut lines = Lines::new(out, self.style.hex);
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
fn add_data(lines: &mut Lines<'_>, data: &[u8]) {
    if lines.is_hex() {
        lines.data(data);
    } else {
        lines.line(printable(data));
    }
}
