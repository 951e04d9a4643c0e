//! `etcdutl check`: verifies a data directory and explains the result.
//!
//! Nothing is modified unless a repair is requested. A repair keeps the files that it replaces.

mod content;
mod log;
mod members;
mod repair;
mod survivor;
mod v2;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use disk::Fs;
use go_compat::Hex;
use membership::{Membership, Review, Settings, StoredMembers, Version};
use v2store::Cluster;

use crate::files::{self, Database, Layout};
use crate::{Error, Interrupt, status};
use content::Content;
use log::Log;
pub use survivor::{Data, Survivor};
use v2::V2Summary;

/// The result of checking a data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// A heading and a one-line description for each part of the directory.
    pub facts: Vec<(&'static str, String)>,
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
    fn new(text: impl Into<String>) -> Self {
        Self {
            description: text.into(),
            repair: None,
        }
    }
}

/// Everything that was read from a directory.
struct Findings {
    layout: Layout,
    content: Content,
    log: Log,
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
    require_member(&Layout::new(data_dir, wal_dir))?;
    inspect(data_dir, wal_dir, timeout, interrupt).map(|(report, _)| report)
}

/// Fails unless there is a database or a WAL to check.
fn require_member(layout: &Layout) -> Result<(), Error> {
    let root = &layout.root;
    require_directory(root)?;
    if has_database(layout) || wal::exists(files::real().as_ref(), &layout.wal) {
        return Ok(());
    }
    let mut entries = std::fs::read_dir(root).map_err(Error::file("open", root))?;
    let reason = match layout.nested_data_dirs().first() {
        Some(nested) => format!("did you mean {}?", nested.display()),
        None if entries.next().is_none() => "it is empty".to_owned(),
        None => format!(
            "there is no database in {} and no WAL in {}",
            layout.snap.display(),
            layout.wal.display()
        ),
    };
    Err(Error::Other(format!(
        "{} is not a data directory: {reason}",
        root.display()
    )))
}

/// Fails if `data_dir` is a file, or lies inside a data directory.
fn require_directory(data_dir: &Path) -> Result<(), Error> {
    files::must_exist(data_dir)?;
    let is_inside = data_dir.join("snap").is_dir() || data_dir.join("wal").is_dir();
    if !data_dir.is_dir() || is_inside && !data_dir.join("member").exists() {
        return Err(Error::NoDataDir(data_dir.to_path_buf()));
    }
    // Otherwise unreadable files would look like missing ones.
    let db = Layout::new(data_dir, None).db();
    match std::fs::metadata(&db) {
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
            Err(Error::file("stat", &db)(error))
        }
        _ => Ok(()),
    }
}

/// etcd 2.3 has an empty database file, and so does an interrupted first start.
fn has_database(layout: &Layout) -> bool {
    std::fs::metadata(layout.db()).is_ok_and(|file| file.len() > 0)
}

/// Runs [`check`] and applies the lossless repairs. Returns a description of each repair and the
/// report afterwards.
pub fn repair(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    timeout: Option<Duration>,
    interrupt: &Interrupt,
) -> Result<(Vec<String>, Report), Error> {
    let fs = disk::for_member(data_dir, wal_dir);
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
    require_member(&Layout::new(data_dir, wal_dir))?;
    let (report, findings) = inspect(data_dir, wal_dir, timeout, interrupt)?;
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
    data_dir: &Path,
    wal_dir: Option<&Path>,
    timeout: Option<Duration>,
    interrupt: &Interrupt,
) -> Result<(Report, Option<Findings>), Error> {
    let fs = files::real();
    require_directory(data_dir)?;
    let layout = Layout::new(data_dir, wal_dir);
    let (has_db, has_log) = (has_database(&layout), wal::exists(fs.as_ref(), &layout.wal));
    let mut report = Report::default();
    if !has_db && !has_log {
        return Ok((report, None));
    }
    let log = if has_log {
        Log::read(fs.as_ref(), &layout.wal, interrupt)?
    } else {
        Log::default()
    };
    if !has_db {
        let v2 = V2Summary::read(fs.as_ref(), &layout, None).ok();
        report.without_database(&layout, &log, v2.as_ref());
        return Ok((report, None));
    }
    let database = Database::open_until(fs, &layout.db(), timeout, interrupt);
    let read = report.read(database, &layout, &log, interrupt)?;
    let Some((content, stored)) = read else {
        report.predict_start();
        return Ok((report, None));
    };
    let review = members::review(&layout, &log, &stored);
    // An unreadable v2 store must not prevent the report on the rest.
    let v2 = Some(()).filter(|()| has_log && content.is_before_3_6());
    let v2 = v2.and_then(|()| V2Summary::read(files::real().as_ref(), &layout, Some(&stored)).ok());
    let cluster = match &v2 {
        Some(v2) => v2.cluster.clone(),
        None => Cluster::from(&review.members),
    };
    let findings = Findings {
        layout,
        content,
        log,
        stored,
        review,
        cluster,
        v2,
    };
    report.problems.extend(marked_problems(data_dir));
    report.compare(&findings, has_log);
    Ok((report, Some(findings)))
}

