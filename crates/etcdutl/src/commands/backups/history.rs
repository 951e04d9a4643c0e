//! `etcdutl backup history`.

use std::io::Write as _;

use backup::read::Event;
use backup::{Target, format_time};
use cli::{Command, Failure, Flag, Invocation};
use go_compat::quote_bytes;
use serde_json::json;

use super::super::interruptible;
use super::decode::{DECODE, add_object, document};
use super::list::describe_gap;
use super::{base64, first_source, is_json};
use crate::backups::Backups;

const PREFIX: Flag<bool> = Flag::switch("prefix", "Show all keys that start with the given one");

pub(super) fn command() -> Command {
    Command::new(
        "history <url> <key> [options]",
        "Shows every change of a key that a continuous backup has",
    )
    .flag(&PREFIX)
    .flag(&DECODE)
    .exactly(2)
    .run(run)
}

fn run(call: &mut Invocation) -> Result<(), Failure> {
    let is_json = is_json(call)?;
    let source = first_source(call);
    let key = call.args[1].clone();
    let is_prefix = call.flags.get(&PREFIX);
    let decodes = call.flags.get(&DECODE);
    let matches = |found: &[u8]| found == key || is_prefix && found.starts_with(&key);
    // The events are printed as they are found, because they may not fit into memory.
    let mut count = 0_u64;
    let mut print = |event: Event| {
        count += 1;
        let printed = match (is_json, count) {
            (true, 1) => write!(call.out, "[{}", to_json(&event, decodes)),
            (true, _) => write!(call.out, ",{}", to_json(&event, decodes)),
            (false, _) if decodes => {
                write!(call.out, "{}", document(&to_line(&event, false), &event.kv))
            }
            (false, _) => writeln!(call.out, "{}", to_line(&event, true)),
        };
        printed.map_err(|error| backup::Error::Store(go_compat::os_error(&error)))
    };
    interruptible(|interrupt| {
        let backups = Backups::open(&source, interrupt)?;
        let line = backups.line(&backups.histories[backups.select(&[Target::Latest])?])?;
        for gap in line.gaps() {
            tracing::warn!(
                gap = describe_gap(&gap),
                "changes in a gap of the backup may be missing"
            );
        }
        let search = |progress: backup::read::Progress<'_>| {
            backups.reader.events(&line, &matches, progress, &mut print)
        };
        Ok(backups.track("searching", line.searched_bytes(), search)?)
    })?;
    match (is_json, count) {
        (true, 0) => writeln!(call.out, "[]")?,
        (true, _) => writeln!(call.out, "]")?,
        (false, 0) => writeln!(
            call.err,
            "The backup has no change of {}.",
            quote_bytes(&key)
        )?,
        (false, _) => {}
    }
    Ok(())
}

fn to_line(event: &Event, with_value: bool) -> String {
    let revision = event.revision;
    let key = quote_bytes(&event.kv.key);
    let before = if event.is_time_upper_bound {
        "before "
    } else if !event.clock_error.is_zero() {
        "about "
    } else {
        ""
    };
    let start = format!("{revision}, {before}{}", format_time(event.time));
    if event.is_deletion {
        return format!("{start}, DELETE, {key}");
    }
    let lease = (event.kv.lease != 0).then(|| format!(", lease {:x}", event.kv.lease));
    let value = with_value.then(|| format!(", {}", quote_bytes(&event.kv.value)));
    format!(
        "{start}, PUT, {key}{}{}",
        value.unwrap_or_default(),
        lease.unwrap_or_default()
    )
}

fn to_json(event: &Event, decodes: bool) -> String {
    let mut json = json!({
        "revision": event.revision,
        "time": format_time(event.time),
        "time_is_upper_bound": event.is_time_upper_bound,
        "clock_error_seconds": event.clock_error.as_micros() as f64 / 1e6,
        "from_full_copy": event.is_from_full_copy,
        "type": if event.is_deletion { "DELETE" } else { "PUT" },
        "key": base64(&event.kv.key),
        "value": base64(&event.kv.value),
        "create_revision": event.kv.create_revision,
        "version": event.kv.version,
        "lease": event.kv.lease,
    })
    .to_string();
    if decodes {
        add_object(&mut json, "object", &event.kv);
    }
    json
}
