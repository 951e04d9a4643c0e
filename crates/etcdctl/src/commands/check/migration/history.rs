//! Comparison of the members' data, while clients keep writing and compacting.
//!
//! Two hashes are comparable only if they cover the same revision and start at the same compaction.
//! A round that does not achieve this is repeated. So is a round that finds a difference, because
//! etcd does not hash atomically with respect to a running compaction.

use std::time::Duration;

use api::etcdserverpb::{HashKvRequest, RangeRequest, ResponseHeader, StatusRequest};
use client::{Client, Error};
use futures_util::future::join_all;

use super::access::describe;
use super::facts::{History, Member, Release};
use super::peer_hash::PeerHasher;
use super::survey::Target;

const MAX_ROUNDS: usize = 20;
/// How many rounds must find a difference before it is reported.
const CONFIRMATIONS: usize = 3;
const ROUND_PAUSE: Duration = Duration::from_millis(100);
/// How often a round asks a learner whether it has caught up, `CATCH_UP_PAUSE` apart.
const MAX_CATCH_UP_POLLS: usize = 10;
const CATCH_UP_PAUSE: Duration = Duration::from_millis(20);
const TOO_SLOW: &str = "the comparison took longer than --hash-timeout";

/// Why a round has no result.
enum Setback {
    /// A write or a compaction interfered.
    Interference(String),
    Failure(String),
}

/// A measure of one member's data.
struct Sample {
    /// A hash or a number of keys.
    value: i64,
    /// The compact revision and the revision that `value` covers.
    span: (i64, i64),
}

/// Returns a linearizable read that is as cheap as possible.
pub fn probe() -> RangeRequest {
    RangeRequest {
        key: "health".into(),
        count_only: true,
        ..Default::default()
    }
}

