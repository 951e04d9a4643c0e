//! Prediction of a start. Whether the member starts, forces and votes is up to [`data_dir::plan`],
//! as in the server. This module supplies its inputs, and words its result.

use api::etcdserverpb::InternalRaftRequest;
use api::raftpb::{Entry, EntryType};
use data_dir::recovery::Remnant;
use data_dir::{
    Contents, Evidence, Intent, Listing, LogSurvey, Plan, Refusal, Run, Survey, Vote,
    members_after, plan, snapshot_members,
};
use disk::RealFs;
use membership::Membership;
use prost::Message as _;

use super::{Content, Effect, Inspection, Problem, Repair};
use crate::restrictions::Login;

impl Inspection {
    /// Returns the database on which a start replays the log, or `None` if it uses the snapshot.
    fn replay_base(&self) -> Option<&Content> {
        // The database that came with the snapshot may not be installed yet.
        let is_replaced = self.applied() < self.log.snapshot().index && self.file.is_some();
        self.content
            .as_ref()
            .filter(|_| self.applied() > 0 && !is_replaced)
    }

    /// Returns the index after which a start replays the log.
    fn replay_start(&self) -> u64 {
        self.replay_base()
            .map_or(self.log.snapshot().index, |it| it.position.index)
    }

    /// Returns the membership after entry [`Self::replay_start`].
    pub(crate) fn replay_members(&self) -> Membership {
        let log = &self.log;
        let snapshot = || snapshot_members(&log.snapshot(), self.file.as_ref(), log.settings());
        let stored = self.replay_base().map(|it| it.review.members.clone());
        let base = stored.or_else(|| snapshot().document);
        base.unwrap_or_else(|| Membership::new(log.settings()))
    }

