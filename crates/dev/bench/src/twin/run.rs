//! One run of a scenario on one side: the setup, the load with its faults, the recovery and the audit.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::time::Duration;

use api::etcdserverpb::RangeRequest;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::Lab;
use super::cores::Cores;
use super::faults::Injector;
use super::judge::{Harm, Outcome};
use super::load::{Load, Operator, Seen};
use super::members::{Member, Members, retry, within_timeout};
use super::monitor::Monitor;
use super::scenario::Scenario;
use crate::pair::Side;
use crate::{Error, report};

const SETUP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the members may take to reach the same revision after the load.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the members may take to show the same data. A compaction changes a hash, and they apply
/// it at different times.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(20);
/// The time that a cluster has to react to the beginning or the end of a fault, in seconds.
const SETTLE_S: f64 = 5.0;
/// The share of the requests that may fail before the first fault or command if etcd sustains the load.
const MAX_EARLY_FAILURES: f64 = 0.01;
/// The heap of an empty member and of an index of 100,000 keys, in MiB.
const BASE_HEAP_MIB: f64 = 32.0;

/// Runs a scenario on this thread, and saves the members' logs in `logs`.
pub fn run(lab: &Lab, scenario: &Scenario, side: Side, logs: &Path) -> Outcome {
    let cores = Cores::default();
    let attempt = || {
        // The worker runs the proxies, so that starting and killing members does not delay them.
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;
        runtime.block_on(async {
            let members = Members::new(lab, scenario, side).await?;
            let outcome = Box::pin(measure(&members, &cores)).await;
            members.save_logs(logs)?;
            outcome
        })
    };
    // The test kit panics if the machine lacks something, which must not cost the other runs.
    let mut outcome = match std::panic::catch_unwind(AssertUnwindSafe(attempt)) {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(error)) => Outcome::incomplete(error.to_string()),
        Err(_) => Outcome::incomplete("the runner panicked".to_owned()),
    };
    outcome.is_saturated = cores.is_saturated();
    outcome.busy_share = cores.average();
    outcome
}

async fn measure(members: &Members<'_>, cores: &Cores) -> Result<Outcome, Error> {
    let setup = timeout(SETUP_TIMEOUT, members.bootstrap()).await;
    setup.map_err(|_| Error::TimedOut("the setup of the cluster"))?;
    let load = Load::start(members).await?;
    // On slow disks and links, the setup would take longer than the load.
    let injector = Injector::new(members).await;
    let start = Instant::now();
    let run = Run {
        members,
        injector,
        operator: Operator::new(members),
        monitor: Monitor::new(members).await,
        start,
    };
    tokio::select! {
        outcome = run.complete(load) => outcome,
        _ = async { tokio::join!(run.monitor.run(), cores.run()) } => unreachable!("they never return"),
    }
}

/// A run whose load has begun.
struct Run<'a> {
    members: &'a Members<'a>,
    injector: Injector<'a>,
    operator: Operator<'a>,
    monitor: Monitor<'a>,
    start: Instant,
}

