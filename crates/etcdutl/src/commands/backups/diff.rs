//! `etcdutl backup diff`.

use std::io::Write as _;

use backup::Target;
use backup::read::Difference;
use cli::{Command, Failure, Flag, Invocation};
use go_compat::quote_bytes;
use serde_json::json;

use super::super::interruptible;
use super::{base64, first_source, is_json, parse_time};
use crate::backups::Backups;

const FROM: Flag<String> = Flag::text(
    "from",
    "",
    "The first moment: a revision, a time in RFC 3339, or a relative time such as -15m",
)
.required();
const TO: Flag<String> = Flag::text(
    "to",
    "latest",
    "The second moment: a revision, a time in RFC 3339, a relative time such as -15m, or 'latest'",
);
const PREFIX: Flag<Vec<u8>> = Flag::bytes("prefix", "", "Compare only the keys with this prefix");
const EMIT_PUTS: Flag<bool> = Flag::switch(
    "emit-puts",
    "Print a shell script of etcdctl commands that gives deleted and modified keys their values of --from",
);

pub(super) fn command() -> Command {
    Command::new(
        "diff <url> --from {moment} [--to {moment}] [options]",
        "Shows the keys that differ between two moments of a continuous backup",
    )
    .flag(&FROM)
    .flag(&TO)
    .flag(&PREFIX)
    .flag(&EMIT_PUTS)
    .exactly(1)
    .run(run)
}

fn target(call: &Invocation, flag: &Flag<String>) -> Result<Target, Failure> {
    let text = call.flags.get(flag);
    match text.parse() {
        Ok(revision) => Ok(Target::Revision(revision)),
        Err(_) if text == "latest" => Ok(Target::Latest),
        Err(_) => parse_time(flag.spec().name, &text),
    }
}

fn run(call: &mut Invocation) -> Result<(), Failure> {
    let (is_json, source) = (is_json(call)?, first_source(call));
    let (from, to) = (target(call, &FROM)?, target(call, &TO)?);
    let (prefix, emits_puts) = (call.flags.get(&PREFIX), call.flags.get(&EMIT_PUTS));
    if is_json && emits_puts {
        return Err(Failure::arguments(
            "--emit-puts prints a script; -w json has the values without it",
        ));
    }
    let (revisions, differences) = interruptible(|interrupt| {
        let mut backups = Backups::open(&source, interrupt)?;
        let at = backups.select(&[from, to])?;
        let (mut from, mut to) = (backups.moment(at, from)?, backups.moment(at, to)?);
        loop {
            let bytes = from.bytes().saturating_add(to.bytes());
            let compared = backups.track("comparing", bytes, |progress| {
                backups
                    .reader
                    .differences(&from, &to, &prefix, is_json || emits_puts, progress)
            });
            match compared {
                Ok(differences) => return Ok(((from.revision, to.revision), differences)),
                Err(error) => {
                    from = backups.avoid(at, from.target(), error)?;
                    to = backups.moment(at, to.target())?;
                }
            }
        }
    })?;
    if is_json {
        write!(
            call.out,
            r#"{{"from_revision":{},"to_revision":{},"changes":["#,
            revisions.0, revisions.1
        )?;
        for (number, difference) in differences.iter().enumerate() {
            write!(
                call.out,
                "{}{}",
                if number > 0 { "," } else { "" },
                to_json(difference)
            )?;
        }
        return Ok(writeln!(call.out, "]}}")?);
    }
    for difference in &differences {
        if emits_puts {
            call.out
                .write_all(to_command(difference).unwrap_or_default().as_bytes())?;
        } else {
            writeln!(
                call.out,
                "{:<10}{}",
                kind(difference),
                quote_bytes(&difference.key)
            )?;
        }
    }
    Ok(())
}

fn kind(difference: &Difference) -> &'static str {
    match (&difference.before, difference.revision_after) {
        (None, _) => "CREATED",
        (Some(_), 0) => "DELETED",
        (Some(_), _) => "MODIFIED",
    }
}

/// Returns the command that restores a key, unless it has changed again since the second moment.
///
/// A transaction is read from standard input with Go's escapes, so it can carry any bytes. The
/// shell expands nothing in it, and no line of it can equal the delimiter.
fn to_command(difference: &Difference) -> Option<String> {
    let before = difference.before.as_ref()?;
    let (key, value) = (quote_bytes(&before.key), quote_bytes(&before.value));
    // `etcdctl` rejects the two's complement that `{:x}` prints for a negative ID.
    let sign = if before.lease < 0 { "-" } else { "" };
    let id = before.lease.unsigned_abs();
    let lease = (id != 0).then(|| format!("--lease={sign}{id:x} "));
    Some(format!(
        "etcdctl txn <<'END'\nmod({key}) = \"{}\"\n\nput {}-- {key} {value}\n\n\nEND\n",
        difference.revision_after,
        lease.unwrap_or_default()
    ))
}

fn to_json(difference: &Difference) -> serde_json::Value {
    let before = difference.before.as_ref();
    json!({
        "type": kind(difference),
        "key": base64(&difference.key),
        "from_value": before.map(|kv| base64(&kv.value)),
        "from_lease": before.map(|kv| kv.lease),
        "from_mod_revision": before.map_or(0, |kv| kv.mod_revision),
        "to_mod_revision": difference.revision_after,
    })
}
