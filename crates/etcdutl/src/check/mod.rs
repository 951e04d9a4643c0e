//! `etcdutl check`: verifies a data directory and explains the result.
//!
//! Nothing is modified unless a repair is requested. A repair keeps the files that it replaces.

mod content;
mod log;
mod members;
mod outlook;
mod repair;
mod survivor;
mod v2;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use data_dir::{DataDir, LogSurvey, Plan, Refusal, Run, SnapshotFile, snapshot_members};
use disk::{Fs, RealFs};
use go_compat::Hex;
use membership::{Membership, Review, StoredMembers, Version};
use v2store::Cluster;

use crate::files::{self, Database};
use crate::{Error, Interrupt, pages};
use content::Content;
use log::Log;
use outlook::{Effect, Replayed};
pub use survivor::{Data, Standing, Survivor};
use v2::V2Summary;

/// The result of checking a data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// A heading and a one-line description for each part of the directory.
    pub facts: Vec<(&'static str, String)>,
    /// What would stop etcd, but not Stele, from working on the directory.
    pub warnings: Vec<String>,
    /// The problems that were found.
    pub problems: Vec<Problem>,
    /// What a member would do if it were started on this directory.
    pub start: String,
}

/// A problem in a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Description of the problem and how to resolve it.
    pub description: String,
    /// The repair that `--repair` would apply, if there is one.
    pub repair: Option<Repair>,
    effect: Effect,
}

/// A repair that cannot lose anything acknowledged to a client or peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    /// Truncate the WAL after its last complete record.
    TruncateWal,
    /// Start a new WAL at the database's consistent index. Only for a single-member cluster.
    NewWal,
}

impl Problem {
    fn new(effect: Effect, text: impl Into<String>) -> Self {
        Self {
            description: text.into(),
            repair: None,
            effect,
        }
    }
}

/// The result of reading a directory.
#[derive(Default)]
struct Inspection {
    report: Report,
    /// Present if the database is intact.
    findings: Option<Findings>,
    /// Present if the database is intact or missing.
    replayed: Option<Replayed>,
}

/// Everything that was read from a directory with an intact database.
struct Findings {
    dirs: DataDir,
    content: Content,
    log: Log,
    /// The `.snap` file at which the WAL starts.
    file: Option<SnapshotFile>,
    /// The membership stored in the database.
    stored: StoredMembers,
    /// The stored membership compared with the snapshot and the WAL.
    review: Review,
    /// The authoritative membership. Before 3.6, it comes from the WAL.
    cluster: Cluster,
    /// The v2 store; only for releases before 3.6.
    v2: Option<V2Summary>,
}

/// Checks the files in `data_dir`. Returns `Err` only if the check itself could not run.
pub fn check(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    timeout: Option<Duration>,
    interrupt: &Interrupt,
) -> Result<Report, Error> {
    let dirs = DataDir::new(data_dir, wal_dir);
    require_member(&dirs)?;
    inspect(&dirs, timeout, interrupt).map(|found| found.report)
}

/// Fails unless there is a database or a WAL to check.
fn require_member(dirs: &DataDir) -> Result<(), Error> {
    let root = &dirs.root;
    require_directory(dirs)?;
    if dirs.has_database(&RealFs) || dirs.has_log(&RealFs) {
        return Ok(());
    }
    let mut entries = std::fs::read_dir(root).map_err(Error::file("open", root))?;
    let reason = match dirs.nested_data_dirs().first() {
        Some(nested) => format!("did you mean {}?", nested.display()),
        None if entries.next().is_none() => "it is empty".to_owned(),
        None => format!(
            "there is no database in {} and no WAL in {}",
            dirs.snap.display(),
            dirs.wal.display()
        ),
    };
    Err(Error::Other(format!(
        "{} is not a data directory: {reason}",
        root.display()
    )))
}

/// Fails if the root is a file, or lies inside a data directory.
fn require_directory(dirs: &DataDir) -> Result<(), Error> {
    files::must_exist(&dirs.root)?;
    if !dirs.root.is_dir() || dirs.is_member_dir() {
        return Err(Error::NoDataDir(dirs.root.clone()));
    }
    // Otherwise unreadable files would look like missing ones.
    let db = dirs.db();
    match std::fs::metadata(&db) {
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
            Err(Error::file("stat", &db)(error))
        }
        _ => Ok(()),
    }
}

