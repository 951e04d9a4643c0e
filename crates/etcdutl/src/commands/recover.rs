//! `etcdutl recover`.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use backup::format_time;
use cli::{Command, Failure, Flag, Invocation};
use data_dir::{DataDir, Kept, Undo};
use go_compat::Hex;
use serde_json::{Value, json};

use super::backups::restore::revision_fact;
use super::backups::{HISTORY, IDENTITY, REQUIRE_ENCRYPTION, is_json, print_json, source};
use super::{interruptible, lock_timeout};
use crate::check::{Content, Inspection};
use crate::recover::{BackupEnd, Identity, Method, NO_BACKUP, Options, Recovery, undo};
use crate::{Bump, Error};

const BACKUP: Flag<String> = Flag::text(
    "backup",
    "",
    "URL or directory of the cluster's continuous backups, unless they are in the directory that the member has recorded; 'none' leaves them out",
);
const BUMP: Flag<u64> = Flag::uint(
    "bump-revision",
    0,
    "Advance the revision by this amount, instead of deriving the new revision and term from the clock",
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
    "Turn the best copy into a single-member cluster with a higher revision and term, and keep the old data as member.before-recovery",
);
const UNDO: Flag<bool> = Flag::switch(
    "undo",
    "Put back the old data that --apply or a migration has kept; the arguments are the kept member directory and, with --wal-dir, the kept WAL directory",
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
    .flag(&BUMP)
    .flag(&HISTORY)
    .flag(&IDENTITY)
    .flag(&REQUIRE_ENCRYPTION)
    .flag(&WAL_DIR)
    .flag(&NAME)
    .flag(&PEER_URLS)
    .flag(&APPLY).flag(&UNDO)
    .run(run)
}

