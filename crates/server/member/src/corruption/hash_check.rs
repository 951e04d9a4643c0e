//! etcd's corruption checks: initial, periodic and compaction hash (docs/operating/corruption.md).
//! Flags select which of them run. The rules are etcd's, so a mixed cluster blames the same member
//! regardless of which one leads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb::{AlarmRequest, AlarmType, alarm_request::AlarmAction};
use apply::Op;
use config::{Config, Feature};
use go_compat::{GoDuration, Hex};
use member_api::State as _;
use mvcc::{CompactionHash, HashKv};
use peer_transport::{ForwardError, HashKvError};

use crate::peers::Peer;
use crate::{Member, Network, Runtime};

/// Why a peer has supplied no hash.
enum NoHash {
    Unreachable,
    Rejected(HashKvError),
}

type HashResponse = Result<peer_transport::HashKv, NoHash>;

/// Requests hashes from peers.
pub(crate) struct HashClient<'a> {
    /// The requesting member.
    pub id: u64,
    pub runtime: &'a (dyn Runtime + 'static),
    pub network: &'a dyn Network,
    /// Timeout of each request.
    pub timeout: Duration,
}

impl HashClient<'_> {
    /// Requests each peer's hash at `revision`, concurrently.
    async fn hashes(&self, others: Vec<Peer>, revision: i64) -> Vec<(Peer, HashResponse)> {
        let requests = others.into_iter().map(|other| async move {
            let response = self.hash_of(&other, revision).await;
            (other, response)
        });
        futures_util::future::join_all(requests).await
    }

    async fn hash_of(&self, other: &Peer, revision: i64) -> HashResponse {
        let mut last = NoHash::Unreachable;
        for url in &other.urls {
            let request = self.network.hash_kv(url, revision, self.timeout);
            let error = match request.await {
                Ok(hash) => return Ok(hash),
                Err(error) => error,
            };
            tracing::warn!(
                "local-member-id" = %Hex(self.id),
                "requested-revision" = revision,
                "remote-peer-endpoint" = url,
                %error,
                "failed hash kv request"
            );
            last = match error {
                ForwardError::Remote(rejection) => NoHash::Rejected(rejection),
                ForwardError::Failed(_) => NoHash::Unreachable,
            };
        }
        Err(last)
    }

    /// Compares this member's data with that of the peers that respond, before it joins Raft. An
    /// error is the reason not to start.
    pub async fn initial_check(
        &self,
        store: &Arc<mvcc::Store>,
        members: &[membership::Member],
    ) -> Result<(), String> {
        let id = Hex(self.id);
        tracing::info!(
            "local-member-id" = %id,
            timeout = %GoDuration(self.timeout),
            "starting initial corruption check"
        );
        let others = members.iter().filter(|member| member.id != self.id);
        let others = others.map(Peer::from).collect();
        let own = hash(self.runtime, store)
            .await
            .map_err(|error| format!("{id} failed to fetch hash ({error})"))?;
        let responses = self.hashes(others, own.hash_revision).await;
        let different = responses
            .iter()
            .filter(|(other, response)| self.differs(&own, other, response))
            .count();
        if different > 0 {
            return Err(format!("{id} found data inconsistency with peers"));
        }
        tracing::info!(
            "local-member-id" = %id,
            "initial corruption checking passed; no corruption"
        );
        Ok(())
    }

    /// Returns whether a response proves that this member or the peer is corrupt. Logs any
    /// discrepancy.
    fn differs(&self, own: &HashKv, other: &Peer, response: &HashResponse) -> bool {
        let warn = |message: &'static str, response: Option<&peer_transport::HashKv>| {
            tracing::warn!(
                "local-member-id" = %Hex(self.id),
                "local-member-revision" = own.hash_revision,
                "local-member-compact-revision" = own.compact_revision,
                "local-member-hash" = own.hash,
                "remote-peer-id" = %Hex(other.id),
                "remote-peer-endpoints" = ?other.urls,
                "remote-peer-revision" = response.map(|a| a.revision),
                "remote-peer-compact-revision" = response.map(|a| a.compact_revision),
                "remote-peer-hash" = response.map(|a| a.hash),
                "{message}"
            );
        };
        match response {
            Ok(theirs) if theirs.hash == own.hash => false,
            Ok(theirs) if theirs.compact_revision == own.compact_revision => {
                warn("found different hash values from remote peer", Some(theirs));
                true
            }
            Ok(theirs) => {
                warn(
                    "found different compact revision values from remote peer",
                    Some(theirs),
                );
                false
            }
            Err(NoHash::Rejected(HashKvError::FutureRevision)) => {
                warn("cannot fetch hash from slow remote peer", None);
                false
            }
            Err(NoHash::Rejected(HashKvError::Compacted)) => {
                warn(
                    "cannot fetch hash from remote peer; local member is behind",
                    None,
                );
                false
            }
            Err(_) => false,
        }
    }
}

