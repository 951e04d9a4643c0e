//! Decides whether Stele did worse than etcd.
//!
//! Only *harm* counts: something that a user notices, and that can be counted. Percentiles are too
//! noisy on a shared machine.
//!
//! A broken guarantee, such as a lost write or a stale read, fails at once on either side.
//! Otherwise Stele is worse if its harm exceeds etcd's by a fifth plus that harm's tolerance. Such
//! a scenario is a *suspect*, and is repeated. It becomes a *finding* if Stele's best run is still
//! worse than etcd's worst.
//!
//! A scenario is *undecided*, and never counts as passed, if the cores were saturated, if etcd did
//! not sustain the load before the first fault, or if etcd's run could not be set up or audited.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::scenario::{FaultKind, Scenario, Watched};

/// The number of decided pairs of runs that a finding needs. If both sides were equal, a harm with a
/// wide spread would become a finding once in 70 times.
pub const REPETITIONS: usize = 4;
/// Stele's harm may exceed etcd's by this share, because harm that both suffer varies between runs.
const RELATIVE_TOLERANCE: f64 = 0.2;
/// The deadline of the load's requests, in seconds.
const DEADLINE_S: f64 = 5.0;

/// A kind of harm. More is worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    /// 1 if the setup or the audit failed.
    Incomplete,
    FailedRequests,
    /// The failed requests that began at least 5 s after the last fault had ended.
    FailuresAfterRecovery,
    /// The writes that were refused for lack of space, if any, plus the failed requests. A write that
    /// has failed takes no space, so the refusals alone would favour the side with more failures.
    RefusedWrites,
    /// The longest time without a response to a write, in seconds.
    Gap,
    NewTerms,
    LostLeases,
    /// The abandoned leases that outlived two TTLs and an election.
    OverdueLeases,
    CanceledQuietWatches,
    CanceledBusyWatches,
    CanceledLateWatches,
    /// The watches that did not deliver their last event after the recovery.
    StuckWatches,
    NoSpaceAlarm,
    CorruptAlarm,
    FailedCommands,
    Exits,
    /// The seconds until a new member served, or until all members had the last write.
    CatchUp,
    /// The percentage by which a database exceeded its quota.
    OverQuota,
    /// The MiB by which a heap exceeded its bound.
    OverHeapBound,
}

impl Harm {
    /// Returns the name in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Incomplete => "incomplete runs",
            Self::FailedRequests => "failed requests",
            Self::FailuresAfterRecovery => "failures after the recovery",
            Self::RefusedWrites => "requests refused or failed",
            Self::Gap => "gap s",
            Self::NewTerms => "new terms",
            Self::LostLeases => "leases lost",
            Self::OverdueLeases => "leases overdue",
            Self::CanceledQuietWatches => "quiet watches canceled",
            Self::CanceledBusyWatches => "busy watches canceled",
            Self::CanceledLateWatches => "late watches canceled",
            Self::StuckWatches => "watches stuck",
            Self::NoSpaceAlarm => "NOSPACE alarms",
            Self::CorruptAlarm => "CORRUPT alarms",
            Self::FailedCommands => "failed commands",
            Self::Exits => "exits",
            Self::CatchUp => "catch-up s",
            Self::OverQuota => "% over the quota",
            Self::OverHeapBound => "MiB over the heap's bound",
        }
    }

    /// Returns whether one occurrence counts. No random timeout explains such a harm, so a clean
    /// repetition shows only that its cause is rare.
    const fn counts_once(self) -> bool {
        self.is_independent_of_speed() || matches!(self, Self::Incomplete)
    }

    /// Returns whether the harm counts even in a pair with a [doubt](Pair::doubt).
    const fn is_independent_of_speed(self) -> bool {
        matches!(
            self,
            Self::NoSpaceAlarm | Self::CorruptAlarm | Self::OverHeapBound
        )
    }

    /// Returns by how much chance alone can make a run exceed the amount in `etcd`'s worst one.
    fn tolerance(self, scenario: &Scenario, etcd: f64, has_etcd_elected: bool) -> f64 {
        // An election begins after a random time between one timeout and two.
        let election_s = scenario.longest_election_timeout().as_secs_f64().max(1.0);
        let rate = scenario.requests_per_s();
        match self {
            Self::FailedRequests | Self::FailuresAfterRecovery if has_etcd_elected => {
                rate * election_s
            }
            // A request may be in flight when a fault begins, and a split vote costs a term.
            Self::FailedRequests | Self::FailuresAfterRecovery | Self::NewTerms => 1.0,
            // The members fill their files a little differently.
            Self::RefusedWrites => rate * 2.0,
            Self::OverQuota => 10.0,
            Self::Gap => election_s,
            Self::CatchUp => 1.0 + election_s,
            // If a fault strikes etcd's clients too, its timing decides about one more.
            Self::FailedCommands | Self::OverdueLeases | Self::CanceledLateWatches => etcd.min(1.0),
            // On any server, a quiet watch that resumes after a compaction is canceled. Members that
            // stop sooner can make each watcher resume once more before the last compaction.
            Self::CanceledQuietWatches => {
                let groups = scenario.watchers.iter();
                let quiet = groups.filter(|it| it.kind == Watched::Quiet && it.behind_s == 0);
                etcd.min(quiet.map(|it| f64::from(it.count)).sum())
            }
            _ => 0.0,
        }
    }
}