fn run(call: &mut Invocation) -> Result<(), Failure> {
    if call.flags.get(&UNDO) {
        return run_undo(call);
    }
    let dirs = call.string_args();
    let wal_dirs = call.flags.get(&WAL_DIR);
    let options = options(call);
    let backup = source(call, &call.flags.get(&BACKUP));
    let has_url = !backup.url.is_empty() && !options.ignores_backups;
    if dirs.is_empty() && !has_url {
        return Err(Failure::arguments(
            "recover requires at least one data directory, or --backup",
        ));
    }
    if !wal_dirs.is_empty() && wal_dirs.len() != dirs.len() {
        return Err(Failure::arguments(
            "--wal-dir needs one path for each data directory",
        ));
    }
    let is_json = is_json(call)?;
    let timeout = lock_timeout(call);
    let wants_apply = call.flags.get(&APPLY);
    let paths = dirs.iter().enumerate().map(|(at, dir)| {
        let wal_dir = wal_dirs.get(at).filter(|dir| !dir.is_empty());
        (Path::new(dir), wal_dir.map(Path::new))
    });
    if wants_apply && let Some(applied) = resume(paths.clone()).map_err(Failure::error)? {
        let change = "has the result of an interrupted recovery, which is now complete; \
                      this run has compared nothing, so undo and repeat the recovery if you need its report";
        return applied.print(call, change);
    }
    // Among several directories, a missing one is more likely a mistake than the place to restore.
    let may_be_missing = has_url && dirs.len() == 1;
    let (recovery, applied) = interruptible(|interrupt| {
        let survivors = paths.map(|(dir, wal_dir)| {
            if may_be_missing && matches!(DataDir::new(dir, None).root.try_exists(), Ok(false)) {
                let mut missing = Inspection::vacant(dir, wal_dir);
                missing
                    .summary
                    .push("The directory does not exist".to_owned());
                return Ok(missing);
            }
            Inspection::read(dir, wal_dir, timeout, interrupt)
        });
        let survivors = survivors.collect::<Result<Vec<_>, Error>>()?;
        let backup = match (has_url, options.ignores_backups) {
            (true, _) => Some(BackupEnd::find(backup, &survivors, interrupt)?),
            (false, true) => None,
            (false, false) => BackupEnd::find_recorded(backup, &survivors, interrupt),
        };
        let mut recovery = Recovery::assess(survivors, backup, options, interrupt)?;
        if wants_apply {
            recovery.require_backups()?;
        }
        let applies = wants_apply && recovery.method != Method::Restart;
        let kept = applies.then(|| recovery.apply(interrupt)).transpose()?;
        let live = recovery.home().live.clone();
        Ok((recovery, kept.map(|kept| Applied { live, kept })))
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

fn options(call: &Invocation) -> Options {
    let flags = &call.flags;
    let bump = flags.is_given(&BUMP).then(|| Bump::By(flags.get(&BUMP)));
    Options {
        identity: Identity {
            name: flags.get(&NAME),
            peer_urls: flags.get(&PEER_URLS),
        },
        bump: bump.unwrap_or_default(),
        ignores_backups: flags.get(&BACKUP) == NO_BACKUP,
    }
}

/// Settles interrupted replacements in these data and WAL directories, and returns the recovery that
/// this completes, if any. Its data can no longer be compared with the other copies.
fn resume<'a>(
    paths: impl Iterator<Item = (&'a Path, Option<&'a Path>)>,
) -> Result<Option<Applied>, Error> {
    for (dir, wal_dir) in paths {
        let (_, live) = DataDir::locate(dir, wal_dir);
        let kept = undo::settle(&live)?.unwrap_or_default();
        if kept
            .first()
            .is_some_and(|it| Kept::BeforeRecovery.names(&live.member, it))
        {
            return Ok(Some(Applied { live, kept }));
        }
    }
    Ok(None)
}

fn run_undo(call: &mut Invocation) -> Result<(), Failure> {
    let dirs = call.string_args();
    let wal_dirs = call.flags.get(&WAL_DIR);
    if call.flags.get(&APPLY) || !call.flags.get(&BACKUP).is_empty() {
        return Err(Failure::arguments(
            "--undo cannot be combined with --apply or --backup",
        ));
    }
    if !(1..=2).contains(&dirs.len()) || wal_dirs.len() > 1 {
        return Err(Failure::arguments(
            "--undo requires the kept directory of one member",
        ));
    }
    // An unknown output format must fail before anything changes.
    is_json(call)?;
    let kept_wal = dirs.get(1).map(Path::new);
    let wal_dir = wal_dirs.first().map(Path::new);
    let applied = put_back(Path::new(&dirs[0]), kept_wal, wal_dir).map_err(Failure::error)?;
    applied.print(call, &format!("has a copy of the data in {}", dirs[0]))
}

fn put_back(
    member: &Path,
    kept_wal: Option<&Path>,
    wal_dir: Option<&Path>,
) -> Result<Applied, Error> {
    let request = Undo::new(member, kept_wal, wal_dir)?;
    undo::settle(&request.live)?;
    let kept = request.run(request.live.file_system().as_ref())?;
    Ok(Applied {
        live: request.live,
        kept,
    })
}

/// The result of `--apply` or `--undo`.
struct Applied {
    live: DataDir,
    /// Where the old `member` directory is now, if there was one, and the places that it links to.
    kept: Vec<PathBuf>,
}

impl Applied {
    fn undo(&self) -> Option<String> {
        undo::command(&self.live, &self.kept)
    }

    /// Prints the report of a run that has made this `change` without comparing any copies.
    fn print(&self, call: &mut Invocation, change: &str) -> Result<(), Failure> {
        let change = format!("{} {change}", self.live.root.display());
        if is_json(call)? {
            let report = json!({
                "data_dir": self.live.root.to_string_lossy(),
                "links": links_to_json(&self.live),
                "notes": [change],
                "applied": true,
                "kept": self.kept.first().map(|kept| kept.to_string_lossy()),
                "kept_on_volumes": self.on_volumes(),
                "undo": self.undo(),
                "steps": [],
            });
            return print_json(call, &report);
        }
        let mut facts: Vec<_> = self
            .live
            .outside_links()
            .iter()
            .map(undo::link_fact)
            .collect();
        facts.push(("Changed", change));
        for path in &self.kept {
            facts.push(("Kept", format!("the replaced data, as {}", path.display())));
        }
        facts.extend(self.undo().map(|command| ("Undo", command)));
        for (heading, text) in facts {
            writeln!(call.out, "{heading:<12}{text}")?;
        }
        Ok(())
    }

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
        "{dir}: member {}, {database}; committed up to entry {} of {}; last term {}",
        Hex(remnant.member_id),
        remnant.committed,
        remnant.last,
        remnant.last_term.max(remnant.applied_term)
    )
}

fn problems(survivor: &Inspection) -> Vec<String> {
    let broken_link = survivor
        .live
        .require_volumes()
        .err()
        .map(|it| it.to_string());
    broken_link
        .into_iter()
        .chain(survivor.summary.clone())
        .collect()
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
        facts.extend(problems(survivor).into_iter().map(|it| ("PROBLEM", it)));
    }
    facts.extend(recovery.backup.iter().map(|BackupEnd { manifest, .. }| {
        let history = manifest.history;
        let end = manifest.end;
        let time = format_time(manifest.time);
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
    let live = &recovery.home().live;
    facts.extend(live.outside_links().iter().map(undo::link_fact));
    let can_apply = recovery.method != Method::Restart && live.require_volumes().is_ok();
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
    let continuation = recovery.continuation;
    facts.extend(continuation.map(|it| revision_fact(it.bump, it.revision)));
    let places = applied.into_iter().flat_map(Applied::on_volumes);
    facts.extend(places.map(|path| ("Kept", format!("old data on its volume, as {path}"))));
    facts.extend(applied.and_then(Applied::undo).map(|it| ("Undo", it)));
    facts
}

fn links_to_json(live: &DataDir) -> Value {
    let links = live.outside_links().into_iter();
    links.map(|it| json!({ "path": it.path.to_string_lossy(), "target": it.target.to_string_lossy() })).collect()
}

fn to_json(recovery: &Recovery, applied: Option<&Applied>) -> Value {
    let directory = |survivor: &Inspection| {
        let content = survivor.content.as_ref();
        let remnant = survivor.remnant();
        json!({
            "path": survivor.dir.to_string_lossy(),
            "member_id": survivor.has_wal.then_some(remnant.member_id),
            "revision": content.map(Content::revision),
            "applied_index": content.map(|_| remnant.applied),
            "committed_index": (content.is_some() || remnant.is_usable()).then_some(remnant.committed),
            "last_index": (survivor.has_wal || content.is_some()).then_some(remnant.last),
            "problems": problems(survivor),
        })
    };
    let set_aside = recovery.set_aside.iter().map(|data| {
        let path = data.dir.to_string_lossy();
let found = data.has_lost_entries.as_ref();
        json!({ "path": path, "has_lost_entries": found.ok(), "problem": found.err(), "command": data.command() })
    });
    let backup = recovery.backup.as_ref().map(|BackupEnd { manifest, problem, .. }| {
        let end = manifest.end;
let time = format_time(manifest.time);
        json!({ "history": manifest.history, "revision": end.revision, "index": end.index, "time": time, "problem": problem })
    });
    let newer = recovery.newer().iter().map(|newer| {
        let id = newer.history.id;
let last = newer.history.last;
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
        "final_revision": recovery.continuation.map(|it| it.revision),
        "term": recovery.continuation.map(|it| it.term),
        "kept": applied.and_then(|applied| applied.kept.first()).map(|kept| kept.to_string_lossy()),
        "kept_on_volumes": applied.map_or_default(Applied::on_volumes),
        "links": links_to_json(&recovery.home().live),
        "undo": applied.and_then(Applied::undo),
        "steps": steps.collect::<Vec<_>>(),
    })
}