/// Runs [`check`] and applies the lossless repairs. Returns a description of each repair and the
/// report afterwards.
pub fn repair(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    timeout: Option<Duration>,
    interrupt: &Interrupt,
) -> Result<(Vec<String>, Report), Error> {
    let fs = DataDir::new(data_dir, wal_dir).file_system();
    let log = wal::Options::for_tools();
    repair_on(&fs, &log, data_dir, wal_dir, timeout, interrupt)
}

/// Like [`repair()`], but writes through `fs` and creates a new WAL with the given options.
pub fn repair_on(
    fs: &Arc<dyn Fs>,
    log: &wal::Options,
    data_dir: &Path,
    wal_dir: Option<&Path>,
    timeout: Option<Duration>,
    interrupt: &Interrupt,
) -> Result<(Vec<String>, Report), Error> {
    let dirs = DataDir::new(data_dir, wal_dir);
    require_member(&dirs)?;
    let Inspection {
        report, findings, ..
    } = inspect(&dirs, timeout, interrupt)?;
    let mut done = Vec::new();
    let Some(findings) = findings else {
        return Ok((done, report));
    };
    for repair in report.problems.iter().filter_map(|problem| problem.repair) {
        done.push(repair::apply(repair, &findings, fs, log)?);
    }
    if done.is_empty() {
        return Ok((done, report));
    }
    drop(findings);
    let report = check(data_dir, wal_dir, timeout, interrupt)?;
    Ok((done, report))
}

fn inspect(
    dirs: &DataDir,
    timeout: Option<Duration>,
    interrupt: &Interrupt,
) -> Result<Inspection, Error> {
    require_directory(dirs)?;
    let (has_db, has_log) = (dirs.has_database(&RealFs), dirs.has_log(&RealFs));
    let mut found = Inspection::default();
    let log = match (has_db, has_log) {
        (_, true) => Log::read(&RealFs, &dirs.wal, interrupt)?,
        (true, false) => Log::default(),
        (false, false) => return Ok(found),
    };
    let report = &mut found.report;
    let file = SnapshotFile::read(&RealFs, dirs, &log.snapshot());
    if has_db {
        let database = Database::open_until(files::real(), &dirs.db(), timeout, interrupt);
        if let Some((content, stored)) = report.read(database, dirs, &log, interrupt)? {
            let findings = Findings::new(dirs, log, file, content, stored);
            let replayed = findings.replay();
            report.compare(&findings, &replayed, has_log);
            (found.findings, found.replayed) = (Some(findings), Some(replayed));
        }
    } else {
        let v2 = V2Summary::read(&RealFs, dirs, None).ok();
        report.without_database(dirs, &log, v2.as_ref());
        found.replayed = Some(replay_from_snapshot(dirs, &log, file.as_ref()));
    }
    let state = dirs.local_state(&RealFs);
    let applied = (found.findings.as_ref()).map_or(0, |it| it.content.position.index);
    let marked = outlook::marked_corruption(&state, applied);
    report.problems.splice(..0, marked);
    if let Some(replayed) = found.replayed.as_ref().filter(|_| has_log) {
        report.check_vote(&state, replayed);
    }
    report.predict_start(found.replayed.as_ref(), has_db);
    Ok(found)
}

/// Replays the log on the members of the snapshot at which it starts.
fn replay_from_snapshot(dirs: &DataDir, log: &Log, file: Option<&SnapshotFile>) -> Replayed {
    let snapshot = snapshot_members(&log.snapshot(), file, log.settings());
    let members = snapshot
        .document
        .unwrap_or_else(|| Membership::new(log.settings()));
    Replayed::read(dirs, log, &members, snapshot.index)
}

/// Returns the effect of a corrupt WAL. A start does not read the oldest segments.
fn corrupt_log_effect(dirs: &DataDir) -> Effect {
    match wal::newest_snapshot(&RealFs, &dirs.wal) {
        Ok(_) => Effect::Unknown,
        Err(_) => Effect::Fails,
    }
}

impl Report {
    fn add(&mut self, effect: Effect, text: impl Into<String>) {
        self.problems.push(Problem::new(effect, text));
    }