/// What happened in one run.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// The harm that occurred.
    pub harms: BTreeMap<Harm, f64>,
    /// The breaches of a guarantee, such as a lost write.
    pub violations: Vec<String>,
    /// Details for the reader of a finding.
    pub notes: Vec<String>,
    /// Whether requests failed or leases were lost before the first fault or command.
    pub is_overloaded: bool,
    /// Whether the cores were saturated.
    pub is_saturated: bool,
    /// The average share of the time in which the cores were busy.
    pub busy_share: f64,
    /// The percentage of the steady puts that did not fail. It is published, but not judged.
    pub puts_served: f64,
    /// The same for the reads.
    pub reads_served: f64,
    /// The failed requests that began at least 5 s after the first fault. They are not judged either.
    pub late_failures: usize,
}

impl Outcome {
    /// Returns the outcome of a run that could not be completed.
    pub fn incomplete(reason: String) -> Self {
        Self {
            harms: BTreeMap::from([(Harm::Incomplete, 1.0)]),
            notes: vec![reason],
            ..Self::default()
        }
    }

    /// Records harm, unless there is none.
    pub fn add(&mut self, harm: Harm, amount: f64) {
        if amount > 0.0 {
            self.harms.insert(harm, amount);
        }
    }

    /// Returns the amount of a harm.
    pub fn get(&self, harm: Harm) -> f64 {
        self.harms.get(&harm).copied().unwrap_or(0.0)
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (harm, amount) in self.harms.iter().filter(|it| rounded(*it.1) > 0.0) {
            write!(f, "{} {}, ", harm.name(), rounded(*amount))?;
        }
        write!(f, "cores {:.0}% busy", 100.0 * self.busy_share)?;
        self.notes
            .iter()
            .try_for_each(|note| write!(f, "\n  {note}"))
    }
}

fn rounded(amount: f64) -> f64 {
    (amount * 100.0).round() / 100.0
}

/// The two runs of a scenario.
#[derive(Clone, Debug, Default)]
pub struct Pair {
    /// The run in which the binary under test replaces some or all members.
    pub ours: Outcome,
    /// The run on etcd alone.
    pub etcd: Outcome,
}

impl Pair {
    /// Returns whether etcd may have escaped `harm` only because it served less than Stele.
    fn hides(&self, harm: Harm) -> bool {
        let unserved = |it: &Outcome| {
            it.get(Harm::RefusedWrites)
                .max(it.get(Harm::FailedRequests))
        };
        match harm {
            // A write that fails takes no space.
            Harm::NoSpaceAlarm | Harm::RefusedWrites => {
                self.etcd.get(Harm::Incomplete) > 0.0 || unserved(&self.etcd) > unserved(&self.ours)
            }
            // During an outage or an alarm, no lease is abandoned and no watch falls behind.
            Harm::OverdueLeases | Harm::CanceledLateWatches => {
                self.etcd.get(Harm::Gap) > self.ours.get(Harm::Gap) + DEADLINE_S
                    || self.etcd.get(Harm::RefusedWrites) > self.ours.get(Harm::RefusedWrites)
            }
            _ => false,
        }
    }

