//! The output of `undelete`. It is printed as the keys are done, because they may not fit into memory.

use std::io::{self, Write as _};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cli::{Failure, Output, Progress};
use go_compat::{push_hex_escapes, quote_bytes};
use serde_json::Value;

use super::slice::Extent;
use crate::Ctl;
use crate::diagnosis::printable;
use crate::print::{Format, Style, UnsupportedFormat};
use crate::progress::progress;

/// Maximum number of keys that a terminal lists, apart from those that are left alone.
const MAX_LISTED_KEYS: u64 = 100;
/// Erases the progress bar, which is drawn again with its next update.
const ERASE_LINE: &[u8] = b"\r\x1b[K";

/// What has become of a key.
pub(super) enum Outcome {
    /// With the bytes of its key and value.
    WouldRestore(usize),
    Restored,
    AlreadyRestored,
    Written,
    DeletedAgain,
    HadLease,
    LeaseEnded,
    TooLarge,
    Conflict(String),
}

impl Outcome {
    const fn state(&self) -> &'static str {
        match self {
            Self::WouldRestore(_) => "WOULD_RESTORE",
            Self::Restored => "RESTORED",
            Self::AlreadyRestored => "ALREADY_RESTORED",
            _ => "LEFT_ALONE",
        }
    }

    /// Returns why the key is left alone.
    fn reason(&self) -> Option<String> {
        Some(printable(match self {
            Self::WouldRestore(_) | Self::Restored | Self::AlreadyRestored => return None,
            Self::Written => "it was written since",
            Self::DeletedAgain => "it was written and deleted again since",
            Self::HadLease => write_back::HAD_LEASE,
            Self::LeaseEnded => "its lease has ended",
            Self::TooLarge => "it is too large for a transaction",
            Self::Conflict(harm) => harm,
        }))
    }
}

pub(super) struct Line<'a> {
    pub key: &'a [u8],
    /// The revision of the deletion.
    pub revision: i64,
    pub outcome: Outcome,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    /// The keys that have returned, or would.
    pub restored: u64,
    /// The bytes of the keys and values that would return.
    pub bytes: u64,
    pub already_restored: u64,
    pub left_alone: u64,
    /// Those among `left_alone` that no transaction can hold.
    pub too_large: u64,
}

impl Counts {
    const fn total(self) -> u64 {
        self.restored + self.already_restored + self.left_alone
    }

