//! The input of a diagnosis.

use std::time::{Duration, SystemTime};

use api::stelepb::{LimitUsage, TopResponse};

use crate::{Contents, Report, Syncs};

/// A delay or a stall must last this long to count as a fault.
pub(crate) const CONFIRMATION: Duration = Duration::from_millis(1500);

/// What an observer has learned about a cluster.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// The members. Commands prefer those that come first.
    pub members: Vec<Member>,
    /// The Unix time in seconds.
    pub now: i64,
    /// The words with which a command starts, before `--endpoints`. Empty means `etcdctl`.
    pub etcdctl: String,
    /// Whether commands must log in, for which they need a quorum and a voter.
    pub needs_login: bool,
    /// Whether the user is known to lack the root role.
    pub lacks_root: bool,
    /// The number of keys that exist, for when [`Facts::contents`] are needed but not available.
    pub live_keys: Option<u64>,
    /// What the database holds; see [`Facts::needs_contents`].
    pub contents: Option<Contents>,
    /// The prefix that grows the most; empty if unknown.
    pub growing_prefix: Vec<u8>,
    /// The use of the prefix limits.
    pub limits: Vec<LimitUsage>,
    /// Why `--prefix-limits-file` cannot be reloaded; empty if unknown.
    pub limits_error: String,
    /// What is wrong with the backups; empty if unknown.
    pub backup_error: String,
    /// The clients of the member that [`Facts::busiest_member`] returns.
    pub top: Option<TopResponse>,
    /// What the observer could not check, and why.
    pub unchecked: Vec<String>,
}

/// A member, or an endpoint whose member is not known.
#[derive(Clone, Debug, Default)]
pub struct Member {
    /// Its ID; 0 if unknown.
    pub id: u64,
    /// Its name; empty if it has not started, or without the member list.
    pub name: String,
    /// Whether it is a learner.
    pub is_learner: bool,
    /// Its peer URLs; empty without the member list.
    pub peer_urls: Vec<String>,
    /// The endpoint for commands to it; empty if there is none.
    pub endpoint: String,
    /// The outcome of asking it.
    pub contact: Contact,
}

/// The outcome of asking a member. The strings are the reasons.
#[derive(Clone, Debug, Default)]
pub enum Contact {
    /// It was added, but has never run.
    #[default]
    Unstarted,
    /// The observer has no URL that leads to it.
    NotAsked(String),
    /// Its host refuses the connection.
    Refused,
    /// Nothing comes back from its host.
    Silent,
    /// It accepts the connection, but does not respond.
    Accepts,
    /// The connection fails in another way, as with a wrong certificate.
    Unusable(String),
    /// It responds.
    Responds(Box<Observation>),
}

/// What a member has shown over a few seconds.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// Its latest report.
    pub latest: Report,
    /// A report from the start of the observation.
    pub earlier: Option<Report>,
    /// How much longer each linearizable read took than a local request, oldest first. `None` stands
    /// for one that failed.
    pub reads: Vec<Option<Duration>>,
    /// How far its clock is ahead of the observer's.
    pub clock: Option<ClockOffset>,
    /// The compacted revision and the hash of its history, if those of the members were compared.
    pub hash: Option<(i64, u32)>,
}

/// The bounds, in seconds, of how far a member's clock is ahead of the observer's.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ClockOffset {
    pub(crate) min: f64,
    pub(crate) max: f64,
}

impl ClockOffset {
    /// Compares a member's `time`, which may be rounded down to a second, with the observer's times of
    /// the request and the response.
    pub fn new(time: SystemTime, sent: SystemTime, received: SystemTime) -> Self {
        let ahead_of = |own: SystemTime| match time.duration_since(own) {
            Ok(ahead) => ahead.as_secs_f64(),
            Err(behind) => -behind.duration().as_secs_f64(),
        };
        Self {
            min: ahead_of(received),
            max: ahead_of(sent) + 1.0,
        }
    }
}

impl Member {
    /// Returns its name, or else its ID, or else its endpoint.
    pub fn label(&self) -> String {
        match (&*self.name, self.id) {
            ("", 0) => self.endpoint.clone(),
            ("", id) => format!("{id:x}"),
            (name, _) => name.to_owned(),
        }
    }

    /// Returns what it has shown, if it responds.
    pub fn observation(&self) -> Option<&Observation> {
        match &self.contact {
            Contact::Responds(observation) => Some(observation),
            _ => None,
        }
    }

    /// Returns its latest report, if it responds.
    pub fn report(&self) -> Option<&Report> {
        self.observation().map(|observation| &observation.latest)
    }

    /// Returns whether it responds with a report that satisfies `predicate`.
    pub fn reports(&self, predicate: impl Fn(&Report) -> bool) -> bool {
        self.report().is_some_and(predicate)
    }
}