impl Run<'_> {
    async fn complete(&self, mut load: Load) -> Result<Outcome, Error> {
        let first_term = self.monitor.term.get();
        let (running, ended) = oneshot::channel::<()>();
        let (result, (), ()) = tokio::join!(
            load.end().inspect(|_| drop(running)),
            self.injector.run(self.start, ended.map(drop).shared()),
            self.operator.run(self.start, &self.monitor),
        );
        result?;
        let new_terms = self.monitor.term.get() - first_term;
        let catch_up = self.catch_up().await.max(self.injector.join_time.get());
        let mut differences = Vec::new();
        if self.members.scenario.rollback {
            differences.extend(self.compare_members().await);
            self.roll_back().await;
        }
        let seen = load.audit().await;
        differences.extend(self.compare_members().await);
        self.monitor.poll_all().await;
        let mut outcome = match seen {
            Ok(seen) => self.outcome_for_clients(seen),
            Err(error) => Outcome::incomplete(error.to_string()),
        };
        outcome.violations.extend(differences);
        outcome.add(Harm::NewTerms, new_terms as f64);
        outcome.add(Harm::CatchUp, catch_up.as_secs_f64());
        self.add_outcome_for_operators(&mut outcome);
        Ok(outcome)
    }

    /// Returns how long it takes until every member has the newest revision.
    async fn catch_up(&self) -> Duration {
        let began = Instant::now();
        let newest = self.monitor.revision.get();
        let reached = retry(async || {
            let revisions = self.monitor.poll_all().await;
            revisions.iter().all(|it| *it >= Some(newest)).then_some(())
        });
        let _ = timeout(CATCH_UP_TIMEOUT, reached).await;
        began.elapsed()
    }

    async fn roll_back(&self) {
        for (index, member) in self.members.all.iter().enumerate() {
            member.is_replaced.set(false);
            self.injector.restart(index).await;
        }
        // Each etcd member checks the quota against its own file.
        for voter in 0..self.members.scenario.voters {
            self.operator
                .etcdctl(voter, &["put", "rolled-back", "yes"])
                .await;
        }
    }

    /// Describes a difference among the members' data. A member that does not respond, or has
    /// applied other compactions, shows none; it counts as a failed command.
    async fn compare_members(&self) -> Option<String> {
        const INTERVAL: Duration = Duration::from_millis(200);
        let began = Instant::now();
        let mut last = Vec::new();
        while began.elapsed() < COMPARISON_TIMEOUT {
            self.monitor.poll_all().await;
            let revision = self.monitor.revision.get();
            let started = self.members.all.iter().filter(|it| it.pid().is_some());
            last = join_all(started.map(|member| Digest::of(member, revision))).await;
            let all: Option<Vec<&Digest>> = last.iter().map(Option::as_ref).collect();
            if all.is_some_and(|all| all.iter().all(|it| it.agrees_with(all[0]) == Some(true))) {
                return None;
            }
            sleep(INTERVAL).await;
        }
        let known: Vec<&Digest> = last.iter().flatten().collect();
        if known
            .iter()
            .any(|it| it.agrees_with(known[0]) == Some(false))
        {
            let hashes: Vec<_> = last
                .iter()
                .map(|it| it.as_ref().map(|it| (it.hash, it.keys.len())))
                .collect();
            return Some(format!("the members' hashes or keys differ: {hashes:?}"));
        }
        let failure = "the members' hashes could not be compared".to_owned();
        self.operator.failures.borrow_mut().push(failure);
        None
    }

    fn outcome_for_clients(&self, seen: Seen) -> Outcome {
        let scenario = self.members.scenario;
        let healed = self.injector.healed.get();
        let healed_s = healed.map_or(f64::MAX, |at| (at - self.start).as_secs_f64());
        let fault_s = scenario.first_fault_s().unwrap_or(f64::MAX);
        let failed_after = |time: f64| seen.failures.iter().filter(|it| it.began >= time).count();
        let canceled = |kind: &str| seen.canceled.get(kind).copied().unwrap_or(0);
        let served = |kind: &str| {
            let failed = seen.failures.iter().filter(|it| it.kind == kind).count();
            100.0 - 100.0 * failed as f64 / seen.sent.get(kind).copied().unwrap_or(1) as f64
        };
        let commands = scenario.commands.iter().map(|it| f64::from(it.at_s));
        let calm_s = commands.fold(fault_s, f64::min);
        let early = seen.failures.iter().filter(|it| it.ended < calm_s).count() as f64;
        let offered = scenario.requests_per_s() * calm_s.min(scenario.seconds.into());
        let mut outcome = Outcome {
            puts_served: served("put"),
            reads_served: served("read"),
            late_failures: failed_after(fault_s + SETTLE_S),
            is_overloaded: early > MAX_EARLY_FAILURES * offered
                || seen.lost_leases.iter().any(|at| *at < calm_s),
            ..Outcome::default()
        };
        outcome.add(Harm::Gap, seen.gap_seconds);
        for (harm, count) in [
            (Harm::FailedRequests, seen.failures.len()),
            (
                Harm::FailuresAfterRecovery,
                failed_after(healed_s + SETTLE_S),
            ),
            (
                Harm::RefusedWrites,
                seen.refused + seen.refused.min(1) * seen.failures.len(),
            ),
            (Harm::LostLeases, seen.lost_leases.len()),
            (Harm::OverdueLeases, seen.overdue_leases),
            (Harm::CanceledQuietWatches, canceled("quiet")),
            (Harm::CanceledBusyWatches, canceled("busy")),
            (Harm::CanceledLateWatches, canceled("late")),
            (Harm::StuckWatches, seen.stuck_watches),
        ] {
            outcome.add(harm, count as f64);
        }
        let mut errors: BTreeMap<_, (usize, f64, f64)> = BTreeMap::new();
        for it in &seen.failures {
            let (count, first, last) = errors
                .entry((&it.kind, &it.error))
                .or_insert((0, it.began, 0.0));
            *count += 1;
            *first = first.min(it.began);
            *last = last.max(it.began);
        }
        outcome
            .notes
            .extend(errors.iter().map(|((kind, error), (count, first, last))| {
                format!("{count} times {kind} from {first:.1} to {last:.1} s: {error}")
            }));
        outcome.notes.extend(
            seen.lost_leases
                .first()
                .map(|at| format!("first lease lost at {at:.1} s")),
        );
        outcome.add(Harm::Incomplete, seen.audit_error.is_some().into());
        outcome.notes.extend(seen.audit_error);
        outcome.violations = seen.violations;
        outcome
    }

    fn add_outcome_for_operators(&self, outcome: &mut Outcome) {
        let scenario = self.members.scenario;
        let monitor = &self.monitor;
        let failures = [self.operator.failures.take(), self.injector.failures.take()].concat();
        let alarms = monitor.alarms.take();
        let exits = monitor.exits.take();
        outcome.add(Harm::FailedCommands, failures.len() as f64);
        for alarm in alarms {
            outcome.add(alarm, 1.0);
        }
        outcome.add(Harm::Exits, exits.len() as f64);
        let database_mib = report::mib(monitor.database_bytes.get() as u64);
        outcome.add(
            Harm::OverQuota,
            100.0 * (database_mib / f64::from(scenario.quota_mib) - 1.0),
        );
        // etcd has no bound on its heap.
        if !self.members.lab.is_control() {
            let bound = BASE_HEAP_MIB + 2.0 * f64::from(scenario.memory_mib);
            outcome.add(
                Harm::OverHeapBound,
                report::mib(monitor.heap_bytes.get()) - bound,
            );
        }
        outcome.notes.extend(failures);
        outcome
            .notes
            .extend(exits.iter().map(|it| format!("member {it} exited")));
        outcome
            .notes
            .push(format!("largest database: {database_mib:.0} MiB"));
    }
}