    /// Returns why the runs cannot be compared, if they cannot.
    pub fn doubt(&self) -> Option<&'static str> {
        if self.ours.is_saturated || self.etcd.is_saturated {
            Some(SATURATED)
        } else if self.etcd.get(Harm::Incomplete) > 0.0 {
            Some("etcd's run was incomplete")
        } else {
            self.etcd
                .is_overloaded
                .then_some("etcd did not sustain the load")
        }
    }
}

/// The doubt that a run alone can remove.
pub const SATURATED: &str = "the cores were saturated";

/// Harm that Stele causes on purpose. `docs/internals/testing.md` explains each entry.
struct TradeOff {
    name: &'static str,
    harm: Harm,
    /// Returns how much more of that harm is accepted in a scenario.
    allowance: fn(&Scenario) -> f64,
}

const TRADE_OFFS: [TradeOff; 1] = [TradeOff {
    name: "pause at a hung database",
    harm: Harm::Gap,
    allowance: pause_at_hung_database,
}];

fn pause_at_hung_database(scenario: &Scenario) -> f64 {
    let faults = scenario.faults.iter();
    let hung = faults.filter(|it| it.kind == FaultKind::HungDatabase);
    let mut victims = hung.flat_map(|fault| &fault.members);
    let may_pause = scenario.voters > 1 && victims.any(|it| !scenario.etcd_members.contains(it));
    f64::from(may_pause) * 2.0 * scenario.longest_election_timeout().as_secs_f64()
}

/// A harm of which Stele had more than etcd.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Excess {
    /// The kind.
    pub harm: Harm,
    /// The amount that Stele is judged by.
    pub ours: f64,
    /// The amount in etcd's worst run.
    pub etcd: f64,
}

impl fmt::Display for Excess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ours = rounded(self.ours);
        let etcd = rounded(self.etcd);
        write!(f, "{} {ours}, against {etcd}", self.harm.name())
    }
}

/// What the runs of a scenario show.
#[derive(Clone, Debug, PartialEq)]
pub enum Verdict {
    /// A guarantee was broken. This needs no repetition, and nothing excuses it.
    Broken(Vec<String>),
    /// No pair of runs can be compared, for this reason.
    Undecided(&'static str),
    /// Stele did worse in every run that counts, or had a harm that counts once.
    Worse(Vec<Excess>),
    /// Stele did no worse, apart from the named trade-offs.
    Passed(Vec<&'static str>),
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Broken(violations) => {
                write!(f, "BROKEN: {} ({} in all)", violations[0], violations.len())
            }
            Self::Undecided(reason) => write!(f, "undecided: {reason}"),
            Self::Worse(excesses) => {
                let excesses: Vec<String> = excesses.iter().map(Excess::to_string).collect();
                write!(f, "worse: {}", excesses.join("; "))
            }
            Self::Passed(names) if names.is_empty() => f.write_str("passed"),
            Self::Passed(names) => write!(f, "passed, with the {}", names.join(" and the ")),
        }
    }
}

/// Judges all runs of a scenario.
pub fn judge(scenario: &Scenario, pairs: &[Pair]) -> Verdict {
    let mut violations = Vec::new();
    for pair in pairs {
        violations.extend(pair.ours.violations.iter().cloned());
        // A crash is usually a rare race, which a repetition would dismiss.
        if pair.ours.get(Harm::Exits) > pair.etcd.get(Harm::Exits) {
            violations.push("a member exited by itself".to_owned());
        }
        violations.extend(
            pair.etcd
                .violations
                .iter()
                .map(|it| format!("on etcd alone, {it}")),
        );
    }
    if !violations.is_empty() {
        return Verdict::Broken(violations);
    }
    let is_decided = |pair: &Pair| pair.doubt().is_none();
    let verdict = compare(scenario, pairs, is_decided);
    if matches!(verdict, Verdict::Worse(_)) || pairs.iter().any(is_decided) {
        return verdict;
    }
    let doubt = pairs.last().and_then(Pair::doubt);
    Verdict::Undecided(doubt.unwrap_or("it has not run"))
}

