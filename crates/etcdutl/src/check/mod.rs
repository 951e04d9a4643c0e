//! Whether a data directory is sound, in plain words: `check`.
//!
//! Nothing is changed unless a repair is asked for; what a repair replaces is kept beside it.

mod content;
mod log;
mod members;
mod old;
mod repair;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster::{Membership, Review, Settings, StoredMembers, Version};
use disk::Fs;
use gotext::Hex;
use v2store::Cluster;

use crate::files::{self, Database, Layout};
use crate::{Error, Interrupt, status};
use content::Content;
use log::Log;
use old::Old;

/// What was found out about a data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// A heading and a sentence about each part.
    pub facts: Vec<(&'static str, String)>,
    /// What is wrong.
    pub problems: Vec<Problem>,
    /// What a member that is started here would do.
    pub start: String,
}

/// Something that is wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// What, and what to do about it.
    pub text: String,
    /// What `--repair` would do.
    pub repair: Option<Repair>,
}

/// A change that loses nothing that anybody was promised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    /// Cut the log behind its last whole record.
    CutLog,
    /// Begin a new log where the database ends. Only for the one voter of a cluster.
    NewLog,
}

impl Problem {
    fn new(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            repair: None,
        }
    }
}

/// Everything that was read from a directory.
struct Findings {
    layout: Layout,
    content: Content,
    log: Log,
    /// What the database says of the cluster.
    stored: StoredMembers,
    /// How that compares with the snapshot and the log.
    review: Review,
    /// What is right about it: before 3.6 that is the log.
    cluster: Cluster,
    /// Only of releases before 3.6.
    old: Option<Old>,
}

/// Looks at the files below `data_dir`. An error means that they could not be looked at.
pub fn check(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    timeout: Option<Duration>,
    interrupt: &Interrupt,
) -> Result<Report, Error> {
    inspect(data_dir, wal_dir, timeout, interrupt).map(|(report, _)| report)
}

/// [`check`], then mends what can be mended without losing anything; gives what was done, and the report after it.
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