/// A member's data at one revision.
struct Digest {
    /// The compact revision and the hash of the history since then. A learner serves no hash.
    hash: Option<(i64, u32)>,
    /// The name, the revision and the version of each key.
    keys: Vec<(bytes::Bytes, i64, i64)>,
}

impl Digest {
    async fn of(member: &Member, revision: i64) -> Option<Self> {
        let request = RangeRequest {
            serializable: true,
            keys_only: true,
            revision,
            ..client::get_prefix("")
        };
        let listing = within_timeout(member.clients().kv.range(request)).await?;
        let keys = listing.get_ref().kvs.iter().map(api::RawKv::to_kv);
        let keys = keys
            .map(|kv| (kv.key, kv.mod_revision, kv.version))
            .collect();
        if member.status().await?.is_learner {
            return Some(Self { hash: None, keys });
        }
        // For the revision of a compaction, a member returns the hash that it stored then, unless
        // it has restarted since. With revision 0, every member recomputes the hash.
        let mut hash = within_timeout(member.clients().hash_kv(0)).await?;
        if hash.revision != revision {
            hash = within_timeout(member.clients().hash_kv(revision)).await?;
        }
        let hash = Some((hash.compact_revision, hash.hash));
        Some(Self { hash, keys })
    }

    /// Returns `None` if the hashes cover different revisions.
    fn agrees_with(&self, other: &Self) -> Option<bool> {
        match self.hash.zip(other.hash) {
            _ if self.keys != other.keys => Some(false),
            Some((one, other)) => (one.0 == other.0).then_some(one.1 == other.1),
            None => Some(true),
        }
    }
}