/// Returns the number of Stele's best runs that are ignored, given the harm in etcd's worst one.
///
/// After a fault, random election timeouts can decide whether a lease is lost. Without a fault they
/// cannot, so a loss that etcd never has is a finding as soon as it occurs twice.
fn ignored_runs(scenario: &Scenario, harm: Harm, etcd: f64) -> usize {
    let is_calm = scenario
        .faults
        .iter()
        .all(|it| it.kind == FaultKind::RollingRestart);
    if harm == Harm::LostLeases && etcd == 0.0 && is_calm {
        REPETITIONS - 2
    } else {
        0
    }
}

/// Returns the amount of `harm` that Stele is judged by, or `None` if no run shows it. That is the
/// amount in its best run, apart from the [`ignored_runs`] and the harms that count once.
fn judged_amount(scenario: &Scenario, pairs: &[&Pair], harm: Harm, etcd: f64) -> Option<f64> {
    if harm.counts_once() {
        let shown = pairs.iter().filter(|pair| !pair.hides(harm));
        return shown.map(|pair| pair.ours.get(harm)).reduce(f64::max);
    }
    if pairs.iter().any(|pair| pair.hides(harm)) {
        return None;
    }
    // An incomplete run has not measured most harms, so it cannot show that one was absent.
    let complete = pairs
        .iter()
        .filter(|it| it.ours.get(Harm::Incomplete) == 0.0);
    let mut amounts: Vec<f64> = complete.map(|it| it.ours.get(harm)).collect();
    amounts.sort_by(f64::total_cmp);
    let best = amounts.get(ignored_runs(scenario, harm, etcd));
    best.or(amounts.last()).copied()
}

/// Compares Stele's harm with that of etcd's worst run, in the pairs for which `is_decided` holds.
pub fn compare(scenario: &Scenario, all: &[Pair], is_decided: fn(&Pair) -> bool) -> Verdict {
    let mut excesses = Vec::new();
    let mut accepted = Vec::new();
    let harms = all.iter().flat_map(|pair| pair.ours.harms.keys());
    for &harm in harms.collect::<BTreeSet<_>>() {
        let counts = |pair: &&Pair| harm.is_independent_of_speed() || is_decided(pair);
        let pairs: Vec<&Pair> = all.iter().filter(counts).collect();
        let has_etcd_elected = pairs.iter().any(|it| it.etcd.get(Harm::NewTerms) > 0.0);
        let etcd = pairs.iter().map(|it| it.etcd.get(harm)).fold(0.0, f64::max);
        let Some(ours) = judged_amount(scenario, &pairs, harm, etcd) else {
            continue;
        };
        let limit =
            etcd * (1.0 + RELATIVE_TOLERANCE) + harm.tolerance(scenario, etcd, has_etcd_elected);
        if ours <= limit {
            continue;
        }
        let covers = |it: &&TradeOff| it.harm == harm && ours <= limit + (it.allowance)(scenario);
        match TRADE_OFFS.iter().find(covers) {
            Some(trade_off) => accepted.push(trade_off.name),
            None => excesses.push(Excess { harm, ours, etcd }),
        }
    }
    if excesses.is_empty() {
        Verdict::Passed(accepted)
    } else {
        Verdict::Worse(excesses)
    }
}

#[cfg(test)]
pub mod tests {
    use super::super::file;
    use super::*;

    /// Returns a pair of runs with one kind of harm.
    pub fn pair(harm: Harm, ours: f64, etcd: f64) -> Pair {
        let mut pair = Pair::default();
        pair.ours.add(harm, ours);
        pair.etcd.add(harm, etcd);
        pair
    }

    fn is_worse(pairs: &[Pair]) -> bool {
        matches!(judge(&Scenario::default(), pairs), Verdict::Worse(_))
    }