/// The same with changes on any file system, and a new log of any size.
pub fn repair_on(
    fs: &Arc<dyn Fs>,
    log: &wal::Options,
    data_dir: &Path,
    wal_dir: Option<&Path>,
    timeout: Option<Duration>,
    interrupt: &Interrupt,
) -> Result<(Vec<String>, Report), Error> {
    let (report, findings) = inspect(data_dir, wal_dir, timeout, interrupt)?;
    let mut done = Vec::new();
    let Some(findings) = findings else {
        return Ok((done, report));
    };
    for repair in report.problems.iter().filter_map(|problem| problem.repair) {
        done.push(repair::carry_out(repair, &findings, fs, log)?);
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
    files::must_exist(data_dir)?;
    let layout = Layout::new(data_dir, wal_dir);
    let is_inside = data_dir.join("snap").is_dir() || data_dir.join("wal").is_dir();
    if !data_dir.is_dir() || is_inside && !data_dir.join("member").exists() {
        return Err(Error::NoDataDir(data_dir.to_path_buf()));
    }
    // An empty file is what 2.3 has, and what a start that was cut short leaves.
    let has_db = std::fs::metadata(layout.db()).is_ok_and(|file| file.len() > 0);
    let has_log = wal::exists(fs.as_ref(), &layout.wal);
    let mut report = Report::default();
    if !has_db && !has_log {
        report
            .facts
            .push(("Content", "no member has ever run here".to_owned()));
        report.start = "founds a new cluster or joins one, as the flags say".into();
        return Ok((report, None));
    }
    let log = if has_log {
        Log::read(fs.as_ref(), &layout.wal, interrupt)?
    } else {
        Log::default()
    };
    if !has_db {
        let old = Old::read(fs.as_ref(), &layout, None).ok();
        report.without_database(&layout, &log, old.as_ref());
        return Ok((report, None));
    }
    let database = Database::open(fs, &layout.db(), timeout);
    let read = report.read(database, &layout, &log, interrupt)?;
    let Some((content, stored)) = read else {
        report.end();
        return Ok((report, None));
    };
    let review = members::review(&layout, &log, &stored);
    // What cannot be read of it is no reason to say less about the rest.
    let old = Some(()).filter(|()| has_log && content.is_before_3_6());
    let old = old.and_then(|()| Old::read(files::real().as_ref(), &layout, Some(&stored)).ok());
    let cluster = match &old {
        Some(old) => old.cluster.clone(),
        None => Cluster::from(&review.members),
    };
    let findings = Findings {
        layout,
        content,
        log,
        stored,
        review,
        cluster,
        old,
    };
    report.problems.extend(marked_problems(data_dir));
    report.compare(&findings, has_log);
    Ok((report, Some(findings)))
}

/// What the member has recorded about its own data in marker files.
fn marked_problems(data_dir: &Path) -> Vec<Problem> {
    let read = |name: &str| {
        let content = std::fs::read(data_dir.join("member").join(name)).ok()?;
        Some(String::from_utf8_lossy(&content).into_owned())
    };
    let stopped = read("differs").map(|reason| {
        format!("This member has given its data up, and does not start with them: {reason}. Remove it and add it anew.")
    });
    let quarantined = read("quarantined").map(|reason| {
        format!("This member is quarantined, so it votes but serves no data: {reason}. Remove it and add it anew.")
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
    /// What the database says; `None` if that cannot be read, which is told then.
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
                    "The database {} cannot be opened: {error}. Restore a snapshot, or remove this member and add it anew.",
                    layout.db().display()
                )));
                return Ok(None);
            }
        };
        let damage = status::damage(&database, true, interrupt)?;
        if !damage.is_empty() {
            self.damaged_pages(&damage);
            return Ok(None);
        }
        let content = match Content::read(&database, interrupt) {
            Ok(content) => content,
            Err(Error::Interrupted) => return Err(Error::Interrupted),
            Err(error) => {
                self.problems.push(Problem::new(format!(
                    "The database holds records that are none of etcd's: {error}. Restore a snapshot."
                )));
                return Ok(None);
            }
        };
        let settings = Settings {
            local_id: log.member_id,
            cluster_id: log.cluster_id,
            max_learners: 1,
            // Whether a release may open it is said by the storage version.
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

    fn without_database(&mut self, layout: &Layout, log: &Log, old: Option<&Old>) {
        if let Some(old) = old {
            self.describe_member(log, &old.cluster.members);
            self.facts
                .push(("Members", describe_members(&old.cluster.members)));
            let release = old
                .release(None)
                .map_or("unknown".to_owned(), Version::short);
            self.facts
                .push(("Written by", format!("release {release}")));
            self.facts
                .extend(old.describe().map(|text| ("v2 store", text)));
        }
        self.facts.push(("Log", log.describe()));
        let is_of_v2_times = |old: &&Old| {
            old.release(None)
                .is_some_and(|version| version < Version::MIN_CLUSTER)
        };
        if let Some(old) = old.filter(is_of_v2_times) {
            self.start = match old.keys {
                0 => "makes a database, which is empty: there are no keys to take along".to_owned(),
                keys => refusal(&layout.root, keys),
            };
        } else if log.damage.is_none() && log.snapshot().index > 0 {
            self.problems.push(Problem::new(format!(
                "The database {} is missing, and the log begins behind entry {}: what was before is lost here. Restore a \
                 snapshot, or remove this member and add it anew.",
                layout.db().display(),
                log.snapshot().index
            )));
        }
        self.problems.extend(log.damage.as_ref().map(|damage| {
            Problem::new(format!(
                "The log is damaged: {damage}. Nothing else has what stands behind this place. Use a backup, or remove this member \
                 and add it anew."
            ))
        }));
        self.end();
    }

    fn damaged_pages(&mut self, damage: &[String]) {
        const SHOWN: usize = 5;
        let mut shown = damage[..damage.len().min(SHOWN)].join("; ");
        if damage.len() > SHOWN {
            shown.push_str("; …");
        }
        self.problems.push(Problem::new(format!(
            "The pages of the database are damaged in {} places ({shown}). Restore a snapshot, or remove this member and \
             add it anew.",
            damage.len()
        )));
    }

    /// Says what is there and whether the parts fit together.
    fn compare(&mut self, found: &Findings, has_log: bool) {
        self.describe(found, has_log);
        let (content, log) = (&found.content, &found.log);
        let position = content.position;
        if !has_log {
            self.problems.push(Problem::new(format!(
                "There is a database with entries up to {}, but no log in {}. Is the log elsewhere (--wal-dir)? Otherwise \
                 make a new member of the database: etcdutl snapshot restore --skip-hash-check.",
                position.index,
                found.layout.wal.display()
            )));
            return self.end();
        }
        self.check_log(found);
        let snapshot = log.snapshot();
        if position.index != 0 && position.index < snapshot.index {
            let received = found
                .layout
                .snap
                .join(format!("{:016x}.snap.db", snapshot.index));
            if !files::real().exists(&received) {
                self.problems.push(Problem::new(format!(
                    "The database ends at entry {}, but the log begins behind entry {}: what lies between is lost here. Remove \
                     this member and add it anew.",
                    position.index, snapshot.index
                )));
            }
        }
        if let Err(error) = cluster::check_storage_version(content.release, Version::RELEASE) {
            self.problems.push(Problem::new(format!(
                "The data were written by a newer release ({}): {error}. Start that release, or see etcdutl migrate.",
                content.release.short()
            )));
        }
        self.check_members(found);
        if self.problems.is_empty() {
            self.start = healthy_start(found);
        }
        self.end();
    }

    fn check_log(&mut self, found: &Findings) {
        let (log, position) = (&found.log, found.content.position);
        if let Some(damage) = &log.damage {
            self.problems.push(Problem::new(format!(
                "The log is damaged: {damage}. Entries behind this place may have been acknowledged. With other members: \
                 remove this one and add it anew. Alone: make a new member of the database, which has everything up to entry \
                 {}: etcdutl snapshot restore --skip-hash-check.",
                position.index
            )));
            return;
        }
        // A damaged length in the middle looks like a torn end, too: then acknowledged entries lie behind it.
        if log.torn && position.index.max(log.commit) <= log.last_index() {
            self.problems.push(Problem {
                text: "The log ends inside a record, as a crash during a write leaves it. Nobody was told of that write; a \
                       start cuts it off, too."
                    .to_owned(),
                repair: Some(Repair::CutLog),
            });
        }
        if position.index > log.last_index() {
            let alone = found.is_alone();
            let way_out = if alone {
                "This member is the only voter, so that a new log can begin where the database ends (--repair)."
            } else {
                "The member starts, but does not vote until a leader has sent it the missing entries. The other voters must \
                 form a quorum without it."
            };
            self.problems.push(Problem {
                text: format!(
                    "The log ends at entry {}, before the database, which ends at entry {}. {way_out}",
                    log.last_index(),
                    position.index
                ),
                repair: alone.then_some(Repair::NewLog),
            });
        }
    }

    /// Members are recorded three times: in the database, in its conf state, and in the log.
    fn check_members(&mut self, found: &Findings) {
        // Before the first entry is applied there are none.
        if found.content.position.index == 0 {
            return;
        }
        let review = &found.review;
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
                "The database and the log disagree about the members [{}], and a start leaves their records unchanged. \
                 Compare with 'etcdctl member list' on the other members; if this member is wrong, remove it and re-add it \
                 with an empty data directory.",
                ids.join(" ")
            )));
        }
        if review.members.conf_state() != found.stored.members.conf_state() {
            let text = "the database has other members than the log, as some releases up to 3.5 leave them. Those above are \
                        right, and a start corrects the database";
            self.facts.push(("Note", text.to_owned()));
        }
        let own = found.log.member_id;
        if found.old.is_none() && review.members.member(own).is_none() {
            let text = if review.members.is_removed(own) {
                "This member was removed from its cluster. Its data are of no more use to it."
            } else {
                "The database does not know the member that the log belongs to. Are they from the same directory?"
            };
            self.problems.push(Problem::new(text));
        }
    }

    fn describe(&mut self, found: &Findings, has_log: bool) {
        let (content, log) = (&found.content, &found.log);
        let old = found.old.as_ref();
        let members = &found.cluster.members;
        if has_log {
            self.describe_member(log, members);
        }
        self.facts.push(("Members", describe_members(members)));
        let cluster = found
            .cluster
            .version
            .map_or("not yet set".to_owned(), Version::short);
        let release = old.and_then(|old| old.release(content.recorded_release()));
        let release = release.map_or_else(|| content.release_text(), Version::short);
        self.facts.push((
            "Written by",
            format!("release {release}, in a cluster of version {cluster}"),
        ));
        self.facts.push(("Database", content.describe()));
        if has_log {
            self.facts.push(("Log", log.describe()));
        }
        let texts = old.and_then(Old::describe);
        self.facts.extend(texts.map(|text| ("v2 store", text)));
        self.facts
            .extend(content.remarks().map(|remark| ("Note", remark)));
    }

    /// Whose log it is.
    fn describe_member(&mut self, log: &Log, members: &[cluster::Member]) {
        let own = members.iter().find(|member| member.id == log.member_id);
        let name = own.map_or("", |member| member.name.as_str());
        let name = if name.is_empty() { "(unnamed)" } else { name };
        let (member, cluster) = (Hex(log.member_id), Hex(log.cluster_id));
        self.facts
            .push(("Member", format!("{name} {member} of cluster {cluster}")));
    }

    fn end(&mut self) {
        if !self.problems.is_empty() {
            let harmless = |problem: &Problem| problem.repair == Some(Repair::CutLog);
            self.start = if self.problems.iter().all(harmless) {
                "cuts the log behind its last whole record and goes on".to_owned()
            } else {
                "fails, or goes on with what is wrong; do not start this member before it is mended"
                    .to_owned()
            };
        } else if self.start.is_empty() {
            self.start = "builds the database from the log".into();
        }
    }
}

