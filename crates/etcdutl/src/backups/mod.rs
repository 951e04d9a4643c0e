//! Continuous backups: the choice of a history and a moment, and restores.

mod left_out;
mod restore;

use std::cell::Cell;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use backup::read::{Moment, Reader};
use backup::store::{Location, OpenOptions};
use backup::{History, Id, Identities, Line, Name, Target, Time, format_time};

pub use self::restore::Outcome;
use crate::lineage::{Lineage, Outline};
use crate::{Error, Interrupt, Progress, clock};

/// A time counts as in the future if it is this many microseconds ahead of the clock.
const MAX_CLOCK_SKEW_MICROS: i64 = 60_000_000;

/// Where backups are, and how to read them. The fields correspond to flags.
#[derive(Clone, Debug, Default)]
pub struct Source {
    /// A backup URL, or the path of a directory.
    pub url: String,
    /// `--identity`: files with private keys.
    pub identities: Vec<String>,
    /// `--require-encryption`: whether anything that is not encrypted is an error.
    pub requires_encryption: bool,
    /// `--history`: empty, a history's ID, or that and a branch's ID with `/` between them.
    pub history: String,
    /// The content of `identities`, which all clones share. A pipe can be read only once.
    pub(crate) keys: Arc<OnceLock<Result<Identities, backup::Error>>>,
}

/// The histories at a URL.
#[derive(Debug)]
pub struct Backups<'i> {
    /// Reads their objects.
    pub reader: Reader,
    /// All histories, or the chosen one. It is never empty.
    pub histories: Vec<History>,
    url: String,
    branch: Option<Id>,
    interrupt: &'i Interrupt,
}

impl From<backup::Error> for Error {
    fn from(error: backup::Error) -> Self {
        match error {
            backup::Error::Cancelled => Self::Interrupted,
            other => Self::Other(other.to_string()),
        }
    }
}

impl<'i> Backups<'i> {
    /// Lists the backups. Fails if there are none.
    pub fn open(source: &Source, interrupt: &'i Interrupt) -> Result<Self, Error> {
        let signal = interrupt.clone();
        let options = OpenOptions::new(Arc::new(move || signal.check().is_err()));
        let keys = source
            .keys
            .get_or_init(|| Identities::load(&source.identities));
        let reader = Reader {
            identities: keys
                .clone()?
                .requiring_encryption(source.requires_encryption),
            store: Location::parse_url_or_path(&source.url)?.open(options),
        };
        let (chosen, branch) = parse_choice(&source.history)?;
        let mut histories = match chosen {
            Some(id) => vec![History::list(reader.store.as_ref(), id)?],
            None => History::list_all(reader.store.as_ref())?,
        };
        histories.retain(|history| !history.tips().is_empty());
        if histories.is_empty() {
            let what = chosen.map_or("backup".to_owned(), |id| format!("history {id}"));
            return Err(Error::Other(format!(
                "there is no {what} at {}",
                source.url
            )));
        }
        Ok(Self {
            reader,
            histories,
            url: source.member_url(),
            branch,
            interrupt,
        })
    }

    /// Returns the chosen branch of a history, or its main line.
    pub fn line(&self, history: &History) -> Result<Line, Error> {
        let Some(branch) = self.branch else {
            return Ok(history.line());
        };
        let unknown = || Error::Other(format!("history {} has no branch {branch}", history.id));
        history.branch(branch).ok_or_else(unknown)
    }