    #[test]
    fn harm_that_etcd_suffers_equally_is_no_finding() {
        assert!(!is_worse(&[pair(Harm::LostLeases, 100.0, 90.0)]));
        assert!(!is_worse(&[pair(Harm::Exits, 0.0, 1.0)]));
        assert!(!is_worse(&[pair(Harm::FailedCommands, 2.0, 1.0)]));
        assert!(is_worse(&[pair(Harm::LostLeases, 100.0, 50.0)]));
    }

    #[test]
    fn leader_that_is_cut_off_may_lose_no_lease_that_etcd_keeps() {
        let leases = "[{count: 30, ttl_s: 2, clients: 1}]";
        let text = format!("- {{leases: {leases}, faults: [{{kind: isolated, members: [0]}}]}}");
        let scenarios = file::parse(&text).unwrap();
        let verdict = judge(&scenarios[0], &[pair(Harm::LostLeases, 1.0, 0.0)]);
        assert!(matches!(verdict, Verdict::Worse(_)), "{verdict}");
    }

    #[test]
    fn one_lease_watch_alarm_or_command_is_enough() {
        for harm in [
            Harm::Incomplete,
            Harm::LostLeases,
            Harm::OverdueLeases,
            Harm::CanceledQuietWatches,
            Harm::StuckWatches,
            Harm::NoSpaceAlarm,
            Harm::CorruptAlarm,
            Harm::FailedCommands,
            Harm::OverHeapBound,
        ] {
            assert!(is_worse(&[pair(harm, 1.0, 0.0)]), "{harm:?}");
        }
    }

