//! `etcdutl backup diff`.

mod deletions;
mod recovery;
mod selection;

use std::collections::HashMap;
use std::io::Write as _;

use api::mvccpb::KeyValue;
use backup::Target;
use backup::read::{Difference, Moment};
use cli::{Command, Failure, Flag, Invocation};
use go_compat::quote_bytes;
use serde_json::json;

use self::recovery::Recovery;
use self::selection::{History, Selection};
use super::super::interruptible;
use super::decode::{DECODE, add_object, document};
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
const KEY: Flag<Vec<u8>> = Flag::bytes("key", "", "Compare only this key");
const DELETED: Flag<bool> = Flag::switch(
    "deleted",
    "Select only the keys that were deleted between the moments and never written again, each with its last value",
);
const EMIT_PUTS: Flag<bool> = Flag::switch(
    "emit-puts",
    "Print a shell script of etcdctl commands that gives deleted and modified keys their values of --from",
);
const FORCE: Flag<bool> = Flag::switch(
    "force",
    "With --emit-puts, include the Kubernetes objects that are omitted as harmful",
);
const LEASED: Flag<bool> = Flag::switch(
    "leased",
    "With --emit-puts, include the keys that had a lease; each returns only while its lease lives",
);
const NAMESPACE: Flag<String> = Flag::text(
    "namespace",
    "",
    "Compare only this Kubernetes namespace and the objects in it",
);
const EMIT_MANIFESTS: Flag<bool> = Flag::switch(
    "emit-manifests",
    "Print YAML with which kubectl create brings back the deleted Kubernetes objects",
);

pub(super) fn command() -> Command {
    Command::new(
        "diff <url> --from {moment} [--to {moment}] [options]",
        "Shows the keys that differ between two moments of a continuous backup",
    )
    .flag(&FROM)
    .flag(&TO)
    .flag(&PREFIX)
    .flag(&KEY)
    .flag(&DELETED)
    .flag(&EMIT_PUTS)
    .flag(&FORCE)
    .flag(&LEASED)
    .flag(&DECODE)
    .flag(&NAMESPACE)
    .flag(&EMIT_MANIFESTS)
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

/// What the command prints.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Output {
    Keys,
    Documents,
    Json,
    Puts,
    Manifests,
}

fn output(call: &Invocation) -> Result<Output, Failure> {
    let puts = call.flags.get(&EMIT_PUTS);
    let manifests = call.flags.get(&EMIT_MANIFESTS);
    match (is_json(call)?, call.flags.get(&DECODE), puts, manifests) {
        (true, _, true, _) => Err(Failure::arguments(
            "--emit-puts prints a script; -w json has the values without it",
        )),
        (true, _, _, true) => Err(Failure::arguments(
            "--emit-manifests prints YAML; -w json has the objects with --decode",
        )),
        (true, ..) => Ok(Output::Json),
        (_, false, true, false) => Ok(Output::Puts),
        (_, _, true, _) => Err(Failure::arguments(
            "--emit-puts cannot be combined with --decode or --emit-manifests",
        )),
        (.., true) => Ok(Output::Manifests),
        (_, true, ..) => Ok(Output::Documents),
        _ => Ok(Output::Keys),
    }
}

/// The differences between two moments.
struct Comparison {
    from_revision: i64,
    to_revision: i64,
    differences: Vec<Difference>,
    /// With `--decode`, the pairs of created and modified keys at the second moment.
    after: HashMap<Vec<u8>, KeyValue>,
}