    /// Reads the database. If it is corrupt, records the problem and returns `None`.
    fn read(
        &mut self,
        database: Result<Database, Error>,
        dirs: &DataDir,
        log: &Log,
        interrupt: &Interrupt,
    ) -> Result<Option<(Content, StoredMembers)>, Error> {
        let database = match database {
            Ok(database) => database,
            Err(Error::Database(bbolt::Error::Timeout)) => {
                return Err(files::locked(&dirs.db()));
            }
            Err(Error::Database(error @ bbolt::Error::Io { .. })) => return Err(error.into()),
            Err(error) => {
                self.add(Effect::Fails, format!(
                    "The database {} cannot be opened: {error}. Restore a snapshot, or remove this member and re-add it.",
                    dirs.db().display()
                ));
                return Ok(None);
            }
        };
        let pages = pages::check_pages(&database, true, interrupt)?;
        if !pages.errors.is_empty() {
            self.add_page_errors(&pages.errors);
            return Ok(None);
        }
        self.warnings.extend(pages.warning(&dirs.db()));
        let content = match Content::read(&database, interrupt) {
            Ok(content) => content,
            Err(Error::Interrupted) => return Err(Error::Interrupted),
            Err(error) => {
                self.add(
                    Effect::Unknown,
                    format!("The database contains invalid records: {error}. Restore a snapshot."),
                );
                return Ok(None);
            }
        };
        let membership = match Membership::load(log.settings(), &database) {
            Ok(membership) => membership,
            Err(error) => {
                self.add(
                    Effect::Fails,
                    format!("The members in the database cannot be read: {error}."),
                );
                return Ok(None);
            }
        };
        let stored = StoredMembers::read(membership, content.position.index, &database);
        Ok(Some((content, stored)))
    }

    fn without_database(&mut self, dirs: &DataDir, log: &Log, v2: Option<&V2Summary>) {
        if let Some(v2) = v2 {
            self.describe_member(log, &v2.cluster.members);
            self.facts
                .push(("Members", describe_members(&v2.cluster.members)));
            let release = v2
                .release(None)
                .map_or("unknown".to_owned(), Version::short);
            self.facts
                .push(("Written by", format!("release {release}")));
            self.facts
                .extend(v2.describe().map(|text| ("v2 store", text)));
        }
        self.facts.push(("Log", log.describe()));
        let predates_v3 = |v2: &&V2Summary| {
            v2.release(None)
                .is_some_and(|version| version < Version::MIN_CLUSTER)
        };
        if let Some(v2) = v2.filter(predates_v3) {
            self.start = match v2.keys {
                0 => "creates an empty database, since there are no keys to migrate".to_owned(),
                keys => v2_rejection(&dirs.root, keys),
            };
        } else if log.corruption.is_none() && log.member_id == 0 {
            self.add(Effect::Unknown, format!(
                "There is no database, and the WAL in {} is empty. Restore a snapshot, or remove this member and re-add it.",
                dirs.wal.display()
            ));
        } else if log.corruption.is_none() && log.snapshot().index > 0 {
            self.add(Effect::Fails, format!(
                "The database {} is missing, and the WAL starts after entry {}, so the earlier entries are lost. Restore a \
                 snapshot, or remove this member and re-add it.",
                dirs.db().display(),
                log.snapshot().index
            ));
        }
        self.problems.extend(log.corruption.as_ref().map(|corruption| {
            Problem::new(corrupt_log_effect(dirs), format!(
                "The WAL is corrupt: {corruption}. The entries after that point cannot be recovered from this directory. Restore a \
                 backup, or remove this member and re-add it."
            ))
        }));
    }

    fn add_page_errors(&mut self, corruption: &[String]) {
        const MAX_SHOWN_ERRORS: usize = 5;
        let mut shown = corruption[..corruption.len().min(MAX_SHOWN_ERRORS)].join("; ");
        if corruption.len() > MAX_SHOWN_ERRORS {
            shown.push_str("; …");
        }
        self.add(Effect::Unknown, format!(
            "The database has {} page errors ({shown}). Restore a snapshot, or remove this member and \
             re-add it.",
            corruption.len()
        ));
    }