impl Observation {
    /// Returns the earlier report and its age, unless the member has restarted since.
    pub(crate) fn window(&self) -> Option<(&Report, Duration)> {
        let earlier = self.earlier.as_ref()?;
        let length = self.latest.at.saturating_sub(earlier.at);
        // The start time is derived from the wall clock, and can waver.
        let is_same_process = earlier.started.abs_diff(self.latest.started) <= 1
            && earlier.has_metrics == self.latest.has_metrics;
        (is_same_process && !length.is_zero()).then_some((earlier, length))
    }

    /// Returns the syncs during the observation.
    pub(crate) fn new_syncs(&self) -> Syncs {
        let syncs = self.latest.totals.syncs;
        self.window()
            .map_or_default(|(earlier, _)| syncs.since(earlier.totals.syncs))
    }

    /// Returns its latest syncs.
    pub fn syncs(&self) -> Syncs {
        let recent = self.latest.recent;
        recent.map_or_else(|| self.new_syncs(), |recent| recent.syncs)
    }

    /// Returns how long entries have waited on it without progress.
    pub(crate) fn stall(&self) -> Duration {
        let reported = self.latest.recent.map_or(0.0, |it| it.stalled_seconds);
        let reported = Duration::try_from_secs_f64(reported).unwrap_or_default();
        let observed = self.window().filter(|(earlier, _)| {
            earlier.pending > 0 && self.latest.pending > 0 && earlier.applied == self.latest.applied
        });
        reported.max(observed.map_or_default(|(_, length)| length))
    }

    /// Returns whether its latest linearizable read succeeded, if it was given one that it could serve.
    pub(crate) fn can_read(&self) -> Option<bool> {
        let read = self.reads.last().map(Option::is_some);
        read.filter(|_| !self.latest.integrity.is_quarantined)
    }

    /// Returns the time that its fastest recent read needed to confirm the quorum. A busy member
    /// delays some reads, but a slow link delays all.
    pub(crate) fn read_delay(&self) -> Option<Duration> {
        let delays = self.reads.iter().flatten();
        let fastest = delays.clone().min().copied();
        fastest.filter(|_| delays.count() >= 2)
    }
}

impl Facts {
    /// Returns the members that respond.
    pub(crate) fn observed(&self) -> impl Iterator<Item = (&Member, &Observation)> {
        let members = self.members.iter();
        members.filter_map(|member| Some((member, member.observation()?)))
    }

    /// Returns the latest report of each member that responds.
    pub fn reports(&self) -> impl Iterator<Item = &Report> {
        self.members.iter().filter_map(Member::report)
    }

    /// Returns the members whose latest reports satisfy `predicate`.
    pub(crate) fn reporting(&self, predicate: impl Fn(&Report) -> bool) -> Vec<&Member> {
        let members = self.members.iter();
        members.filter(|it| it.reports(&predicate)).collect()
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !member.is_learner)
    }

    /// Returns whether the members come from the member list. Otherwise there may be more.
    pub(crate) fn is_listed(&self) -> bool {
        self.members.iter().all(|it| !it.peer_urls.is_empty())
    }

    pub(crate) fn quorum(&self) -> usize {
        self.voters().count() / 2 + 1
    }

    /// Returns the leader, if it responds. A deposed one that has not noticed yet cannot read.
    pub fn leader(&self) -> Option<&Member> {
        let claimants = self.observed().filter(|(_, it)| it.latest.is_leader);
        let best = claimants.max_by_key(|(_, it)| (it.can_read(), it.latest.applied));
        best.map(|(member, _)| member)
    }

    /// Returns how many entries a member has applied fewer than the most advanced one.
    pub fn lag(&self, member: &Member) -> Option<u64> {
        let applied = member.report()?.applied;
        let highest = self.reports().map(|report| report.applied).max()?;
        (applied > 0).then(|| highest - applied)
    }

    /// Returns for how long a member is known to have lacked an entry that another one had applied.
    pub(crate) fn time_behind(&self, observation: &Observation) -> Duration {
        let own = &observation.latest;
        let earlier = self.observed().filter_map(|(_, it)| it.earlier.as_ref());
        let ahead = earlier.filter(|other| own.applied > 0 && other.applied > own.applied);
        let times = ahead.map(|other| own.at.saturating_sub(other.at));
        times.max().unwrap_or_default()
    }

    /// Returns the highest revision.
    pub fn revision(&self) -> i64 {
        self.reports().map(|it| it.revision).max().unwrap_or(0)
    }

    pub(crate) fn has_alarm(&self, kind: &str) -> bool {
        let mut alarms = self.reports().flat_map(|report| &report.alarms);
        alarms.any(|(active, _)| active == kind)
    }

    /// Returns whether something looks like the start of a fault, which a longer observation would
    /// confirm or rule out.
    pub fn is_in_doubt(&self) -> bool {
        self.observed().any(|(_, observation)| {
            let syncs = observation.syncs();
            observation.stall() >= CONFIRMATION / 3
                || self.time_behind(observation) >= CONFIRMATION / 3
                || syncs.slow > syncs.count / 2
                || observation.new_leaders() > 0
                || self.has_history_of_elections(&observation.latest)
        })
    }
}