    /// Returns the position of the only history that `targets` can refer to, or else of the only
    /// one that spans their time. It never just takes the newest, which may be that of a drill.
    pub fn select(&self, targets: &[Target]) -> Result<usize, Error> {
        if self.histories.len() == 1 {
            return Ok(0);
        }
        let lineage = Lineage::read(self)?;
        let may_have = |history: &History| {
            let (first, last) = ends(history);
            targets.iter().all(|target| match *target {
                Target::Latest => true,
                Target::Revision(revision) => (first.revision..=last.revision).contains(&revision),
                // The end of an older history is no substitute for one that was deleted.
                Target::Time(time) => {
                    first.time <= time && (time <= last.time || !lineage.may_have_lost(time))
                }
            })
        };
        let candidates = (0..self.histories.len()).filter(|at| may_have(&self.histories[*at]));
        let candidates: Vec<usize> = candidates.collect();
        // Another history can have the same time or revision, but with other data.
        let has_pruned = |history: &&Outline| targets.iter().any(|at| history.has_pruned(*at));
        let pruned = lineage.0.iter().find(has_pruned);
        let problem = match (pruned, &candidates[..]) {
            (Some(Outline { id, .. }), _) => {
                format!("retention has deleted that moment from history {id}; there are")
            }
            (None, []) => "no history has that moment; there are".to_owned(),
            (None, [only]) => {
                if targets.contains(&Target::Latest) {
                    warn_if_followed(&lineage, &lineage.0[*only]);
                }
                return Ok(*only);
            }
            (None, several) => match self.only_spanning(&lineage, several, targets) {
                Some(only) => return Ok(only),
                None => "several histories match; choose one".to_owned(),
            },
        };
        Err(Error::Other(format!("{problem}:{}", choices(&lineage))))
    }

    /// Returns the one among `candidates` that has not ended before the earliest time in `targets`.
    /// It warns, because a history that seems to have ended may belong to an idle cluster.
    fn only_spanning(
        &self,
        lineage: &Lineage,
        candidates: &[usize],
        targets: &[Target],
    ) -> Option<usize> {
        let times = targets.iter().filter_map(|target| match *target {
            Target::Time(time) => Some(time),
            Target::Latest | Target::Revision(_) => None,
        });
        let time = times.min()?;
        let spans = |at: &usize| time <= ends(&self.histories[*at]).1.time;
        let (spanning, ended): (Vec<usize>, Vec<usize>) =
            candidates.iter().copied().partition(spans);
        let [only] = spanning[..] else {
            return None;
        };
        if is_misdated(&lineage.0[only], time) {
            return None;
        }
        let ended = ended.iter().map(|at| self.histories[*at].id.to_string());
        tracing::warn!(
            history = %self.histories[only].id,
            "ended-earlier" = ended.collect::<Vec<_>>().join(","),
            "using the only history that spans the requested time; if it is a drill's, select your cluster's with --history"
        );
        Some(only)
    }

    /// Returns the moment of the history at position `at` that `target` selects, and warns if it
    /// is not exact.
    pub fn moment(&mut self, at: usize, target: Target) -> Result<Moment, Error> {
        let line = self.line(&self.histories[at])?;
        check_time(&line, target)?;
        let found = self.find_moment(at, &line, target);
        let moment = found.or_else(|error| self.avoid(at, target, error))?;
        warn_if_inexact(&moment);
        Ok(moment)
    }

    /// Returns the moment of `target` without the corrupt full copy that has caused `error`. Fails
    /// with `error` if it has another cause, or no earlier full copy can stand in.
    pub fn avoid(
        &mut self,
        at: usize,
        target: Target,
        error: backup::Error,
    ) -> Result<Moment, Error> {
        let mut last = error.clone();
        while let Some(object) = last.damaged_object()
            && self.histories[at].exclude_full_copy(object)
        {
            match self.find_moment(at, &self.line(&self.histories[at])?, target) {
                Ok(moment) => {
                    tracing::warn!(%error, "reading an earlier full copy instead");
                    return Ok(moment);
                }
                Err(backup::Error::Cancelled) => return Err(Error::Interrupted),
                Err(next) => last = next,
            }
        }
        Err(error.into())
    }

    fn find_moment(&self, at: usize, line: &Line, target: Target) -> Result<Moment, backup::Error> {
        let moment = self.track("reading manifests", 0, |progress| {
            self.reader.open(&line.plan(target)?, progress)
        })?;
        if self.branch.is_none() {
            self.reader
                .reject_fork(&self.histories[at], line, &moment)?;
        }
        Ok(moment)
    }