/// Hashes the store. This reads all data, so it runs on its own thread.
async fn hash(
    runtime: &(dyn Runtime + 'static),
    store: &Arc<mvcc::Store>,
) -> Result<HashKv, api::Error> {
    let store = Arc::clone(store);
    runtime
        .blocking("hash-kv", move || store.hashes().hash_kv(0))
        .await?
        .map_err(apply::store_error)
}

/// Spawns the checks that are enabled.
pub(crate) fn start(member: &Arc<Member>, config: &Config) {
    let interval = config.corrupt_check_time;
    if !interval.is_zero() {
        tracing::info!(
            "local-member-id" = %Hex(member.id),
            interval = %GoDuration(interval),
            "enabled corruption checking"
        );
        member.spawn(|member| check_periodically(member, interval));
    }
    if config.feature_gates.is_enabled(Feature::CompactHashCheck) {
        let interval = config.compact_hash_check_time;
        member.spawn(|member| check_compactions(member, interval));
    }
}

async fn check_periodically(member: Arc<Member>, interval: Duration) {
    loop {
        member.runtime.sleep(interval).await;
        if member.is_stopping() {
            return;
        }
        if !member.is_leader() {
            continue;
        }
        if let Err(error) = check_data(&member).await {
            tracing::warn!(%error, "failed to check hash KV");
        }
    }
}

async fn check_compactions(member: Arc<Member>, interval: Duration) {
    let mut checked = 0;
    loop {
        member.runtime.sleep(interval).await;
        if member.is_stopping() {
            return;
        }
        if member.is_leader() {
            check_compaction_hashes(&member, &mut checked).await;
        }
    }
}

fn hash_client(member: &Member) -> HashClient<'_> {
    HashClient {
        id: member.id,
        runtime: &*member.runtime,
        network: &*member.network,
        timeout: member.limits.request_timeout,
    }
}

/// Compares each peer's data with the leader's. A pass raises at most one alarm, because one
/// corrupt member can make others look corrupt too.
async fn check_data(member: &Member) -> Result<(), api::Error> {
    let before = hash(&*member.runtime, &member.store).await?;
    let responses = hash_client(member)
        .hashes(member.others(), before.hash_revision)
        .await;
    member.linearizable().await?;
    let after = hash(&*member.runtime, &member.store).await?;
    let mut corrupt_id = None;
    if after.hash != before.hash
        && after.hash_revision == before.hash_revision
        && after.compact_revision == before.compact_revision
    {
        tracing::warn!(
            "revision-1" = before.hash_revision,
            "compact-revision-1" = before.compact_revision,
            "hash-1" = before.hash,
            "revision-2" = after.hash_revision,
            "compact-revision-2" = after.compact_revision,
            "hash-2" = after.hash,
            "found hash mismatch"
        );
        corrupt_id = Some(member.id);
    }
    let mut checked = 0;
    for (other, response) in &responses {
        let Ok(theirs) = response else { continue };
        checked += 1;
        if contradicts(&before, &after, other.id, theirs) {
            corrupt_id.get_or_insert(other.id);
        }
    }
    tracing::info!(
        "number-of-peers-checked" = checked,
        "finished peer corruption check"
    );
    if let Some(id) = corrupt_id {
        raise_corrupt(member, id).await;
    }
    Ok(())
}

/// Compares the leader's compaction hashes with those of the peers. Hashes up to revision
/// `checked` are known to match on all members.
async fn check_compaction_hashes(member: &Member, checked: &mut i64) {
    let client = hash_client(member);
    tracing::info!(
        "local-member-id" = %Hex(member.id),
        timeout = %GoDuration(client.timeout),
        "starting compact hash check"
    );
    let mut hashes = member.store.hashes().of_compactions();
    hashes.retain(|hash| hash.revision > *checked);
    for hash in hashes.iter().rev() {
        let responses = client.hashes(member.others(), hash.revision).await;
        if !responses.is_empty() && compare_compaction(member, hash, &responses, checked).await {
            return;
        }
    }
    tracing::info!(
        "number-of-hashes-checked" = hashes.len(),
        "finished compaction hash check"
    );
}

