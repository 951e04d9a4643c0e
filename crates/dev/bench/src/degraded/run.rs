//! One run of a cell on one server: setup, load under the fault, and the final state.

use std::path::Path;
use std::time::Duration;

use api::etcdserverpb::{PutRequest, RangeRequest};
use futures_util::future::{join_all, try_join_all};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use testkit::Builder;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::cells::{Cell, Event};
use super::clients::{
    LARGE_BYTES, LARGE_PREFIX, LEASE_TTL_SECONDS, Load, leases_per_client, retry, within_timeout,
};
use super::members::{INITIAL, Members};
use crate::{Error, database};

/// With a short log, a joining member needs a snapshot, as in any cluster that is not brand new.
const SHORT_LOG_FLAG: &str = "--snapshot-catchup-entries=500";
/// Number of puts that make the leader compact its log.
const PRELOADED_ENTRIES: usize = 700;
/// Number of large values that are preloaded for a link fault: a list of 10 MB.
const LARGE_VALUES: usize = 20;
const PRELOAD_CONCURRENCY: usize = 20;
const SETUP_TIMEOUT: Duration = Duration::from_mins(1);
/// Number of leases that are never renewed. etcd commits its database for each revocation, so more
/// of them would lower the baseline on slow disks.
const ABANDONED_LEASES: usize = 1;
const LEASE_PREFIX: &str = "lease/";
/// How long after the end of the load a member may still catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs a cell for `time`, and returns the values of [`super::verdict::METRICS`].
pub fn run(
    builder: Builder,
    cell: Cell,
    time: Duration,
    logs: Option<&Path>,
) -> Result<Vec<Option<f64>>, Error> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let members = Members::spawn(builder.arg(SHORT_LOG_FLAG), cell.fault).await;
        let values = measure(&members, cell.event, time).await;
        if let Some(dir) = logs {
            members.save_logs(dir)?;
        }
        if members.has_crashed() {
            return Err(Error::ServerExited);
        }
        values
    })
}

async fn measure(
    members: &Members,
    event: Event,
    time: Duration,
) -> Result<Vec<Option<f64>>, Error> {
    let before = timeout(SETUP_TIMEOUT, Box::pin(prepare(members))).await;
    let before = before.map_err(|_| Error::TimedOut("the setup of the cluster"))??;
    let start = Instant::now();
    let end = start + time;
    let load = Load {
        members,
        start,
        end,
    };
    let observe = async {
        sleep_until(end).await;
        let after = State::read(members).await?;
        Ok::<_, Error>((after, lag(members, after.revision, end).await))
    };
    let all = async {
        let event = trigger(members, event, start + time / 6, end);
        tokio::join!(
            load.puts(),
            load.reads(),
            load.renewals(),
            load.bulk(),
            event,
            observe
        )
    };
    let (puts, reads, renewals, bulk, join_time, observed) = tokio::select! {
        results = Box::pin(all) => results,
        () = members.throttle_cpu() => unreachable!("the throttle never returns"),
    };
    let (after, lag) = observed?;
    // A new leader restarts all leases, so two TTLs and an election are legitimate.
    let can_be_overdue = time.as_secs() as i64 >= 3 * LEASE_TTL_SECONDS;
    Ok(vec![
        Some(puts),
        Some(reads),
        Some(renewals),
        bulk,
        Some(after.term.saturating_sub(before.term) as f64),
        Some(before.renewed.saturating_sub(after.renewed) as f64),
        can_be_overdue.then_some(after.abandoned as f64),
        Some(join_time.unwrap_or(lag).as_secs_f64()),
    ])
}

/// Fills the cluster, grants the leases and begins the fault. Returns the state before the fault.
async fn prepare(members: &Members) -> Result<State, Error> {
    let ready = |index: usize| {
        retry(move || async move { within_timeout(members.direct[index].clone().revision()).await })
    };
    join_all((0..INITIAL).map(ready)).await;
    let put = |put| async { members.direct[0].clone().kv.put(put).await.map(drop) };
    let large_values = if members.fault.has_bulk() {
        LARGE_VALUES
    } else {
        0
    };
    let value = database::value(0, LARGE_BYTES);
    let large =
        (0..large_values).map(|n| client::put(database::key(LARGE_PREFIX, n), value.clone()));
    let small = (0..PRELOADED_ENTRIES).map(|_| client::put("preload", "x"));
    let puts = stream::iter(large.chain(small)).map(put);
    puts.buffer_unordered(PRELOAD_CONCURRENCY)
        .try_collect::<()>()
        .await?;
    let leases = INITIAL * leases_per_client(members.fault) + ABANDONED_LEASES;
    let grant = |id: usize| async move {
        members.direct[0]
            .clone()
            .grant(id as i64, LEASE_TTL_SECONDS)
            .await?;
        let request = client::put(database::key(LEASE_PREFIX, id), "");
        put(PutRequest {
            lease: id as i64,
            ..request
        })
        .await
    };
    try_join_all((1..=leases).map(grant)).await?;
    // After a linearizable read, every member has the keys of all leases.
    join_all((0..INITIAL).map(ready)).await;
    let state = State::read(members).await?;
    members.begin_fault().await?;
    Ok(state)
}

/// Triggers the event at `at`. Returns the time that a new member needed, or had.
async fn trigger(members: &Members, event: Event, at: Instant, end: Instant) -> Option<Duration> {
    sleep_until(at).await;
    match event {
        Event::Steady => {}
        Event::LeaderKilled => members.kill_leader(),
        Event::MemberJoins => {
            let _ = timeout_at(end + CATCH_UP_TIMEOUT, members.join()).await;
            return Some(at.elapsed());
        }
    }
    None
}

/// Returns how long after `end` all initial members had `revision`, up to [`CATCH_UP_TIMEOUT`].
async fn lag(members: &Members, revision: i64, end: Instant) -> Duration {
    let reached = |index| {
        retry(move || async move {
            let state = State::of_member(members, index).await;
            state.filter(|state| state.revision >= revision)
        })
    };
    let all = join_all(members.survivors().into_iter().map(reached));
    let _ = timeout_at(end + CATCH_UP_TIMEOUT, all).await;
    end.elapsed()
}

/// What the members have applied.
#[derive(Clone, Copy)]
struct State {
    revision: i64,
    term: u64,
    /// Number of live leases that the clients renew.
    renewed: usize,
    /// Number of live leases that are never renewed.
    abandoned: usize,
}

impl State {
    /// Returns the newest state of any initial member. This needs no leader.
    async fn read(members: &Members) -> Result<Self, Error> {
        let survivors = members.survivors().into_iter();
        let states = join_all(survivors.map(|index| Self::of_member(members, index))).await;
        let newest = states
            .into_iter()
            .flatten()
            .max_by_key(|state| (state.revision, state.term));
        newest.ok_or(Error::TimedOut("a serializable read"))
    }

    async fn of_member(members: &Members, index: usize) -> Option<Self> {
        let request = RangeRequest {
            serializable: true,
            ..client::get_prefix(LEASE_PREFIX)
        };
        let mut clients = members.direct[index].clone();
        let response = within_timeout(clients.kv.range(request))
            .await?
            .into_inner();
        let header = response.header?;
        let last_renewed = (INITIAL * leases_per_client(members.fault)) as i64;
        let leases = response.kvs.iter().map(|kv| kv.to_kv().lease);
        let renewed = leases.filter(|id| *id <= last_renewed).count();
        Some(Self {
            revision: header.revision,
            term: header.raft_term,
            renewed,
            abandoned: response.kvs.len() - renewed,
        })
    }
}
