//! `etcdutl recover`.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use backup::format_time;
use cli::{Command, Failure, Flag, Invocation};
use data_dir::{DataDir, Replacement};
use go_compat::Hex;
use serde_json::{Value, json};

use super::backups::{HISTORY, IDENTITY, is_json, print_json, source};
use super::{interruptible, lock_timeout};
use crate::Error;
use crate::check::{Content, Inspection};
use crate::recover::{BackupEnd, Identity, Method, Recovery};

const BACKUP: Flag<String> = Flag::text(
    "backup",
    "",
    "URL or directory of the cluster's continuous backups, to compare them too",
);
const WAL_DIR: Flag<Vec<String>> = Flag::list(
    "wal-dir",
    &[],
    "The WAL directory of each data directory, in the same order, if they are separate",
);
const NAME: Flag<String> = Flag::text(
    "name",
    "",
    "Name of the first member of the recovered cluster, if its directory does not have it",
);
const PEER_URLS: Flag<Vec<String>> = Flag::list(
    "initial-advertise-peer-urls",
    &[],
    "Peer URLs of the first member of the recovered cluster, if its directory does not have them",
);
const APPLY: Flag<bool> = Flag::switch(
    "apply",
    "Turn the best copy into a single-member cluster, and keep the old data as member.before-recovery",
);

const EXAMPLES: &str =
    "  # Compare a stopped member with the backups, and print the steps. This changes nothing.
  etcdutl recover /var/lib/etcd/default --backup /var/backups/etcd

  # Turn that member into a single-member cluster, and print the remaining steps.
  etcdutl recover /var/lib/etcd/default --backup /var/backups/etcd --apply";

pub(super) fn command() -> Command {
    Command::new(
        "recover [data-dir]... [options]",
        "Finds the copy that holds the most after a lost quorum, and prints the commands to a working cluster",
    )
    .examples(EXAMPLES)
    .flag(&BACKUP)
    .flag(&HISTORY)
    .flag(&IDENTITY)
    .flag(&WAL_DIR)
    .flag(&NAME)
    .flag(&PEER_URLS)
    .flag(&APPLY)
    .run(run)
}

fn run(call: &mut Invocation) -> Result<(), Failure> {
    let (dirs, wal_dirs) = (call.string_args(), call.flags.get(&WAL_DIR));
    let backup =
        Some(source(call, &call.flags.get(&BACKUP))).filter(|source| !source.url.is_empty());
    if dirs.is_empty() && backup.is_none() {
        return Err(Failure::arguments(
            "recover requires at least one data directory, or --backup",
        ));
    }
    if !wal_dirs.is_empty() && wal_dirs.len() != dirs.len() {
        return Err(Failure::arguments(
            "--wal-dir needs one path for each data directory",
        ));
    }
    let (is_json, timeout, wants_apply) =
        (is_json(call)?, lock_timeout(call), call.flags.get(&APPLY));
    // Among several directories, a missing one is more likely a mistake than the place to restore.
    let may_be_missing = backup.is_some() && dirs.len() == 1;
    let identity = Identity {
        name: call.flags.get(&NAME),
        peer_urls: call.flags.get(&PEER_URLS),
    };
    let (recovery, applied) = interruptible(|interrupt| {
        let survivors = dirs.iter().enumerate().map(|(at, dir)| {
            let wal_dir = wal_dirs.get(at).filter(|dir| !dir.is_empty());
            let (dir, wal_dir) = (Path::new(dir), wal_dir.map(Path::new));
            if may_be_missing && matches!(DataDir::new(dir, None).root.try_exists(), Ok(false)) {
                let mut missing = Inspection::vacant(dir, wal_dir);
                missing
                    .summary
                    .push("The directory does not exist".to_owned());
                return Ok(missing);
            }
            if wants_apply {
                let (_, live) = DataDir::locate(dir, wal_dir);
                Replacement::settle(live.file_system().as_ref(), &live)?;
            }
            Inspection::read(dir, wal_dir, timeout, interrupt)
        });
        let survivors = survivors.collect::<Result<Vec<_>, Error>>()?;
        let backup = backup.map(|source| BackupEnd::find(source, &survivors, interrupt));
        let mut recovery = Recovery::assess(survivors, backup.transpose()?, identity, interrupt)?;
        let applies = wants_apply && recovery.method != Method::Restart;
        let kept = applies.then(|| recovery.apply(interrupt)).transpose()?;
        Ok((recovery, kept.map(|kept| Applied { kept })))
    })?;
    if is_json {
        return print_json(call, &to_json(&recovery, applied.as_ref()));
    }
    for (heading, text) in facts(&recovery, applied.as_ref()) {
        writeln!(call.out, "{heading:<12}{text}")?;
    }
    for (step, number) in recovery.steps(applied.is_some()).iter().zip(1..) {
        writeln!(call.out, "{number}. {}", step.text)?;
        for command in &step.commands {
            writeln!(call.out, "   {command}")?;
        }
    }
    Ok(())
}

/// The result of `--apply`.
struct Applied {
    /// Where the old `member` directory is now, if there was one, and the places that it links to.
    kept: Vec<PathBuf>,
}

impl Applied {
    /// Returns where the old files are on linked or mounted volumes.
    fn on_volumes(&self) -> Vec<String> {
        self.kept
            .iter()
            .skip(1)
            .map(|path| path.display().to_string())
            .collect()
    }
}