    /// Runs a step that reads `total` bytes, with a progress display. A signal cancels it.
    pub fn track<T>(
        &self,
        what: &'static str,
        total: u64,
        work: impl FnOnce(backup::read::Progress<'_>) -> Result<T, backup::Error>,
    ) -> Result<T, backup::Error> {
        let progress = (total > 0).then(|| Progress::new(self.interrupt, what, total));
        let done = Cell::new(0_u64);
        work(&|bytes| {
            done.set(done.get().saturating_add(bytes));
            let checked = match &progress {
                Some(progress) => progress.reached(done.get()),
                None => self.interrupt.check(),
            };
            checked.map_err(|_| backup::Error::Cancelled)
        })
    }
}

/// Returns the first manifest of a history and the last of its main line.
pub fn ends(history: &History) -> (Name, Name) {
    let first = history.entries[0].name;
    (first, history.tips().first().copied().unwrap_or(first))
}

/// Returns whether `history` may reach `time` only because its writer's clock was ahead. The cluster
/// has then continued in another history.
fn is_misdated(history: &Outline, time: Time) -> bool {
    let was_set_back = history.last.time > history.ended.add_micros(MAX_CLOCK_SKEW_MICROS);
    (was_set_back && time > history.ended) || is_in_future(history.ended)
}

fn is_in_future(time: Time) -> bool {
    time > clock::backup_time().add_micros(MAX_CLOCK_SKEW_MICROS)
}

/// Returns a line for each history, with what an operator needs to choose one.
fn choices(lineage: &Lineage) -> String {
    let newest = lineage.0.iter().map(|history| history.ended).max();
    let newest = newest.filter(|time| !is_in_future(*time));
    let describe = |history: &Outline| {
        let first = history.first;
        let last = history.last;
        let mut line = format!(
            "\n  --history {}   {}",
            history.id,
            backup::Span { first, last }
        );
        line.extend(history.parent.map(|id| format!(", descended from {id}")));
        if is_misdated(history, last.time) {
            line.push_str(", dated by a clock that was ahead");
        }
        if Some(history.ended) == newest {
            line.push_str(", has the latest time");
        }
        line
    };
    lineage.0.iter().map(describe).collect()
}

fn parse_choice(text: &str) -> Result<(Option<Id>, Option<Id>), Error> {
    let parse = |id: &str| {
        let invalid =
            "--history takes an ID of 16 hexadecimal digits, as 'etcdutl backup list' prints it";
        id.parse::<Id>()
            .map(Some)
            .map_err(|_| Error::Other(invalid.to_owned()))
    };
    match text.split_once('/') {
        Some((history, branch)) => Ok((parse(history)?, parse(branch)?)),
        None if text.is_empty() => Ok((None, None)),
        None => Ok((parse(text)?, None)),
    }
}

/// Formats the error of a clock, rounded to milliseconds.
pub fn format_error(error: Duration) -> go_compat::GoDuration {
    let millis = (error.as_micros() + 500) / 1000;
    go_compat::GoDuration(Duration::from_millis(millis as u64))
}

/// Warns if the end of `history` may not be the latest state of the cluster.
fn warn_if_followed(lineage: &Lineage, history: &Outline) {
    let later = lineage.0.iter();
    let later = later.filter(|other| lineage.may_follow(other, history.id));
    let later: Vec<String> = later.map(|other| other.id.to_string()).collect();
    if !later.is_empty() {
        tracing::warn!(
            history = %history.id,
            later = later.join(","),
            "'latest' is the end of the only history that has the first moment, and lacks the changes in later \
             histories; if your cluster has continued in one of them, compare that too with --history"
        );
    }
}

fn warn_if_inexact(moment: &Moment) {
    if let Some(last) = moment.may_lack_until {
        tracing::warn!(
            revision = moment.revision,
            "as-of" = format_time(moment.time),
            "undated-until-revision" = last,
            "undated-until-time" = format_time(moment.manifest().time),
            "the state at the requested time is unknown, so an earlier one is used: the writing member was down or behind, \
             and did not record when the following revisions were created. Select one of them by its number"
        );
    }
    if !moment.clock_error.is_zero() {
        tracing::warn!(
            revision = moment.revision,
            "clock-error" = %format_error(moment.clock_error),
            "the state at the requested time is uncertain: the clock that dated it was changed afterwards, so it may be \
             that of an earlier or later time. Find the revision with 'backup history', and select it by its number"
        );
    }
    if moment.is_approximate {
        tracing::warn!(
            revision = moment.revision,
            "exact-from-revision" = moment.manifest().exact_from,
            "the writing member restarted around this moment: the keys are those of this revision, the leases are derived \
             from them, and the users are those of the previous backup"
        );
    }
}

/// An idle cluster writes no backups, so a time after the last one selects its end. A time in the
/// future is a mistake, usually of the time zone.
fn check_time(line: &Line, target: Target) -> Result<(), Error> {
    let (Target::Time(time), Some(last)) = (target, line.names().next_back()) else {
        return Ok(());
    };
    if time <= last.time {
        return Ok(());
    }
    let asked = format_time(time);
    let end = format_time(last.time);
    if is_in_future(time) {
        return Err(Error::Other(format!(
            "{asked} is in the future; the backup ends at {end}"
        )));
    }
    tracing::warn!(
        "requested-time" = asked,
        "end-time" = end,
        "the backup ends before the requested time; changes after its end, if there were any, are not in it"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use backup::store::{Memory, Store};
    use backup::{Digest, Kind};
    use serde_json::json;

    use super::*;

    const HOUR: i64 = 3_600_000_000;

    /// Stores a history without data. Each manifest has a time and a reading of the clock.
    fn write(store: &dyn Store, history: Id, parent: Option<Id>, times: [(Time, Time); 2]) {
        let mut previous: Option<Digest> = None;
        let kinds = [(1, Kind::Start), (2, Kind::Increment)];
        for ((sequence, kind), (time, clock)) in kinds.into_iter().zip(times) {
            let upload = Id(sequence);
            let json = json!({
                "format": 1, "kind": kind, "history": history, "parent": parent,
                "sequence": sequence, "previous": previous, "upload": upload,
                "cluster": Id(1), "member": Id(1), "time": time, "exact_from": 0,
                "end": {"index": 1, "term": 1, "revision": 1},
                "dating": {"clock": {"time": clock, "shift": 0}, "undated_until": 0},
                "witnesses": [], "encrypted": false, "pieces": [],
            })
            .to_string();
            let name = Name {
                history,
                sequence,
                kind,
                revision: 1,
                time,
                bytes: 0,
                upload,
                previous: previous.unwrap_or_default(),
                id: Digest::of(&[json.as_bytes()]),
            };
            store.put(&name.object(), json.into()).unwrap();
            previous = Some(name.id);
        }
    }

    /// Selects by time between history 1, which has this end and this last reading of its clock, and
    /// its descendant 2, which lasted from -8 to -7. All times are in hours from now.
    fn select(end: i64, reading: i64, time: i64) -> Result<Id, String> {
        let store = Memory::default();
        let now = clock::backup_time();
        let at = |hours: i64| now.add_micros(hours * HOUR);
        let exact = |hours: i64| (at(hours), at(hours));
        write(&store, Id(1), None, [exact(-12), (at(end), at(reading))]);
        write(&store, Id(2), Some(Id(1)), [exact(-8), exact(-7)]);
        let interrupt = Interrupt::default();
        let backups = Backups {
            histories: History::list_all(&store).unwrap(),
            reader: Reader {
                identities: Identities::default(),
                store: Arc::new(store),
            },
            url: String::new(),
            branch: None,
            interrupt: &interrupt,
        };
        let chosen = backups.select(&[Target::Time(at(time))]);
        let chosen = chosen.map_err(|error| error.to_string())?;
        Ok(backups.histories[chosen].id)
    }

    #[test]
    fn a_time_never_selects_a_history_that_reaches_it_only_by_a_wrong_clock() {
        // The writer has recorded the correction, or it has stopped before it could.
        for (end, reading) in [(-3, -9), (5, -9), (5, 5)] {
            let error = select(end, reading, -6).unwrap_err();
            assert!(error.contains("a clock that was ahead"), "{error}");
            assert_eq!(select(end, reading, -10), Ok(Id(1)));
        }
        // A cluster that has outlasted a drill.
        assert_eq!(select(-3, -3, -6), Ok(Id(1)));
    }

    #[test]
    fn the_choices_name_each_parent_and_the_history_with_the_latest_time() {
        let error = select(-3, -9, -6).unwrap_err();
        let marks = format!(", descended from {}, has the latest time", Id(1));
        assert!(error.ends_with(&marks), "{error}");
        assert_eq!(error.matches("latest time").count(), 1);
    }
}
