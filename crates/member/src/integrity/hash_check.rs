//! Comparing the data of the members: before a member serves, from time to time, and by the hashes of compactions
//! (docs/operating/corruption.md). Which of them run is decided by flags; the rules are those of etcd, so that a mixed cluster
//! finds the same member guilty whoever leads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb::{AlarmRequest, AlarmType, alarm_request::AlarmAction};
use apply::Op;
use config::{Config, Feature};
use gotext::{GoDuration, Hex};
use mvcc::{CompactionHash, HashKv};
use peer::{ForwardError, HashKvError};
use service::State as _;

use crate::peers::Peer;
use crate::{Member, Network, Runtime};

/// What it answered; `Err(None)` if nothing that can be compared.
type Answer = Result<peer::HashKv, Option<HashKvError>>;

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
    /// The hash each member has at a revision, all asked at once.
    async fn hashes(&self, others: Vec<Peer>, revision: i64) -> Vec<(Peer, Answer)> {
        let asked = others.into_iter().map(|other| async move {
            let answer = self.hash_of(&other, revision).await;
            (other, answer)
        });
        futures_util::future::join_all(asked).await
    }

    async fn hash_of(&self, other: &Peer, revision: i64) -> Answer {
        let mut last = None;
        for url in &other.urls {
            let asked = self.network.hash_kv(url, revision, self.timeout);
            let error = match asked.await {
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
                ForwardError::Answer(answer) => Some(answer),
                ForwardError::Failed(_) => None,
            };
        }
        Err(last)
    }

    /// Before a member takes part: whether its data are those of the others, as far as they answer. The error is the
    /// reason not to start.
    pub async fn check_initially(
        &self,
        store: &Arc<mvcc::Store>,
        members: &[cluster::Member],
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
        let answers = self.hashes(others, own.hash_revision).await;
        let different = answers
            .iter()
            .filter(|(other, answer)| self.differs(&own, other, answer))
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

    /// Whether an answer shows that one of the two is damaged; says what was found.
    fn differs(&self, own: &HashKv, other: &Peer, answer: &Answer) -> bool {
        let say = |message: &'static str, answer: Option<&peer::HashKv>| {
            tracing::warn!(
                "local-member-id" = %Hex(self.id),
                "local-member-revision" = own.hash_revision,
                "local-member-compact-revision" = own.compact_revision,
                "local-member-hash" = own.hash,
                "remote-peer-id" = %Hex(other.id),
                "remote-peer-endpoints" = ?other.urls,
                "remote-peer-revision" = answer.map(|a| a.revision),
                "remote-peer-compact-revision" = answer.map(|a| a.compact_revision),
                "remote-peer-hash" = answer.map(|a| a.hash),
                "{message}"
            );
        };
        match answer {
            Ok(theirs) if theirs.hash == own.hash => false,
            Ok(theirs) if theirs.compact_revision == own.compact_revision => {
                say("found different hash values from remote peer", Some(theirs));
                true
            }
            Ok(theirs) => {
                say(
                    "found different compact revision values from remote peer",
                    Some(theirs),
                );
                false
            }
            Err(Some(HashKvError::FutureRevision)) => {
                say("cannot fetch hash from slow remote peer", None);
                false
            }
            Err(Some(HashKvError::Compacted)) => {
                say(
                    "cannot fetch hash from remote peer; local member is behind",
                    None,
                );
                false
            }
            Err(_) => false,
        }
    }
}