fn describe(survivor: &Inspection) -> String {
    let dir = survivor.dir.display();
    let remnant = survivor.remnant();
    let database = match &survivor.content {
        Some(content) => format!(
            "revision {} at entry {}",
            content.revision(),
            remnant.applied
        ),
        None if remnant.is_usable() && survivor.has_corrupt_database => {
            "a complete WAL beside a corrupt database".to_owned()
        }
        None if remnant.is_usable() => "a complete WAL without a database".to_owned(),
        None => return format!("{dir}: no usable data"),
    };
    format!(
        "{dir}: member {}, {database}; committed up to entry {} of {}",
        Hex(remnant.member_id),
        remnant.committed,
        remnant.last
    )
}

/// Returns the data directory of the first member.
fn data_dir(recovery: &Recovery) -> &Path {
    match recovery.home() {
        home if home.is_set_aside() => &home.live.root,
        home => &home.dir,
    }
}

fn facts(recovery: &Recovery, applied: Option<&Applied>) -> Vec<(&'static str, String)> {
    let mut facts = Vec::new();
    for survivor in &recovery.survivors {
        facts.push(("Directory", describe(survivor)));
        facts.extend(
            survivor
                .summary
                .iter()
                .map(|problem| ("PROBLEM", problem.clone())),
        );
    }
    facts.extend(recovery.backup.iter().map(|BackupEnd { manifest, .. }| {
        let (history, end, time) = (manifest.history, manifest.end, format_time(manifest.time));
        (
            "Backup",
            format!(
                "history {history}, revision {} at entry {}, as of {time}",
                end.revision, end.index
            ),
        )
    }));
    let problem = recovery.backup.as_ref().and_then(|end| end.problem.clone());
    facts.extend(problem.map(|problem| ("PROBLEM", problem)));
    let newer = recovery.newer().iter();
    facts.extend(newer.map(|newer| ("NEWER", newer.to_string())));
    facts.extend([("Best", recovery.choice()), ("Lost", recovery.lost.clone())]);
    let set_aside = recovery.set_aside.iter();
    facts.extend(set_aside.map(|data| ("Set aside", data.to_string())));
    facts.extend(recovery.notes().into_iter().map(|note| ("Note", note)));
    let is_replaceable = !recovery.home().live.has_separate_wal();
    let can_apply = recovery.method != Method::Restart && is_replaceable;
    let home = data_dir(recovery).display();
    facts.push((
        "Changed",
        match applied.map(|applied| applied.kept.first()) {
            Some(Some(kept)) => format!(
                "{home} is a single-member cluster; its old data is in {}",
                kept.display()
            ),
            Some(None) => format!("{home} is a single-member cluster"),
            None if !can_apply => "nothing".to_owned(),
            None => format!("nothing; --apply prepares {home} for you"),
        },
    ));
    let places = applied.into_iter().flat_map(Applied::on_volumes);
    facts.extend(places.map(|path| ("Kept", format!("old data on its volume, as {path}"))));
    facts
}

fn to_json(recovery: &Recovery, applied: Option<&Applied>) -> Value {
    let directory = |survivor: &Inspection| {
        let (content, remnant) = (survivor.content.as_ref(), survivor.remnant());
        json!({
            "path": survivor.dir.to_string_lossy(),
            "member_id": survivor.has_wal.then_some(remnant.member_id),
            "revision": content.map(Content::revision),
            "applied_index": content.map(|_| remnant.applied),
            "committed_index": (content.is_some() || remnant.is_usable()).then_some(remnant.committed),
            "last_index": (survivor.has_wal || content.is_some()).then_some(remnant.last),
            "problems": survivor.summary,
        })
    };
    let set_aside = recovery.set_aside.iter().map(|data| {
        let (path, found) = (data.dir.to_string_lossy(), data.has_lost_entries.as_ref());
        json!({ "path": path, "has_lost_entries": found.ok(), "problem": found.err(), "command": data.command() })
    });
    let backup = recovery.backup.as_ref().map(|BackupEnd { manifest, problem, .. }| {
        let (end, time) = (manifest.end, format_time(manifest.time));
        json!({ "history": manifest.history, "revision": end.revision, "index": end.index, "time": time, "problem": problem })
    });
    let newer = recovery.newer().iter().map(|newer| {
        let (id, last) = (newer.history.id, newer.history.last);
        json!({ "history": id, "revision": last.revision, "time": format_time(last.time), "descendant": newer.is_descendant })
    });
    let steps = recovery.steps(applied.is_some());
    let steps = steps
        .iter()
        .map(|step| json!({ "text": step.text, "commands": step.commands }));
    json!({
        "directories": recovery.survivors.iter().map(directory).collect::<Vec<_>>(),
        "set_aside": set_aside.collect::<Vec<_>>(),
        "backup": backup,
        "newer_histories": newer.collect::<Vec<_>>(),
        "method": match recovery.method {
            Method::Restart => "restart",
            Method::Force(_) => "force-new-cluster",
            Method::Database(_) => "restore-database",
            Method::Backup => "restore-backup",
        },
        "data_dir": data_dir(recovery).to_string_lossy(),
        "discarded_entries": recovery.discarded_entries(),
        "lost": recovery.lost,
        "notes": recovery.notes(),
        "applied": applied.is_some(),
        "kept": applied.and_then(|applied| applied.kept.first()).map(|kept| kept.to_string_lossy()),
        "kept_on_volumes": applied.map(Applied::on_volumes).unwrap_or_default(),
        "steps": steps.collect::<Vec<_>>(),
    })
}