    /// Adds the effect of the entries that a start replays. A killed member has not saved its last
    /// changes in the database.
    pub(super) fn replay(&mut self) {
        let log = &self.log;
        let start = self.replay_start();
        let base = self.replay_members();
        let (entries, _) = self.dirs.scan_log(&RealFs, start, |entry| {
            entry.index > start && (membership::is_read_at_startup(entry) || enables_auth(entry))
        });
        let commit = log.state.commit;
        let rest = &entries[entries.partition_point(|it| it.index <= commit)..];
        let is_changing = rest.iter().any(|it| it.r#type != EntryType::Normal as i32);
        self.members = members_after(&base, &entries, start, commit);
        self.pending = is_changing.then(|| members_after(&base, &entries, start, u64::MAX));
        self.log_enables_auth = entries.iter().any(enables_auth);
        if let Some(login) = self.content.as_mut().map(|it| &mut it.restrictions.login)
            && *login == Login::None
            && self.log_enables_auth
        {
            *login = Login::Password;
        }
    }

    /// Returns the step that a start with `--auto-join` takes while no peer responds, if the
    /// directory has had that flag.
    pub(crate) fn auto_join_step(&self, force: bool) -> Option<Plan> {
        let listing = Listing {
            name: self.state.join.as_ref()?.name.clone(),
            ..Listing::default()
        };
        let survey = Survey {
            ids: Some((self.log.ids.node_id, self.log.ids.cluster_id)),
            contents: Some(Contents::default()),
            ..Survey::of(self.state.clone(), LogSurvey::Unread)
        };
        let silence = Evidence {
            statuses: Some(Vec::new()),
            is_overdue: true,
        };
        plan(&survey, &intent(force, Some(listing)), &silence).ok()
    }

    /// Returns whether the member waits for its peers instead of running, because they have removed it.
    fn is_excluded(&self) -> bool {
        matches!(self.auto_join_step(false), Some(Plan::Ask(_)))
    }

    /// Returns whether the member has committed its own removal.
    pub(super) fn is_removed(&self) -> bool {
        self.members.is_removed(self.members.local_id())
    }

    /// Returns how the member runs once it has opened its files. Like the server, it asks for the
    /// plan at each stage of opening the log.
    fn run(&self, force: bool) -> Result<Run, Refusal> {
        let mut survey = Survey::default();
        let intent = intent(force, None);
        survey.state = self.state.clone();
        let mut ask = |log| {
            survey.log = log;
            let Plan::Run(run) = plan(&survey, &intent, &Evidence::default())? else {
                unreachable!("without --auto-join, the only step is the run");
            };
            survey.state.gap = survey.state.gap.max(run.found);
            Ok(run)
        };
        let is_readable = self.has_wal && self.log.corruption.is_none();
        let found = match &self.content {
            Some(it) if is_readable && self.applied() > self.log.last_index() => {
                ask(LogSurvey::ends_early(&it.stored.members, self.applied()))?.found
            }
            _ => None,
        };
        let run = ask(LogSurvey::Open {
            is_sole_voter: self.members.is_last_voter(self.members.local_id()),
            logged: self.pending.as_ref().unwrap_or(&self.members).clone(),
        })?;
        Ok(Run { found, ..run })
    }

    /// Returns what keeps the member from running or voting, other than damage.
    pub(super) fn planned_problems(&self) -> Vec<Problem> {
        if !self.has_wal {
            return Vec::new();
        }
        let run = self.run(false);
        let mut problems = Vec::from_iter(self.short_log(&run));
        if self.is_removed() {
            let text = "This member was removed from its cluster. Its data can no longer be used.";
            problems.push(Effect::Unknown.of(text));
        } else if self.is_excluded() {
            let text = "This member was removed from its cluster. A start with --auto-join sets its data aside. It waits instead \
                        while its peers have no leader, or if they are a forced cluster that lacks its writes; then see etcdutl recover.";
            problems.push(Effect::Planned.of(text));
        }
        if self.state.gap.is_some() && run.is_ok_and(|it| it.vote == Vote::AfterCatchUp) {
            let text = "This member may have lost acknowledged entries, so it does not vote until it has caught up. Start it with the \
                        other members; if they cannot elect a leader, see etcdutl recover.";
            problems.push(Effect::Planned.of(text));
        }
        problems
    }

    /// Returns the problem of a log that ends before the database, if the plan has found one.
    fn short_log(&self, run: &Result<Run, Refusal>) -> Option<Problem> {
        let applied = self.applied();
        let last = self.log.last_index();
        let with = |advice: &str| {
            Effect::Planned.of(format!(
                "The WAL ends at entry {last}, before the database, which ends at entry {applied}. {advice}"
            ))
        };
        Some(match run {
            Ok(Run { found: None, .. }) | Err(Refusal::Diverged(_)) => return None,
            _ if self.is_single_member() => Problem {
                repair: Some(Repair::NewWal),
                effect: Effect::Fails,
                ..with(
                    "This member is the only voter, so --repair can start a new WAL where the database ends.",
                )
            },
            Err(_) => with(
                "No other voter has the missing entries. Restore the newest WAL, or see etcdutl recover.",
            ),
            Ok(_) => with(
                "The member starts, but does not vote until a leader has sent it the missing entries. If the other members \
                 cannot elect one, see etcdutl recover.",
            ),
        })
    }

    fn worst_effect(&self) -> Option<Effect> {
        self.problems.iter().map(|problem| problem.effect).max()
    }

    /// Describes what a member would do if it were started on the directory.
    pub fn start(&self) -> String {
        const ADVICE: &str = "do not start this member until it is repaired";
        let effect = self.worst_effect();
        let run = self.run(false);
        let first = match (effect, run, self.v2_start()) {
            (Some(Effect::Fails), ..) | (_, Err(_), _) => return format!("fails; {ADVICE}"),
            (Some(Effect::Unknown), ..) => {
                return format!("fails or runs on inconsistent data; {ADVICE}");
            }
            (.., Some(start)) => return start,
            _ if self.is_excluded() => return "is rejected by the other members".to_owned(),
            (_, Ok(run), _) if run.vote == Vote::AfterCatchUp => {
                return "waits for a leader without voting".to_owned();
            }
            (Some(Effect::Withholds), ..) => "keeps the corrupt data",
            (Some(Effect::Repaired), ..) => "truncates the WAL after its last complete record",
            _ if self.content.is_none() => "rebuilds the database from the WAL",
            _ => match self.log.state.commit.saturating_sub(self.replay_start()) {
                0 => "has no entries to replay",
                1 => "replays one entry",
                count => &format!("replays {count} entries"),
            },
        };
        format!("{first}, then {}", self.election())
    }

    /// Describes a start on the data of the v2 API, if the member has been serving that.
    fn v2_start(&self) -> Option<String> {
        // If Stele ran here last, the member has not been serving these keys.
        let is_served = self.is_before_v3() || self.content.is_some() && !self.log.is_tagged;
        match self.v2.as_ref().filter(|_| is_served)?.keys {
            0 => self.is_before_v3().then(|| {
                "creates an empty database, since there are no keys to migrate".to_owned()
            }),
            keys => Some(format!(
                "is refused, since 3.6 and later do not serve the {keys} keys of the v2 API: 'etcdutl migrate-v2 {}' converts them \
                 to v3, --v2-deprecation=write-only-drop-data drops them",
                self.dirs.root.display()
            )),
        }
    }

    /// Describes how a member that may vote gets a leader.
    fn election(&self) -> String {
        let is_voter = self.members.local().is_some_and(|own| !own.is_learner);
        let pending = self.pending.iter().flat_map(Membership::voters).count();
        match self.members.voters().count().max(pending) {
            _ if !is_voter => "waits for a leader".to_owned(),
            1 => "becomes the leader".to_owned(),
            n => format!("needs {} of {n} voters to elect a leader", n / 2 + 1),
        }
    }

    /// Returns whether a start gets all data of the member from the WAL.
    fn can_rebuild_database(&self) -> bool {
        self.log.snapshot().index == 0
            && self.members.local().is_some()
            && !self.is_before_v3()
            && self.marked_corruption().is_empty()
    }

    /// Returns the facts that decide the method of a recovery.
    pub fn remnant(&self) -> Remnant {
        let is_intact = self.has_wal && self.worst_effect() < Some(Effect::Unknown);
        let starts = is_intact && !self.is_excluded() && !self.is_set_aside();
        let has_data = self.applied() > 0 || self.can_rebuild_database();
        // A recovery discards a corrupt database, so then only the WAL must be intact.
        let is_log_enough =
            self.has_corrupt_database && self.damage().is_empty() && !self.is_removed();
        // The entries before the corrupt record are as good as any.
        let has_readable_tail = self.log.corruption.is_some()
            && (self.log.snapshot().index.max(1)..self.log.last).contains(&self.applied())
            && self.members.local().is_some();
        let applied_term = self.content.as_ref().map_or(0, |it| it.position.term);
        let members = self.members.conf_state();
        Remnant {
            member_id: self.log.ids.node_id,
            last: self.applied().max(self.log.last_index()),
            last_term: self.log.term_at(u64::MAX),
            committed: self.committed(),
            committed_term: self.log.term_at(self.committed()),
            applied: self.applied(),
            applied_term,
            voters: members.voters,
            learners: members.learners,
            pending_voters: self.pending.as_ref().map(|it| it.conf_state().voters),
            vote: self.run(false).ok().filter(|_| starts).map(|it| it.vote),
            can_force: (is_intact || is_log_enough || has_readable_tail)
                && has_data
                && self.run(true).is_ok(),
            is_suspect: self.content.is_some() && !self.marked_corruption().is_empty(),
        }
    }
}

fn intent(force: bool, auto_join: Option<Listing>) -> Intent {
    Intent {
        force,
        auto_join,
        report_only: false,
    }
}

fn enables_auth(entry: &Entry) -> bool {
    entry.r#type == EntryType::Normal as i32
        && InternalRaftRequest::decode(entry.data.clone())
            .is_ok_and(|request| request.auth_enable.is_some())
}