/// Takes as long as reading all data takes, so on a thread of its own.
async fn hash(
    runtime: &(dyn Runtime + 'static),
    store: &Arc<mvcc::Store>,
) -> Result<HashKv, api::Error> {
    let store = Arc::clone(store);
    runtime
        .blocking("hash-kv", move || store.hash_kv(0))
        .await?
        .map_err(apply::store_error)
}

/// Starts the comparisons that are wanted.
pub(super) fn start(member: &Arc<Member>, config: &Config) {
    let every = config.corrupt_check_time;
    if !every.is_zero() {
        tracing::info!(
            "local-member-id" = %Hex(member.id),
            interval = %GoDuration(every),
            "enabled corruption checking"
        );
        member.spawn(|member| check_periodically(member, every));
    }
    if config.feature_gates.is_enabled(Feature::CompactHashCheck) {
        let every = config.compact_hash_check_time;
        member.spawn(|member| check_compactions(member, every));
    }
}

async fn check_periodically(member: Arc<Member>, every: Duration) {
    loop {
        member.runtime.sleep(every).await;
        if member.is_stopping() {
            return;
        }
        if !member.is_leader() {
            continue;
        }
        if let Err(error) = member.check_data().await {
            tracing::warn!(%error, "failed to check hash KV");
        }
    }
}

async fn check_compactions(member: Arc<Member>, every: Duration) {
    let mut checked = 0;
    loop {
        member.runtime.sleep(every).await;
        if member.is_stopping() {
            return;
        }
        if member.is_leader() {
            member.check_compaction_hashes(&mut checked).await;
        }
    }
}

impl Member {
    fn hash_client(&self) -> HashClient<'_> {
        HashClient {
            id: self.id,
            runtime: &*self.runtime,
            network: &*self.network,
            timeout: self.limits.request_timeout,
        }
    }

    /// The leader compares everybody's data with its own. One pass raises one alarm at most: what is wrong with one
    /// member can make others look wrong.
    async fn check_data(&self) -> Result<(), api::Error> {
        let before = hash(&*self.runtime, &self.store).await?;
        let answers = self
            .hash_client()
            .hashes(self.others(), before.hash_revision)
            .await;
        self.linearizable().await?;
        let after = hash(&*self.runtime, &self.store).await?;
        let mut guilty = None;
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
            guilty = Some(self.id);
        }
        let mut checked = 0;
        for (other, answer) in &answers {
            let Ok(theirs) = answer else { continue };
            checked += 1;
            if contradicts(&before, &after, other.id, theirs) {
                guilty.get_or_insert(other.id);
            }
        }
        tracing::info!(
            "number-of-peers-checked" = checked,
            "finished peer corruption check"
        );
        if let Some(id) = guilty {
            self.raise_corrupt(id).await;
        }
        Ok(())
    }

    /// The leader compares the hashes that compactions left; those up to `checked` are known to be equal everywhere.
    async fn check_compaction_hashes(&self, checked: &mut i64) {
        let client = self.hash_client();
        tracing::info!(
            "local-member-id" = %Hex(self.id),
            timeout = %GoDuration(client.timeout),
            "starting compact hash check"
        );
        let mut hashes = self.store.compaction_hashes();
        hashes.retain(|hash| hash.revision > *checked);
        for hash in hashes.iter().rev() {
            let answers = client.hashes(self.others(), hash.revision).await;
            if !answers.is_empty() && self.compare_compaction(hash, &answers, checked).await {
                return;
            }
        }
        tracing::info!(
            "number-of-hashes-checked" = hashes.len(),
            "finished compaction hash check"
        );
    }

    /// Whether nothing is left to be compared: all agree on this compaction, or some do not.
    async fn compare_compaction(
        &self,
        own: &CompactionHash,
        answers: &[(Peer, Answer)],
        checked: &mut i64,
    ) -> bool {
        let (id, all) = (Hex(self.id), answers.len());
        let mut members = BTreeMap::from([(own.hash, vec![self.id])]);
        let mut compared = 0;
        for (other, answer) in answers {
            let reason = match answer {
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
            self.accuse(own, members, all + 1).await;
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

    /// Who is not of the majority is damaged; without a majority nobody can be named.
    async fn accuse(
        &self,
        own: &CompactionHash,
        mut members: BTreeMap<u32, Vec<u64>>,
        count: usize,
    ) {
        let majority = members
            .iter()
            .find(|(_, members)| members.len() > count / 2)
            .map(|(hash, _)| *hash);
        let leader = Hex(self.id);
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
                self.raise_corrupt(0).await;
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
                self.raise_corrupt(id).await;
            }
        }
    }

    /// Raises the alarm CORRUPT for a member; 0 if it cannot be named.
    async fn raise_corrupt(&self, id: u64) {
        let alarm = AlarmRequest {
            action: AlarmAction::Activate as i32,
            member_id: id,
            alarm: AlarmType::Corrupt as i32,
        };
        if let Err(error) = self.propose(Op::Alarm(alarm)).await {
            tracing::warn!(%error, "failed to raise the alarm CORRUPT");
        }
    }
}

/// Whether what a follower tells cannot be, given the leader's hashes from before and after it was asked.
fn contradicts(before: &HashKv, after: &HashKv, id: u64, theirs: &peer::HashKv) -> bool {
    let mut wrong = false;
    if theirs.revision > after.current_revision {
        tracing::warn!(
            "leader-revision" = after.current_revision,
            "follower-revision" = theirs.revision,
            "follower-peer-id" = %Hex(id),
            "revision from follower must be less than or equal to leader's"
        );
        wrong = true;
    }
    if theirs.compact_revision > after.compact_revision {
        tracing::warn!(
            "leader-compact-revision" = after.compact_revision,
            "follower-compact-revision" = theirs.compact_revision,
            "follower-peer-id" = %Hex(id),
            "compact revision from follower must be less than or equal to leader's"
        );
        wrong = true;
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
        wrong = true;
    }
    wrong
}