/// Returns the problems that the member has recorded in marker files.
fn marked_problems(data_dir: &Path) -> Vec<Problem> {
    let read = |name: &str| {
        let content = std::fs::read(data_dir.join("member").join(name)).ok()?;
        Some(String::from_utf8_lossy(&content).into_owned())
    };
    let stopped = read("differs").map(|reason| {
        format!("This member shut down because its data is corrupt, and refuses to restart: {reason}. Remove it and re-add it.")
    });
    let quarantined = read("quarantined").map(|reason| {
        format!("This member is quarantined, so it votes but serves no data: {reason}. Remove it and re-add it.")
    });
    let corrupt = read("corrupt-records").map(|_| {
        "The database has corrupt records. Start the member so that a peer can repair them, or overwrite their keys and \
         compact. etcd, and a restore from this database, would accept the corrupt bytes."
            .to_owned()
    });
    let problems = stopped.or(quarantined).into_iter().chain(corrupt);
    problems.map(Problem::new).collect()
}

impl Report {
    /// Reads the database. If it is corrupt, records the problem and returns `None`.
    fn read(
        &mut self,
        database: Result<Database, Error>,
        layout: &Layout,
        log: &Log,
        interrupt: &Interrupt,
    ) -> Result<Option<(Content, StoredMembers)>, Error> {
        let database = match database {
            Ok(database) => database,
            Err(Error::Database(bbolt::Error::Timeout)) => {
                return Err(files::locked(&layout.db()));
            }
            Err(Error::Database(error @ bbolt::Error::Io { .. })) => return Err(error.into()),
            Err(error) => {
                self.problems.push(Problem::new(format!(
                    "The database {} cannot be opened: {error}. Restore a snapshot, or remove this member and re-add it.",
                    layout.db().display()
                )));
                return Ok(None);
            }
        };
        let corruption = status::check_pages(&database, true, interrupt)?;
        if !corruption.is_empty() {
            self.add_page_errors(&corruption);
            return Ok(None);
        }
        let content = match Content::read(&database, interrupt) {
            Ok(content) => content,
            Err(Error::Interrupted) => return Err(Error::Interrupted),
            Err(error) => {
                self.problems.push(Problem::new(format!(
                    "The database contains invalid records: {error}. Restore a snapshot."
                )));
                return Ok(None);
            }
        };
        let settings = Settings {
            local_id: log.member_id,
            cluster_id: log.cluster_id,
            max_learners: 1,
            // Compatibility is checked separately, using the storage version.
            server_version: Version::new(u32::MAX, 0, 0),
        };
        let membership = match Membership::load(settings, &database) {
            Ok(membership) => membership,
            Err(error) => {
                self.problems.push(Problem::new(format!(
                    "The members in the database cannot be read: {error}."
                )));
                return Ok(None);
            }
        };
        let stored = StoredMembers::read(membership, content.position.index, &database);
        Ok(Some((content, stored)))
    }

