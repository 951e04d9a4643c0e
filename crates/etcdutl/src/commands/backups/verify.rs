//! `etcdutl backup verify`.

use std::io::Write as _;

use backup::read::Verification;
use backup::{Gap, Id};
use cli::{Command, Failure, Invocation};
use go_compat::human_bytes;
use serde_json::{Value, json};

use super::super::interruptible;
use super::list::describe_gap;
use super::{first_source, is_json, print_json};
use crate::backups::Backups;

pub(super) fn command() -> Command {
    Command::new(
        "verify <url>",
        "Reads all backups at a URL, and checks their chains and checksums",
    )
    .exactly(1)
    .run(run)
}

/// A history, its verification, and the gaps that its writers have recorded.
struct Verified {
    id: Id,
    result: Verification,
    gaps: Vec<Gap>,
}

fn run(call: &mut Invocation) -> Result<(), Failure> {
    let is_json = is_json(call)?;
    let source = first_source(call);
    let all: Vec<Verified> = interruptible(|interrupt| {
        let backups = Backups::open(&source, interrupt)?;
        let histories = backups.histories.iter().map(|history| {
            let verify =
                |progress: backup::read::Progress<'_>| backups.reader.verify(history, progress);
            let mut gaps = history.line().gaps();
            gaps.retain(|gap| gap.damage.is_none());
            let id = history.id;
            let result = backups.track("verifying", history.bytes(), verify)?;
            Ok(Verified { id, result, gaps })
        });
        histories.collect()
    })?;
    let problems: Vec<&String> = all
        .iter()
        .flat_map(|verified| &verified.result.problems)
        .collect();
    if is_json {
        let histories: Vec<Value> = all.iter().map(to_json).collect();
        print_json(
            call,
            &json!({ "ok": problems.is_empty(), "histories": histories }),
        )?;
    } else {
        for (heading, text) in all
            .iter()
            .flat_map(|it| lines(it, !source.identities.is_empty()))
        {
            writeln!(call.out, "{heading:<12}{text}")?;
        }
    }
    match problems[..] {
        [] if is_json => Ok(()),
        [] => Ok(writeln!(call.out, "{:<12}intact", "Verdict")?),
        [only] => Err(Failure::error(only)),
        [first, ..] => Err(Failure::error(format!(
            "{} problems; the first: {first}",
            problems.len()
        ))),
    }
}

fn lines(Verified { id, result, gaps }: &Verified, has_key: bool) -> Vec<(&'static str, String)> {
    let manifests = result.manifests;
    let pieces = result.pieces;
    let size = human_bytes(result.bytes);
    let mut lines = vec![
        ("History", id.to_string()),
        (
            "Checked",
            format!("{size}; manifests: {manifests}, pieces: {pieces}"),
        ),
    ];
    if result.undecrypted > 0 {
        let note = "encrypted pieces were checked only by their checksums; pass --identity to decrypt them too";
        lines.push(("Note", note.to_owned()));
    }
    let plain = result.unencrypted;
    if plain > 0 && (has_key || plain < pieces) {
        lines.push((
            "Note",
            format!("{plain} of {pieces} pieces are not encrypted"),
        ));
    }
    lines.extend(gaps.iter().map(|gap| ("Gap", describe_gap(gap))));
    lines.extend(
        result
            .problems
            .iter()
            .map(|problem| ("PROBLEM", problem.clone())),
    );
    lines
}

fn to_json(Verified { id, result, gaps }: &Verified) -> Value {
    json!({
        "id": id,
        "manifests": result.manifests,
        "pieces": result.pieces,
        "bytes": result.bytes,
        "undecrypted_pieces": result.undecrypted,
        "unencrypted_pieces": result.unencrypted,
        "gaps": gaps.len(),
        "problems": result.problems,
    })
}