/// Compares all voting members.
pub async fn compare(
    members: &[Member],
    targets: &[Target<'_>],
    hasher: &PeerHasher,
    timeout: Duration,
) -> Result<History, String> {
    let is_ready = |target: &&Target<'_>| !target.member.is_learner && target.server.read.is_ok();
    let voters: Vec<&Target<'_>> = targets.iter().filter(is_ready).collect();
    if voters.len() < members.iter().filter(|member| !member.is_learner).count() {
        return Err("not all voting members are healthy".to_owned());
    }
    if voters.len() <= 1 {
        return Ok(History::Single);
    }
    let compared = tokio::time::timeout(timeout, repeat_rounds(&voters, Some(hasher))).await;
    compared.unwrap_or_else(|_| Err(TOO_SLOW.to_owned()))
}

/// Compares each learner with one voting member, so that a slow learner cannot spoil the comparison
/// of the voters. The newest release is the one that is sure to have `HashKV`.
pub async fn compare_learners(
    targets: &[Target<'_>],
    hasher: &PeerHasher,
    timeout: Duration,
) -> Vec<(String, Result<History, String>)> {
    let voters = targets.iter().filter(|target| !target.member.is_learner);
    let Some(voter) = voters.max_by_key(|target| target.server.release) else {
        return Vec::new();
    };
    let compare = async |learner: &Target<'_>| {
        let pair = [voter, learner];
        let compared = tokio::time::timeout(timeout, compare_learner(&pair, hasher)).await;
        let result = compared.unwrap_or_else(|_| Err(TOO_SLOW.to_owned()));
        (learner.member.name.clone(), result)
    };
    let learners = targets.iter().filter(|target| target.member.is_learner);
    join_all(learners.map(compare)).await
}

/// Without the learner's hash, equal numbers of keys prove nothing, but different ones do.
async fn compare_learner(pair: &[&Target<'_>], hasher: &PeerHasher) -> Result<History, String> {
    let obstacle = match repeat_rounds(pair, Some(hasher)).await {
        Ok(history) => return Ok(history),
        Err(obstacle) => obstacle,
    };
    match repeat_rounds(pair, None).await {
        Ok(diverged @ History::Diverged(_)) => Ok(diverged),
        Ok(_) => Err(format!(
            "{obstacle}; only its number of keys is known to be equal"
        )),
        Err(_) => Err(obstacle),
    }
}

/// Compares hashes, or only the numbers of keys if there is no `hasher`.
async fn repeat_rounds(
    targets: &[&Target<'_>],
    hasher: Option<&PeerHasher>,
) -> Result<History, String> {
    let mut differences = 0;
    let mut obstacle = String::new();
    for number in 0..MAX_ROUNDS {
        // Alternate, because a steady load can defeat the latest revision every time.
        match round(targets, hasher, number % 2 == 0).await {
            Ok(History::Diverged(evidence)) if differences + 1 < CONFIRMATIONS => {
                differences += 1;
                obstacle = evidence;
            }
            Ok(history) => return Ok(history),
            Err(Setback::Interference(cause)) => obstacle = cause,
            Err(Setback::Failure(error)) => return Err(error),
        }
        tokio::time::sleep(ROUND_PAUSE).await;
    }
    Err(format!("no result in {MAX_ROUNDS} attempts: {obstacle}"))
}

async fn round(
    targets: &[&Target<'_>],
    hasher: Option<&PeerHasher>,
    may_use_latest: bool,
) -> Result<History, Setback> {
    let before = on_all(targets, read_revision).await?;
    let mut revision = before.into_iter().max().unwrap_or(0);
    await_learners(targets).await?;
    // A linearizable read cannot return less than a read that completed before it.
    let after = on_all(targets, read_revision).await?;
    if after.iter().any(|current| *current < revision) {
        let revisions = listing(targets, after.into_iter());
        return Ok(History::Diverged(format!("revisions: {revisions}")));
    }
    let has_hash =
        |target: &&Target<'_>| hasher.is_some() && target.server.release >= Release::HASH_KV;
    let hashing: Vec<&Target<'_>> = targets.iter().copied().filter(has_hash).collect();
    if hashing.len() < targets.len() {
        let counts = on_all(targets, async |target| count_keys(target, revision).await).await?;
        if let Some(counts) = difference(targets, &counts)? {
            let evidence = format!("numbers of keys at revision {revision}: {counts}");
            return Ok(History::Diverged(evidence));
        }
    }
    if let Some(hasher) = hasher
        && hashing.len() > 1
    {
        // If an idle cluster was compacted at its last revision, only 0 (the latest) yields a fresh
        // hash: older releases of etcd reject that number, and newer ones may return a remembered
        // hash.
        let is_idle = may_use_latest && after.iter().all(|current| *current == revision);
        let requested = if is_idle { 0 } else { revision };
        let hashes = on_all(&hashing, async |target| {
            hash(target, hasher, requested).await
        })
        .await?;
        revision = hashes[0].span.1;
        if let Some(hashes) = difference(&hashing, &hashes)? {
            let evidence = format!("hashes at revision {revision}: {hashes}");
            return Ok(History::Diverged(evidence));
        }
    }
    Ok(History::Equal {
        revision,
        hashed: hashing.len(),
        compared: targets.len(),
    })
}

/// Waits until the learners have applied all that the voting members have committed. A learner
/// serves only serializable reads, which are then as recent as linearizable ones.
async fn await_learners(targets: &[&Target<'_>]) -> Result<(), Setback> {
    let (learners, voters): (Vec<&Target<'_>>, Vec<_>) =
        targets.iter().partition(|target| target.member.is_learner);
    if learners.is_empty() {
        return Ok(());
    }
    let voters = on_all(&voters, indexes).await?;
    let committed = voters
        .iter()
        .map(|(committed, _)| *committed)
        .max()
        .unwrap_or(0);
    for _ in 0..MAX_CATCH_UP_POLLS {
        let progress = on_all(&learners, indexes).await?;
        if progress.iter().all(|(_, applied)| *applied >= committed) {
            return Ok(());
        }
        tokio::time::sleep(CATCH_UP_PAUSE).await;
    }
    Err(Setback::Interference("it has not caught up".to_owned()))
}

/// Lists the samples if they differ.
fn difference(targets: &[&Target<'_>], samples: &[Sample]) -> Result<Option<String>, Setback> {
    let first = &samples[0];
    if samples.iter().any(|sample| sample.span != first.span) {
        let spans = samples
            .iter()
            .map(|s| format!("{} to {}", s.span.0, s.span.1));
        let cause = format!(
            "the hashes cover other revisions: {}",
            listing(targets, spans)
        );
        return Err(Setback::Interference(cause));
    }
    let differs = samples.iter().any(|sample| sample.value != first.value);
    Ok(differs.then(|| listing(targets, samples.iter().map(|sample| sample.value))))
}

fn listing(targets: &[&Target<'_>], values: impl Iterator<Item = impl ToString>) -> String {
    let pairs = targets.iter().zip(values);
    let pairs =
        pairs.map(|(target, value)| format!("{} {}", target.member.name, value.to_string()));
    pairs.collect::<Vec<_>>().join(", ")
}

/// Sends a request to all targets at once. Only the timeout of the whole comparison applies.
async fn on_all<T>(
    targets: &[&Target<'_>],
    request: impl AsyncFn(&Target<'_>) -> Result<(ResponseHeader, T), Error>,
) -> Result<Vec<T>, Setback> {
    let responses = join_all(targets.iter().map(|target| request(target))).await;
    let checked = targets.iter().zip(responses).map(|(target, response)| {
        let name = &target.member.name;
        match response {
            Ok((header, value)) if header.member_id == target.member.id => Ok(value),
            // Behind a load balancer, one member could be compared with itself.
            Ok(_) => Err(Setback::Failure(format!(
                "{name}: another member responded"
            ))),
            Err(error) => {
                let cause = format!("{name}: {}", describe(&error));
                Err(if error.is(&api::Error::Compacted) {
                    Setback::Interference(cause)
                } else {
                    Setback::Failure(cause)
                })
            }
        }
    });
    checked.collect()
}

fn client(target: &Target<'_>) -> Client {
    target.connection.client.without_deadline()
}

/// Returns the committed and the applied index.
async fn indexes(target: &Target<'_>) -> Result<(ResponseHeader, (u64, u64)), Error> {
    let status = client(target).status(StatusRequest {}).await?;
    let indexes = (status.raft_index, status.raft_applied_index);
    Ok((status.header.unwrap_or_default(), indexes))
}

async fn read_revision(target: &Target<'_>) -> Result<(ResponseHeader, i64), Error> {
    let request = RangeRequest {
        serializable: target.member.is_learner,
        ..probe()
    };
    let header = client(target)
        .range(request)
        .await?
        .header
        .unwrap_or_default();
    Ok((header, header.revision))
}

async fn count_keys(target: &Target<'_>, revision: i64) -> Result<(ResponseHeader, Sample), Error> {
    let request = RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        revision,
        serializable: target.member.is_learner,
        ..probe()
    };
    let response = client(target).range(request).await?;
    let sample = Sample {
        value: response.count,
        span: (0, revision),
    };
    Ok((response.header.unwrap_or_default(), sample))
}

async fn hash(
    target: &Target<'_>,
    hasher: &PeerHasher,
    revision: i64,
) -> Result<(ResponseHeader, Sample), Error> {
    let response = if target.member.is_learner {
        hasher.hash(target, revision).await?
    } else {
        client(target).hash_kv(HashKvRequest { revision }).await?
    };
    let header = response.header.unwrap_or_default();
    // `hash_revision` exists since 3.6. Before that, the header has the latest revision hashed.
    let known = [response.hash_revision, revision, header.revision];
    let hashed = known.into_iter().find(|known| *known > 0).unwrap_or(0);
    let sample = Sample {
        value: i64::from(response.hash),
        span: (response.compact_revision, hashed),
    };
    Ok((header, sample))
}