impl Findings {
    /// Whether this member decides alone, so that nobody else can have been promised anything.
    fn is_alone(&self) -> bool {
        let mut members = self.cluster.members.iter().map(|member| member.id);
        let is_only = members.next() == Some(self.log.member_id) && members.next().is_none();
        is_only && self.review.lost_voters.is_empty()
    }
}

/// What a start says about keys of the v2 API.
fn refusal(data_dir: &Path, keys: usize) -> String {
    format!(
        "is refused, since no release from 3.6 on serves the {keys} keys of the v2 API: 'etcdutl migrate-v2 {}' turns them into \
         keys of v3, --v2-deprecation=write-only-drop-data drops them",
        data_dir.display()
    )
}

fn healthy_start(found: &Findings) -> String {
    let keys = found.old.as_ref().map_or(0, |old| old.keys);
    // A release without that store has worked here already: the user has gone on without these keys.
    if keys > 0 && found.content.release < Version::V3_6 {
        return refusal(&found.layout.root, keys);
    }
    let (log, position) = (&found.log, found.content.position);
    let behind = log.commit.saturating_sub(position.index);
    let replay = match behind {
        0 => "has nothing to catch up with".to_owned(),
        1 => "applies one entry that the database lacks".to_owned(),
        n => format!("applies {n} entries that the database lacks"),
    };
    let voters = found.cluster.conf_state().voters.len();
    let quorum = match voters {
        0 | 1 => "leads alone".to_owned(),
        n => format!("needs {} of {n} voters to elect a leader", n / 2 + 1),
    };
    format!("{replay}, then {quorum}")
}

fn describe_members(members: &[cluster::Member]) -> String {
    let one = |member: &cluster::Member| {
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