    const fn add(&mut self, outcome: &Outcome) {
        match outcome {
            Outcome::WouldRestore(bytes) => {
                self.restored += 1;
                self.bytes += *bytes as u64;
            }
            Outcome::Restored => self.restored += 1,
            Outcome::AlreadyRestored => self.already_restored += 1,
            _ => self.left_alone += 1,
        }
        if matches!(outcome, Outcome::TooLarge) {
            self.too_large += 1;
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Preview,
    /// The preview before the writes, which shows only its progress.
    Silent,
    Apply,
}

pub(super) struct Report {
    out: Output,
    is_on_terminal: bool,
    err: Output,
    style: Style,
    extent: Extent,
    mode: Mode,
    counts: Counts,
    unlisted: u64,
    progress: Option<Progress>,
}

/// Fails for a format that cannot be printed piece by piece.
pub(super) fn check_format(format: Format) -> Result<(), Failure> {
    match format {
        Format::Simple | Format::Json | Format::Fields => Ok(()),
        Format::Table | Format::Protobuf => Err(UnsupportedFormat(format).into()),
    }
}

impl Report {
    /// Prints what precedes the keys.
    pub fn start(ctl: &Ctl<'_>, extent: Extent, applies: bool) -> io::Result<Self> {
        let Extent { count, first, last } = extent;
        let mut out = ctl.call.out.clone();
        let deletions = counted(count, "deletion");
        match ctl.style().format {
            Format::Json => write!(
                out,
                r#"{{"first_revision":{first},"revision":{last},"applied":{applies},"keys":["#
            )?,
            Format::Fields => writeln!(
                out,
                "\"FirstRevision\" : {first}\n\"Revision\" : {last}\n\"Applied\" : {applies}"
            )?,
            _ if first == last => writeln!(out, "Found {deletions} at revision {last}.")?,
            _ => writeln!(out, "Found {deletions} in revisions {first} to {last}.")?,
        }
        // After an interruption, the user needs the revision.
        out.flush()?;
        let mode = if applies { Mode::Apply } else { Mode::Preview };
        Ok(Self::new(ctl, extent, mode))
    }

    pub fn silent(ctl: &Ctl<'_>, extent: Extent) -> Self {
        Self::new(ctl, extent, Mode::Silent)
    }

    fn new(ctl: &Ctl<'_>, extent: Extent, mode: Mode) -> Self {
        let step = match mode {
            Mode::Apply => "restoring",
            Mode::Preview | Mode::Silent => "checking",
        };
        let err = &ctl.call.err;
        let is_on_terminal = ctl.call.out.is_terminal();
        // JSON is one line, which the bar would erase.
        let has_bar = ctl.style().format != Format::Json || !is_on_terminal;
        Self {
            out: ctl.call.out.clone(),
            is_on_terminal,
            err: err.clone(),
            style: ctl.style(),
            extent,
            mode,
            counts: Counts::default(),
            unlisted: 0,
            progress: has_bar.then(|| progress(err, step, extent.count, |it| it.to_string())),
        }
    }

    pub fn applies(&self) -> bool {
        self.mode == Mode::Apply
    }

    pub fn add(&mut self, lines: &[Line<'_>]) -> io::Result<()> {
        let mut text = String::new();
        for line in lines {
            text.push_str(&match self.style.format {
                Format::Json => self.json(line),
                Format::Fields => fields(line),
                _ => self.simple(line),
            });
            self.counts.add(&line.outcome);
        }
        if !text.is_empty() {
            self.print(&text)?;
        }
        if let Some(progress) = &self.progress {
            progress.reached(self.counts.total());
        }
        Ok(())
    }

    pub fn warn(&mut self, warning: &str) -> io::Result<()> {
        if self.mode == Mode::Silent {
            return Ok(());
        }
        self.erase_bar()?;
        writeln!(self.err, "Warning: {warning}")
    }

    fn erase_bar(&mut self) -> io::Result<()> {
        if self.progress.is_some() && self.err.is_terminal() {
            self.err.write_all(ERASE_LINE)?;
        }
        Ok(())
    }

    fn print(&mut self, text: &str) -> io::Result<()> {
        if self.mode == Mode::Silent {
            return Ok(());
        }
        if self.is_on_terminal {
            self.erase_bar()?;
        }
        self.out.write_all(text.as_bytes())?;
        self.out.flush()
    }

    fn simple(&mut self, line: &Line<'_>) -> String {
        let reason = line.outcome.reason();
        let listed = self.counts.restored + self.counts.already_restored;
        if reason.is_none() && listed >= MAX_LISTED_KEYS && self.is_on_terminal {
            self.unlisted += 1;
            return String::new();
        }
        let key = if self.style.hex {
            let mut escapes = Vec::new();
            push_hex_escapes(&mut escapes, line.key);
            cli::text(&escapes)
        } else {
            quote_bytes(line.key)
        };
        let is_ambiguous = self.extent.first != self.extent.last;
        let revision = is_ambiguous.then(|| format!(" (revision {})", line.revision));
        format!(
            "{:<18}{key}{}{}\n",
            line.outcome.state(),
            revision.unwrap_or_default(),
            reason.map_or_default(|it| format!(": {it}"))
        )
    }

    fn json(&self, line: &Line<'_>) -> String {
        let reason = line.outcome.reason();
        let reason = reason.map(|it| format!(r#","reason":{}"#, Value::from(it)));
        format!(
            r#"{}{{"key":"{}","revision":{},"state":"{}"{}}}"#,
            if self.counts.total() > 0 { "," } else { "" },
            STANDARD.encode(line.key),
            line.revision,
            line.outcome.state(),
            reason.unwrap_or_default()
        )
    }

    /// Says how far the writes have come. Some of those that were in flight may have succeeded too.
    pub fn abandon(mut self) -> io::Result<()> {
        self.erase_bar()?;
        writeln!(
            self.err,
            "Stopped after {} of {}, with at least {} restored.",
            self.counts.total(),
            counted(self.extent.count, "deletion"),
            counted(self.counts.restored, "key")
        )
    }

    /// Prints what follows the keys. `command` writes them back.
    pub fn finish(mut self, command: &str) -> io::Result<Counts> {
        let Counts {
            restored,
            already_restored,
            left_alone,
            ..
        } = self.counts;
        let quoted = Value::from(command);
        let text = match self.style.format {
            Format::Json => format!(
                "],\"restored\":{restored},\"already_restored\":{already_restored},\
                 \"left_alone\":{left_alone},\"command\":{quoted}}}\n"
            ),
            Format::Fields => format!(
                "\"Restored\" : {restored}\n\"AlreadyRestored\" : {already_restored}\n\
                 \"LeftAlone\" : {left_alone}\n\"Command\" : {quoted}\n"
            ),
            _ => self.summary(command),
        };
        self.print(&text)?;
        Ok(self.counts)
    }

    fn summary(&self, command: &str) -> String {
        let counts = self.counts;
        let mut lines = Vec::new();
        if self.unlisted > 0 {
            let more = self.unlisted;
            lines.push(format!("... and {more} more; a pipe or file gets them all"));
        }
        let verb = if self.applies() {
            "Restored"
        } else {
            "Would restore"
        };
        let mut parts = vec![format!("{verb} {}", counted(counts.restored, "key"))];
        if counts.already_restored > 0 {
            parts.push(format!("{} already restored", counts.already_restored));
        }
        if counts.left_alone > 0 {
            parts.push(format!("{} left alone", counts.left_alone));
        }
        lines.push(format!("{}.", parts.join("; ")));
        if !self.applies() && counts.restored > 0 {
            lines.push(format!("Nothing was written. To do so, run:\n  {command}"));
        }
        lines.join("\n") + "\n"
    }
}

fn fields(line: &Line<'_>) -> String {
    format!(
        "\"Key\" : {}\n\"DeleteRevision\" : {}\n\"State\" : \"{}\"\n\"Reason\" : {}\n",
        quote_bytes(line.key),
        line.revision,
        line.outcome.state(),
        go_compat::quote(&line.outcome.reason().unwrap_or_default())
    )
}

pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