    /// Describes the directory and checks that the database, the WAL and the membership are
    /// consistent.
    fn compare(&mut self, findings: &Findings, replayed: &Replayed, has_log: bool) {
        self.describe(findings, has_log);
        let (content, log) = (&findings.content, &findings.log);
        let position = content.position;
        if !has_log {
            // On an unused database, the member would start as a new one.
            let effect = if position.index == 0 {
                Effect::Unknown
            } else {
                Effect::Fails
            };
            self.add(effect, format!(
                "The database has applied up to entry {}, but there is no WAL in {}. If the WAL is elsewhere, pass --wal-dir. \
                 Otherwise restore the database as a new member: etcdutl snapshot restore --skip-hash-check.",
                position.index,
                findings.dirs.wal.display()
            ));
            return;
        }
        self.check_log(findings);
        let snapshot = log.snapshot();
        let is_from_v2 = position.index == 0
            && findings
                .file
                .as_ref()
                .is_some_and(SnapshotFile::is_before_v3);
        if position.index < snapshot.index
            && !is_from_v2
            && !findings.dirs.received_db(snapshot.index).exists()
        {
            self.add(Effect::Fails, format!(
                "The database ends at entry {}, but the WAL starts after entry {}, so the entries in between are lost. Remove \
                 this member and re-add it.",
                position.index, snapshot.index
            ));
        }
        if let Err(error) = membership::check_storage_version(content.release, Version::RELEASE) {
            self.add(Effect::Fails, format!(
                "The data was written by a newer release ({}): {error}. Start that release, or see etcdutl migrate.",
                content.release.short()
            ));
        }
        self.check_members(findings, replayed);
        let keys = findings.v2.as_ref().map_or(0, |v2| v2.keys);
        // If Stele or etcd 3.6 or later ran here last, the member has not been serving these keys.
        if keys > 0 && content.release < Version::V3_6 && !log.is_tagged {
            self.start = v2_rejection(&findings.dirs.root, keys);
        }
    }

    fn check_log(&mut self, findings: &Findings) {
        let (log, position) = (&findings.log, findings.content.position);
        if let Some(corruption) = &log.corruption {
            self.add(corrupt_log_effect(&findings.dirs), format!(
                "The WAL is corrupt: {corruption}. Entries after that point may have been acknowledged. In a multi-member cluster, \
                 remove this member and re-add it. In a single-member cluster, restore the database, which is complete up to entry \
                 {}: etcdutl snapshot restore --skip-hash-check.",
                position.index
            ));
            return;
        }
        // A corrupt length field in the middle also looks like a torn tail, but then acknowledged
        // entries follow it.
        if log.torn && position.index.max(log.commit) <= log.last_index() {
            self.problems.push(Problem {
                description: "The WAL ends inside a record, as after a crash during a write. That write was never \
                       acknowledged, and the next start also truncates it."
                    .to_owned(),
                repair: Some(Repair::TruncateWal),
                effect: Effect::Repaired,
            });
        }
        if position.index > log.last_index() {
            self.check_short_log(findings);
        }
    }

    fn check_short_log(&mut self, findings: &Findings) {
        let (applied, last) = (findings.content.position.index, findings.log.last_index());
        let state = findings.dirs.local_state(&RealFs);
        let log = LogSurvey::ends_early(&findings.stored.members, applied);
        let (effect, repair, advice) = match outlook::plain_start(&state, log) {
            Ok(Plan::Run(Run { found: None, .. })) | Err(Refusal::Diverged(_)) => return,
            _ if findings.is_single_member() => (
                Effect::Fails,
                Some(Repair::NewWal),
                "This member is the only voter, so --repair can start a new WAL where the database ends.",
            ),
            Err(_) => (
                Effect::Fails,
                None,
                "No other voter has the missing entries. Restore the newest WAL, or see etcdutl recover.",
            ),
            Ok(_) => (
                Effect::CatchesUp,
                None,
                "The member starts, but does not vote until a leader has sent it the missing entries. If the other members \
                 cannot elect one, see etcdutl recover.",
            ),
        };
        let description = format!(
            "The WAL ends at entry {last}, before the database, which ends at entry {applied}. {advice}"
        );
        self.problems.push(Problem {
            description,
            repair,
            effect,
        });
    }

    /// Compares the three records of the membership: the database, its conf state and the WAL.
    fn check_members(&mut self, findings: &Findings, replayed: &Replayed) {
        // There are no members until the first entry is applied.
        if findings.content.position.index == 0 {
            return;
        }
        let review = &findings.review;
        if let Some(refusal) = review.startup_error() {
            let text = format!("The membership is corrupt: {refusal}.");
            return self.add(Effect::Fails, text);
        }
        if !review.disputed.is_empty() {
            let ids: Vec<String> = review
                .disputed
                .iter()
                .map(|id| Hex(*id).to_string())
                .collect();
            self.add(Effect::Unknown, format!(
                "The database and the WAL disagree about the members [{}], and a start leaves their records unchanged. \
                 Compare with 'etcdctl member list' on the other members; if this member is wrong, remove it and re-add it \
                 with an empty data directory.",
                ids.join(" ")
            ));
        }
        if review.members.conf_state() != findings.stored.members.conf_state() {
            let text = "the members in the database differ from those in the WAL, as after some releases up to 3.5. The list above is \
                        correct, and a start corrects the database";
            self.facts.push(("Note", text.to_owned()));
        }
        let members = &replayed.members;
        let is_listed = members.local().is_some() || members.is_removed(members.local_id());
        if findings.v2.is_none() && !is_listed {
            self.add(Effect::Unknown, "The database does not list the member that the WAL belongs to. Are they from the same directory?");
        }
    }