    #[test]
    fn quiet_watchers_may_be_canceled_once_more_only_if_etcd_cancels_them_too() {
        let scenario = Scenario {
            watchers: serde_json::from_str(r#"[{"kind": "quiet", "count": 3}]"#).unwrap(),
            ..Scenario::default()
        };
        let is_worse = |ours, etcd| {
            let pairs = [pair(Harm::CanceledQuietWatches, ours, etcd)];
            matches!(judge(&scenario, &pairs), Verdict::Worse(_))
        };
        assert!(!is_worse(9.0, 6.0));
        assert!(is_worse(12.0, 6.0) && is_worse(1.0, 0.0));
    }

    #[test]
    fn full_quota_is_no_finding_if_etcd_served_fewer_requests() {
        let mut runs = pair(Harm::RefusedWrites, 300.0, 0.0);
        runs.ours.add(Harm::NoSpaceAlarm, 1.0);
        assert!(is_worse(std::slice::from_ref(&runs)));
        runs.etcd.add(Harm::FailedRequests, 400.0);
        assert!(!is_worse(&[runs]));
    }

    #[test]
    fn canceled_late_watch_is_no_finding_if_etcd_was_down_or_full_meanwhile() {
        for outage in [Harm::Gap, Harm::RefusedWrites] {
            let mut runs = pair(Harm::CanceledLateWatches, 5.0, 0.0);
            assert!(is_worse(std::slice::from_ref(&runs)));
            runs.etcd.add(outage, 20.0);
            assert!(!is_worse(&[runs]), "{outage:?}");
        }
    }

    #[test]
    fn random_election_timeout_explains_failures_only_if_etcd_had_an_election() {
        let mut runs = pair(Harm::FailedRequests, 10.0, 0.0);
        assert!(is_worse(std::slice::from_ref(&runs)));
        runs.etcd.add(Harm::NewTerms, 1.0);
        assert!(!is_worse(&[runs]));
        assert!(!is_worse(&[pair(Harm::Gap, 2.0, 1.0)]));
        assert!(is_worse(&[pair(Harm::Gap, 2.5, 1.0)]));
    }

    #[test]
    fn best_run_of_stele_must_be_worse_than_the_worst_of_etcd() {
        let runs =
            |all: [(f64, f64); 2]| all.map(|(ours, etcd)| pair(Harm::StuckWatches, ours, etcd));
        assert!(is_worse(&runs([(9.0, 0.0), (5.0, 1.0)])));
        assert!(!is_worse(&runs([(9.0, 0.0), (0.0, 0.0)])));
        assert!(!is_worse(&runs([(5.0, 0.0), (20.0, 6.0)])));
    }

    #[test]
    fn saturated_or_overloaded_run_never_passes_and_excuses_nothing() {
        let spoilers: [fn(&mut Pair); 4] = [
            |it| it.ours.is_saturated = true,
            |it| it.etcd.is_saturated = true,
            |it| it.etcd.is_overloaded = true,
            |it| it.etcd = Outcome::incomplete(String::new()),
        ];
        for spoil in spoilers {
            let mut spoiled = Pair::default();
            spoil(&mut spoiled);
            let verdict = judge(&Scenario::default(), std::slice::from_ref(&spoiled));
            assert!(matches!(verdict, Verdict::Undecided(_)), "{verdict}");
            assert!(is_worse(&[spoiled, pair(Harm::LostLeases, 1.0, 0.0)]));
        }
    }

    #[test]
    fn incomplete_repetition_does_not_clear_a_suspect() {
        let lost = || pair(Harm::LostLeases, 9.0, 0.0);
        let incomplete = || pair(Harm::Incomplete, 1.0, 0.0);
        assert!(is_worse(&[lost(), incomplete()]));
        assert!(is_worse(&[incomplete(), lost()]));
    }

    #[test]
    fn clean_repetitions_dismiss_no_alarm_overrun_or_incomplete_audit() {
        for harm in [
            Harm::NoSpaceAlarm,
            Harm::CorruptAlarm,
            Harm::OverHeapBound,
            Harm::Incomplete,
        ] {
            let slow_etcd = pair(Harm::FailedRequests, 0.0, 5.0);
            let mut runs = [pair(harm, 1.0, 0.0), Pair::default(), slow_etcd];
            assert!(is_worse(&runs), "{harm:?}");
            runs[0].ours.is_saturated = true;
            assert_eq!(is_worse(&runs), harm != Harm::Incomplete, "{harm:?}");
        }
    }

    #[test]
    fn exit_fails_in_one_run_even_if_etcd_was_overloaded() {
        let mut crashed = pair(Harm::Exits, 1.0, 0.0);
        crashed.etcd.is_overloaded = true;
        let verdict = judge(&Scenario::default(), &[crashed, Pair::default()]);
        assert!(matches!(verdict, Verdict::Broken(_)), "{verdict}");
    }

    #[test]
    fn lost_write_fails_even_in_one_saturated_run() {
        let mut broken = Pair::default();
        broken.ours.is_saturated = true;
        broken.ours.violations.push("lost write".to_owned());
        let verdict = judge(&Scenario::default(), &[Pair::default(), broken]);
        assert_eq!(verdict, Verdict::Broken(vec!["lost write".to_owned()]));
    }

    #[test]
    fn trade_off_is_named_and_covers_only_its_harm_fault_and_amount() {
        let verdict = |fields: &str, runs: Pair| {
            let scenario = file::parse(&format!("- {{{fields}}}")).unwrap().remove(0);
            judge(&scenario, &[runs])
        };
        let hung = "faults: [{kind: hung-database, members: [0]}]";
        let pause = || pair(Harm::Gap, 2.0, 0.1);
        assert_eq!(
            verdict(hung, pause()),
            Verdict::Passed(vec!["pause at a hung database"])
        );
        for (fields, runs) in [
            (hung, pair(Harm::Gap, 4.0, 0.1)),
            (hung, pair(Harm::LostLeases, 1.0, 0.0)),
            ("faults: [{kind: hung-wal, members: [0]}]", pause()),
            (&format!("{hung}, etcd_members: [0]"), pause()),
        ] {
            assert!(
                matches!(verdict(fields, runs), Verdict::Worse(_)),
                "{fields}"
            );
        }
    }

    #[test]
    fn manual_explains_every_trade_off() {
        let page = include_str!("../../../../../docs/internals/testing.md");
        for TradeOff { name, .. } in TRADE_OFFS {
            assert!(page.contains(&format!("| {name} |")), "{name}");
        }
    }
}
