//! The subcommands of `etcdutl backup`, which read continuous backups.

mod decode;
mod diff;
mod history;
mod list;
mod prune;
pub(super) mod restore;
mod verify;

use std::io::Write as _;

use backup::{Target, Time};
use cli::{Command, Failure, Flag, Invocation, exit};

use super::print::Format;
use crate::backups::Source;

pub(super) const IDENTITY: Flag<Vec<String>> = Flag::list(
    "identity",
    &[],
    "Files with the age private keys of an encrypted backup",
)
.short('i');
pub(super) const REQUIRE_ENCRYPTION: Flag<bool> = Flag::switch(
    "require-encryption",
    "Fail if any part of the backup that is read is not encrypted. With --identity, the default is true",
);
pub(super) const HISTORY: Flag<String> = Flag::text(
    "history",
    "",
    "ID of the history to use if the URL holds several, as 'backup list' prints it",
);

/// Adds the subcommands to `backup`.
pub(super) fn add_to(backup: Command) -> Command {
    let all = [
        list::command(),
        verify::command(),
        restore::command(),
        history::command(),
        diff::command(),
        prune::command(),
    ];
    let all = all.into_iter().map(|command| {
        command
            .flag(&IDENTITY)
            .flag(&REQUIRE_ENCRYPTION)
            .flag(&HISTORY)
    });
    all.fold(backup, Command::command)
}

/// Returns the source with this URL and the common flags.
pub(super) fn source(call: &Invocation, url: &str) -> Source {
    let identities = call.flags.get(&IDENTITY);
    // A command that succeeds with a key would otherwise pass for proof of the encryption.
    let requires_encryption = if call.flags.is_given(&REQUIRE_ENCRYPTION) {
        call.flags.get(&REQUIRE_ENCRYPTION)
    } else {
        !identities.is_empty()
    };
    Source {
        url: url.to_owned(),
        identities,
        requires_encryption,
        history: call.flags.get(&HISTORY),
        ..Source::default()
    }
}

/// Returns the source of a command whose first argument is the URL.
fn first_source(call: &Invocation) -> Source {
    source(call, call.string_args().first().map_or("", String::as_str))
}

/// Returns whether the output is JSON, for a command that has only that and the `simple` format.
pub(super) fn is_json(call: &Invocation) -> Result<bool, Failure> {
    match Format::from_flags(call)? {
        Format::Json => Ok(true),
        Format::Simple => Ok(false),
        _ => Err(Failure::new(
            exit::BAD_FEATURE,
            "only simple and json are supported as output formats",
        )),
    }
}

pub(super) fn print_json(call: &mut Invocation, value: &serde_json::Value) -> Result<(), Failure> {
    Ok(writeln!(call.out, "{value}")?)
}

/// Parses the time of a flag: in RFC 3339, or a negative duration that counts from now.
fn parse_time(flag: &str, text: &str) -> Result<Target, Failure> {
    let invalid = || {
        let text = go_compat::quote(text);
        Failure::arguments(format!(
            "--{flag}: {text} is not a time such as 2026-01-31T12:00:00Z, -15m or -2d"
        ))
    };
    let nanos = if text.starts_with('-') {
        let offset = go_compat::parse_long_duration(text).ok();
        offset.map(|offset| crate::clock::now().saturating_add(offset))
    } else {
        go_compat::parse_rfc3339(text)
    };
    let nanos = nanos.ok_or_else(invalid)?;
    Ok(Target::Time(Time::from_micros(nanos.div_euclid(1000))))
}

fn base64(bytes: &[u8]) -> String {
    base64::Engine::encode(&base64::engine::general_purpose::STANDARD, bytes)
}