    fn without_database(&mut self, layout: &Layout, log: &Log, v2: Option<&V2Summary>) {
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
                keys => v2_rejection(&layout.root, keys),
            };
        } else if log.corruption.is_none() && log.member_id == 0 {
            self.problems.push(Problem::new(format!(
                "There is no database, and the WAL in {} is empty. Restore a snapshot, or remove this member and re-add it.",
                layout.wal.display()
            )));
        } else if log.corruption.is_none() && log.snapshot().index > 0 {
            self.problems.push(Problem::new(format!(
                "The database {} is missing, and the WAL starts after entry {}, so the earlier entries are lost. Restore a \
                 snapshot, or remove this member and re-add it.",
                layout.db().display(),
                log.snapshot().index
            )));
        }
        self.problems.extend(log.corruption.as_ref().map(|corruption| {
            Problem::new(format!(
                "The WAL is corrupt: {corruption}. The entries after that point cannot be recovered from this directory. Restore a \
                 backup, or remove this member and re-add it."
            ))
        }));
        self.predict_start();
    }

    fn add_page_errors(&mut self, corruption: &[String]) {
        const MAX_SHOWN_ERRORS: usize = 5;
        let mut shown = corruption[..corruption.len().min(MAX_SHOWN_ERRORS)].join("; ");
        if corruption.len() > MAX_SHOWN_ERRORS {
            shown.push_str("; …");
        }
        self.problems.push(Problem::new(format!(
            "The database has {} page errors ({shown}). Restore a snapshot, or remove this member and \
             re-add it.",
            corruption.len()
        )));
    }

    /// Describes the directory and checks that the database, the WAL and the membership are
    /// consistent.
    fn compare(&mut self, findings: &Findings, has_log: bool) {
        self.describe(findings, has_log);
        let (content, log) = (&findings.content, &findings.log);
        let position = content.position;
        if !has_log {
            self.problems.push(Problem::new(format!(
                "The database has applied up to entry {}, but there is no WAL in {}. If the WAL is elsewhere, pass --wal-dir. \
                 Otherwise restore the database as a new member: etcdutl snapshot restore --skip-hash-check.",
                position.index,
                findings.layout.wal.display()
            )));
            return self.predict_start();
        }
        self.check_log(findings);
        let snapshot = log.snapshot();
        if position.index != 0 && position.index < snapshot.index {
            let received = findings
                .layout
                .snap
                .join(format!("{:016x}.snap.db", snapshot.index));
            if !files::real().exists(&received) {
                self.problems.push(Problem::new(format!(
                    "The database ends at entry {}, but the WAL starts after entry {}, so the entries in between are lost. Remove \
                     this member and re-add it.",
                    position.index, snapshot.index
                )));
            }
        }
        if let Err(error) = membership::check_storage_version(content.release, Version::RELEASE) {
            self.problems.push(Problem::new(format!(
                "The data was written by a newer release ({}): {error}. Start that release, or see etcdutl migrate.",
                content.release.short()
            )));
        }
        self.check_members(findings);
        if self.problems.is_empty() {
            self.start = healthy_start(findings);
        }
        self.predict_start();
    }

    fn check_log(&mut self, findings: &Findings) {
        let (log, position) = (&findings.log, findings.content.position);
        if let Some(corruption) = &log.corruption {
            self.problems.push(Problem::new(format!(
                "The WAL is corrupt: {corruption}. Entries after that point may have been acknowledged. In a multi-member cluster, \
                 remove this member and re-add it. In a single-member cluster, restore the database, which is complete up to entry \
                 {}: etcdutl snapshot restore --skip-hash-check.",
                position.index
            )));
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
            });
        }
        if position.index > log.last_index() {
            let single_member = findings.is_single_member();
            let advice = if single_member {
                "This member is the only voter, so --repair can start a new WAL where the database ends."
            } else {
                "The member starts, but does not vote until a leader has sent it the missing entries. The other voters must \
                 form a quorum without it."
            };
            self.problems.push(Problem {
                description: format!(
                    "The WAL ends at entry {}, before the database, which ends at entry {}. {advice}",
                    log.last_index(),
                    position.index
                ),
                repair: single_member.then_some(Repair::NewWal),
            });
        }
    }

    /// Compares the three records of the membership: the database, its conf state and the WAL.
    fn check_members(&mut self, findings: &Findings) {
        // There are no members until the first entry is applied.
        if findings.content.position.index == 0 {
            return;
        }
        let review = &findings.review;
        if let Some(refusal) = review.startup_error() {
            let text = format!("The membership is corrupt: {refusal}.");
            return self.problems.push(Problem::new(text));
        }
        if !review.disputed.is_empty() {
            let ids: Vec<String> = review
                .disputed
                .iter()
                .map(|id| Hex(*id).to_string())
                .collect();
            self.problems.push(Problem::new(format!(
                "The database and the WAL disagree about the members [{}], and a start leaves their records unchanged. \
                 Compare with 'etcdctl member list' on the other members; if this member is wrong, remove it and re-add it \
                 with an empty data directory.",
                ids.join(" ")
            )));
        }
        if review.members.conf_state() != findings.stored.members.conf_state() {
            let text = "the members in the database differ from those in the WAL, as after some releases up to 3.5. The list above is \
                        correct, and a start corrects the database";
            self.facts.push(("Note", text.to_owned()));
        }
        let own = findings.log.member_id;
        if findings.v2.is_none() && review.members.member(own).is_none() {
            let text = if review.members.is_removed(own) {
                "This member was removed from its cluster. Its data can no longer be used."
            } else {
                "The database does not list the member that the WAL belongs to. Are they from the same directory?"
            };
            self.problems.push(Problem::new(text));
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

    fn predict_start(&mut self) {
        if !self.problems.is_empty() {
            let harmless = |problem: &Problem| problem.repair == Some(Repair::TruncateWal);
            self.start = if self.problems.iter().all(harmless) {
                "truncates the WAL after its last complete record and continues".to_owned()
            } else {
                "fails or runs on inconsistent data; do not start this member until it is repaired"
                    .to_owned()
            };
        } else if self.start.is_empty() {
            self.start = "rebuilds the database from the WAL".into();
        }
    }
}

impl Findings {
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

fn healthy_start(findings: &Findings) -> String {
    let keys = findings.v2.as_ref().map_or(0, |v2| v2.keys);
    // If Stele or etcd 3.6 or later ran here last, the member has not been serving these keys.
    if keys > 0 && findings.content.release < Version::V3_6 && !findings.log.is_tagged {
        return v2_rejection(&findings.layout.root, keys);
    }
    let (log, position) = (&findings.log, findings.content.position);
    let unapplied = log.commit.saturating_sub(position.index);
    let replay = match unapplied {
        0 => "has no entries to replay".to_owned(),
        1 => "replays one entry".to_owned(),
        n => format!("replays {n} entries"),
    };
    let voters = findings.cluster.conf_state().voters.len();
    let quorum = match voters {
        0 | 1 => "becomes the leader".to_owned(),
        n => format!("needs {} of {n} voters to elect a leader", n / 2 + 1),
    };
    format!("{replay}, then {quorum}")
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