/// Compares one compaction hash. Returns true if the check is finished, because all members
/// agree or a mismatch was found.
async fn compare_compaction(
    member: &Member,
    own: &CompactionHash,
    responses: &[(Peer, HashResponse)],
    checked: &mut i64,
) -> bool {
    let id = Hex(member.id);
    let all = responses.len();
    let mut members = BTreeMap::from([(own.hash, vec![member.id])]);
    let mut compared = 0;
    for (other, response) in responses {
        let reason = match response {
            Ok(theirs) if theirs.compact_revision == own.compact_revision => {
                compared += 1;
                members.entry(theirs.hash).or_default().push(other.id);
                continue;
            }
            Ok(_) => "the peer's CompactRevision doesn't match leader's",
            Err(_) => "no response",
        };
        tracing::warn!(
            "number-of-peers" = all,
            "leader-id" = %id,
            "peer-id" = %Hex(other.id),
            reason,
            "Skipped peer's hash"
        );
    }
    if members.len() > 1 {
        report_mismatch(member, own, members, all + 1).await;
        return true;
    }
    if compared < all {
        tracing::warn!(
            "number-of-peers-checked" = compared,
            "number-of-peers" = all,
            revision = own.revision,
            "skipped revision in compaction hash check; was not able to check all peers"
        );
        return false;
    }
    tracing::info!(
        "number-of-peers-checked" = compared,
        revision = own.revision,
        "compactRevision" = own.compact_revision,
        "successfully checked hash on whole cluster"
    );
    *checked = own.revision.max(*checked);
    true
}

/// Raises the CORRUPT alarm for each member outside the majority. Without a majority, raises it
/// for member 0.
async fn report_mismatch(
    member: &Member,
    own: &CompactionHash,
    mut members: BTreeMap<u32, Vec<u64>>,
    count: usize,
) {
    let majority = members
        .iter()
        .find(|(_, members)| members.len() > count / 2)
        .map(|(hash, _)| *hash);
    let leader = Hex(member.id);
    match majority {
        Some(hash) => drop(members.remove(&hash)),
        None => {
            tracing::error!(
                "leader-id" = %leader,
                "leader-revision" = own.revision,
                "leader-compact-revision" = own.compact_revision,
                "leader-hash" = own.hash,
                "Detected compaction hash mismatch but cannot identify the corrupted members, so intentionally set the memberID as 0"
            );
            raise_corrupt(member, 0).await;
        }
    }
    for (hash, ids) in members {
        let texts: Vec<String> = ids.iter().map(|id| Hex(*id).to_string()).collect();
        tracing::error!(
            "leader-id" = %leader,
            "leader-revision" = own.revision,
            "leader-compact-revision" = own.compact_revision,
            "leader-hash" = own.hash,
            "peer-ids" = texts.join(","),
            "peer-hash" = hash,
            "quorum-exist" = majority.is_some(),
            "Detected compaction hash mismatch"
        );
        for id in ids.into_iter().filter(|_| majority.is_some()) {
            raise_corrupt(member, id).await;
        }
    }
}

/// Raises the CORRUPT alarm for member `id`, which is 0 if the corrupt member is unknown.
async fn raise_corrupt(member: &Member, id: u64) {
    let alarm = AlarmRequest {
        action: AlarmAction::Activate as i32,
        member_id: id,
        alarm: AlarmType::Corrupt as i32,
    };
    if let Err(error) = member.propose(Op::Alarm(alarm)).await {
        tracing::warn!(%error, "failed to raise the alarm CORRUPT");
    }
}

/// Returns whether a follower's response contradicts the leader's hashes from before and after the
/// request.
fn contradicts(before: &HashKv, after: &HashKv, id: u64, theirs: &peer_transport::HashKv) -> bool {
    let mut mismatch = false;
    if theirs.revision > after.current_revision {
        tracing::warn!(
            "leader-revision" = after.current_revision,
            "follower-revision" = theirs.revision,
            "follower-peer-id" = %Hex(id),
            "revision from follower must be less than or equal to leader's"
        );
        mismatch = true;
    }
    if theirs.compact_revision > after.compact_revision {
        tracing::warn!(
            "leader-compact-revision" = after.compact_revision,
            "follower-compact-revision" = theirs.compact_revision,
            "follower-peer-id" = %Hex(id),
            "compact revision from follower must be less than or equal to leader's"
        );
        mismatch = true;
    }
    if theirs.compact_revision == before.compact_revision && theirs.hash != before.hash {
        tracing::warn!(
            "leader-compact-revision" = before.compact_revision,
            "leader-hash" = before.hash,
            "follower-compact-revision" = theirs.compact_revision,
            "follower-hash" = theirs.hash,
            "follower-peer-id" = %Hex(id),
            "same compact revision then hashes must match"
        );
        mismatch = true;
    }
    mismatch
}
