//! `etcdutl backup diff`.

use std::collections::HashMap;
use std::io::Write as _;

use api::mvccpb::KeyValue;
use backup::Target;
use backup::read::{Difference, Moment};
use cli::{Command, Failure, Flag, Invocation};
use go_compat::quote_bytes;
use kube_objects::{Manifests, Pair};
use serde_json::json;

use super::super::interruptible;
use super::decode::{DECODE, add_object, as_pair, document};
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
const NAMESPACE: Flag<String> = Flag::text(
    "namespace",
    "",
    "Compare only this Kubernetes namespace and the objects in it",
);
const EMIT_MANIFESTS: Flag<bool> = Flag::switch(
    "emit-manifests",
    "Print YAML with which kubectl apply creates the deleted Kubernetes objects again",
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
    let (puts, manifests) = (call.flags.get(&EMIT_PUTS), call.flags.get(&EMIT_MANIFESTS));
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
    let comparison = compare(call, output)?;
    if output == Output::Json {
        return print_json(call, &comparison);
    }
    if output == Output::Manifests {
        return print_manifests(call, &comparison.differences);
    }
    for difference in &comparison.differences {
        let text = match output {
            Output::Puts => to_command(difference).unwrap_or_default(),
            Output::Documents => to_documents(difference, comparison.after.get(&difference.key)),
            _ => format!("{:<10}{}\n", kind(difference), quote_bytes(&difference.key)),
        };
        call.out.write_all(text.as_bytes())?;
    }
    Ok(())
}

fn compare(call: &Invocation, output: Output) -> Result<Comparison, Failure> {
    let (from, to) = (target(call, &FROM)?, target(call, &TO)?);
    let (source, prefix) = (first_source(call), call.flags.get(&PREFIX));
    let namespace = call
        .flags
        .is_given(&NAMESPACE)
        .then(|| call.flags.get(&NAMESPACE));
    let with_values = output != Output::Keys || namespace.is_some();
    let with_after = call.flags.get(&DECODE) && output != Output::Manifests;
    interruptible(|interrupt| {
        let mut backups = Backups::open(&source, interrupt)?;
        let at = backups.select(&[from, to])?;
        let (mut from, mut to) = (backups.moment(at, from)?, backups.moment(at, to)?);
        loop {
            let differences = |from: &Moment, to: &Moment| {
                let bytes = from.bytes().saturating_add(to.bytes());
                let mut all = backups.track("comparing", bytes, |progress| {
                    backups
                        .reader
                        .differences(from, to, &prefix, with_values, progress)
                })?;
                if let Some(namespace) = &namespace {
                    all.retain(|difference| earlier_pair(difference).is_in_namespace(namespace));
                }
                Ok(all)
            };
            let compared = differences(&from, &to).and_then(|forward| {
                // A difference has only the earlier value.
                let backward = if with_after {
                    differences(&to, &from)?
                } else {
                    Vec::new()
                };
                let after = backward
                    .into_iter()
                    .filter_map(|later| Some((later.key, later.before?)));
                Ok(Comparison {
                    from_revision: from.revision,
                    to_revision: to.revision,
                    differences: forward,
                    after: after.collect(),
                })
            });
            match compared {
                Ok(comparison) => return Ok(comparison),
                Err(error) => {
                    from = backups.avoid(at, from.target(), error)?;
                    to = backups.moment(at, to.target())?;
                }
            }
        }
    })
}

/// Returns the pair at the first moment. That of a created key has no value.
fn earlier_pair(difference: &Difference) -> Pair<'_> {
    let created = Pair {
        key: &difference.key,
        value: &[],
        mod_revision: 0,
    };
    difference.before.as_ref().map_or(created, as_pair)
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

/// Prints only deleted objects: applying an old version of any other would undo its later changes.
fn print_manifests(call: &mut Invocation, differences: &[Difference]) -> Result<(), Failure> {
    let mut manifests = Manifests::default();
    for difference in differences {
        match (&difference.before, difference.revision_after) {
            (None, _) => {}
            (Some(before), 0) => manifests.add(as_pair(before)),
            (Some(before), _) => manifests.omit(as_pair(before), "it exists, in another version"),
        }
    }
    write!(call.out, "{manifests}")?;
    if let Some(warning) = manifests.warning() {
        writeln!(call.err, "{warning}")?;
    }
    Ok(())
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