fn run(call: &mut Invocation) -> Result<(), Failure> {
    let output = output(call)?;
    for flag in [&FORCE, &LEASED] {
        if call.flags.get(flag) && output != Output::Puts {
            let message = format!("--{} is only for --emit-puts", flag.spec().name);
            return Err(Failure::arguments(message));
        }
    }
    let is_exact = call.flags.is_given(&KEY);
    if is_exact && call.flags.is_given(&PREFIX) {
        return Err(Failure::arguments("--key cannot be combined with --prefix"));
    }
    let selection = Selection {
        prefix: call.flags.get(if is_exact { &KEY } else { &PREFIX }),
        is_exact,
        only_deleted: call.flags.get(&DELETED),
        namespace: call
            .flags
            .is_given(&NAMESPACE)
            .then(|| call.flags.get(&NAMESPACE)),
    };
    if matches!(output, Output::Puts | Output::Manifests) {
        let recovery = read(call, |history, moments| {
            Recovery::read(history, moments, &selection, output)
        })?;
        return match output {
            Output::Puts => recovery.print_puts(call, &selection),
            _ => recovery.print_manifests(call),
        };
    }
    let comparison = compare(call, &selection, output)?;
    if output == Output::Json {
        return print_json(call, &comparison);
    }
    for difference in &comparison.differences {
        let text = match output {
            Output::Documents => to_documents(difference, comparison.after.get(&difference.key)),
            _ => format!("{:<10}{}\n", kind(difference), quote_bytes(&difference.key)),
        };
        call.out.write_all(text.as_bytes())?;
    }
    Ok(())
}

/// Runs `work` on the moments of `--from` and `--to`.
fn read<T>(
    call: &Invocation,
    work: impl FnOnce(&mut History<'_>, [Moment; 2]) -> Result<T, crate::Error>,
) -> Result<T, Failure> {
    let from = target(call, &FROM)?;
    let to = target(call, &TO)?;
    let source = first_source(call);
    interruptible(|interrupt| {
        let backups = Backups::open(&source, interrupt)?;
        let at = backups.select(&[from, to])?;
        let mut history = History { backups, at };
        let from = match from {
            Target::Revision(revision) if call.flags.get(&DELETED) => {
                history.not_before_start(revision)?
            }
            other => other,
        };
        let moments = [history.moment(from)?, history.moment(to)?];
        work(&mut history, moments)
    })
}

fn compare(
    call: &Invocation,
    selection: &Selection,
    output: Output,
) -> Result<Comparison, Failure> {
    let with_after = call.flags.get(&DECODE);
    read(call, |history, [mut from, mut to]| {
        let differences =
            history.differences(&mut from, &mut to, selection, output != Output::Keys)?;
        if differences.is_empty() && selection.namespace.is_none() {
            history.warn_if_unmatched(&mut to, selection)?;
        }
        // A difference has only the earlier value.
        let backward = if with_after {
            history.differences(&mut to, &mut from, selection, true)?
        } else {
            Vec::new()
        };
        let after = backward
            .into_iter()
            .filter_map(|later| Some((later.key, later.before?)));
        Ok(Comparison {
            from_revision: from.revision,
            to_revision: to.revision,
            differences,
            after: after.collect(),
        })
    })
}

fn print_json(call: &mut Invocation, comparison: &Comparison) -> Result<(), Failure> {
    write!(
        call.out,
        r#"{{"from_revision":{},"to_revision":{},"changes":["#,
        comparison.from_revision, comparison.to_revision
    )?;
    for (number, difference) in comparison.differences.iter().enumerate() {
        let mut json = to_json(difference).to_string();
        if let Some(before) = &difference.before
            && call.flags.get(&DECODE)
        {
            add_object(&mut json, "from_object", before);
        }
        if let Some(after) = comparison.after.get(&difference.key) {
            add_object(&mut json, "to_object", after);
        }
        write!(call.out, "{}{json}", if number > 0 { "," } else { "" })?;
    }
    Ok(writeln!(call.out, "]}}")?)
}

fn to_documents(difference: &Difference, after: Option<&KeyValue>) -> String {
    let title = format!("{} {}", kind(difference), quote_bytes(&difference.key));
    let before = difference
        .before
        .as_ref()
        .map(|kv| document(&format!("{title}, before"), kv));
    let after = after.map(|kv| document(&format!("{title}, after"), kv));
    before.into_iter().chain(after).collect()
}

fn kind(difference: &Difference) -> &'static str {
    match (&difference.before, difference.revision_after) {
        (None, _) => "CREATED",
        (Some(_), 0) => "DELETED",
        (Some(_), _) => "MODIFIED",
    }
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