    fn describe(&mut self, findings: &Findings, has_log: bool) {
        let (content, log) = (&findings.content, &findings.log);
        let v2 = findings.v2.as_ref();
        let members = &findings.cluster.members;
        if has_log {
            self.describe_member(log, members);
        }
        self.facts.push(("Members", describe_members(members)));
        let cluster = findings
            .cluster
            .version
            .map_or("not yet set".to_owned(), Version::short);
        let release = v2.and_then(|v2| v2.release(content.recorded_release()));
        let release = release.map_or_else(|| content.release_text(), Version::short);
        self.facts.push((
            "Written by",
            format!("release {release}, in a cluster of version {cluster}"),
        ));
        self.facts.push(("Database", content.describe()));
        if has_log {
            self.facts.push(("Log", log.describe()));
        }
        let texts = v2.and_then(V2Summary::describe);
        self.facts.extend(texts.map(|text| ("v2 store", text)));
        self.facts
            .extend(content.notes().map(|remark| ("Note", remark)));
    }

    /// Adds the member and cluster that the WAL belongs to.
    fn describe_member(&mut self, log: &Log, members: &[membership::Member]) {
        let own = members.iter().find(|member| member.id == log.member_id);
        let name = own.map_or("", |member| member.name.as_str());
        let name = if name.is_empty() { "(unnamed)" } else { name };
        let (member, cluster) = (Hex(log.member_id), Hex(log.cluster_id));
        self.facts
            .push(("Member", format!("{name} {member} of cluster {cluster}")));
    }
}

impl Findings {
    fn new(
        dirs: &DataDir,
        log: Log,
        file: Option<SnapshotFile>,
        content: Content,
        stored: StoredMembers,
    ) -> Self {
        let review = members::review(file.as_ref(), &log, &stored);
        // An unreadable v2 store must not prevent the report on the rest.
        let v2 = content
            .is_before_3_6()
            .then(|| V2Summary::read(&RealFs, dirs, Some(&stored)));
        let v2 = v2.and_then(Result::ok);
        let cluster = match &v2 {
            Some(v2) => v2.cluster.clone(),
            None => Cluster::from(&review.members),
        };
        Self {
            dirs: dirs.clone(),
            content,
            log,
            file,
            stored,
            review,
            cluster,
            v2,
        }
    }

    fn replay(&self) -> Replayed {
        let applied = self.content.position.index;
        // The database that came with the snapshot may not be installed yet.
        if applied == 0 || (applied < self.log.snapshot().index && self.file.is_some()) {
            return replay_from_snapshot(&self.dirs, &self.log, self.file.as_ref());
        }
        Replayed::read(&self.dirs, &self.log, &self.review.members, applied)
    }

    /// Whether this is the cluster's only member, so that no peer relies on its WAL.
    fn is_single_member(&self) -> bool {
        let mut members = self.cluster.members.iter().map(|member| member.id);
        let is_only = members.next() == Some(self.log.member_id) && members.next().is_none();
        is_only && self.review.lost_voters.is_empty()
    }
}

/// Returns the description of a start that is refused because of v2 keys.
fn v2_rejection(data_dir: &Path, keys: usize) -> String {
    format!(
        "is refused, since 3.6 and later do not serve the {keys} keys of the v2 API: 'etcdutl migrate-v2 {}' converts them \
         to v3, --v2-deprecation=write-only-drop-data drops them",
        data_dir.display()
    )
}

fn describe_members(members: &[membership::Member]) -> String {
    let one = |member: &membership::Member| {
        let kind = if member.is_learner { ", learner" } else { "" };
        format!(
            "{} {} at {}{kind}",
            member.name,
            Hex(member.id),
            member.peer_urls.join(",")
        )
    };
    let list: Vec<String> = members.iter().map(one).collect();
    format!("{}: {}", list.len(), list.join("; "))
}
