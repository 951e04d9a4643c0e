//! Pending proposals: requests that were proposed by this member and are not applied yet.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use apply::{Request, Response};
use bytes::Bytes;
use consensus::{Handoff, Proposal};
use hashbrown::HashMap;
use hashbrown::hash_map::Entry as Place;
use primitives::{Mutex, MutexGuard};

use crate::log::waiter::{Slot, Wait, WakeBatch};

/// The result of a proposal.
pub type Outcome = Result<Response, api::Error>;

/// What a waiter receives when its proposal completes.
#[derive(Debug)]
pub struct Completion {
    /// The response or error.
    pub outcome: Outcome,
    /// `None` if the entry was not applied.
    pub applied: Option<ApplyTiming>,
}

/// When an entry was applied.
#[derive(Clone, Copy, Debug)]
pub struct ApplyTiming {
    /// When applying started, on the member's clock.
    pub started: Duration,
    /// How long it took.
    pub took: Duration,
}

impl Completion {
    /// Returns the completion of a request that was not applied, or whose response is lost.
    pub fn unapplied(error: api::Error) -> Self {
        Self {
            outcome: Err(error),
            applied: None,
        }
    }
}

const SHARD_COUNT: usize = 16;

/// Requests that were proposed by this member and are not applied yet, by request ID.
///
/// The decoded request is stored with its encoding, so that the apply thread does not parse this
/// member's own proposals. A matching ID is not enough, because members that share the upper 16
/// bits can generate the same one. An entry therefore matches a proposal only if all its bytes are
/// equal.
///
/// The number of requests is bounded by the maximum gap between the commit and applied indexes, by
/// the capacity of the consensus queue, and by the memory for delayed proposals.
#[derive(Debug)]
pub struct Pending {
    shards: Vec<Mutex<Shard>>,
}

#[derive(Debug, Default)]
struct Shard {
    requests: HashMap<u64, Entry>,
    /// Request IDs in start order, for timeouts. Completed ones are dropped when they reach the
    /// front.
    started: VecDeque<(Instant, u64)>,
    /// The error for new proposals once the member has stopped.
    closed: Option<api::Error>,
}

#[derive(Debug)]
struct Entry {
    proposed: Proposed,
    handoff: Handoff,
    slot: Arc<Slot<Completion>>,
}

/// The content that a log entry must have to match a pending proposal.
#[derive(Debug)]
pub enum Proposed {
    /// A request, in encoded and decoded form.
    Request(Bytes, Request),
    /// An encoded conf change.
    ConfChange(Bytes),
}

/// The waiter of an entry that is being applied.
#[derive(Debug)]
pub struct Waiter(Option<Arc<Slot<Completion>>>);

impl Waiter {
    /// Completes the request.
    pub fn complete(mut self, completion: Completion, wakes: &mut WakeBatch) {
        if let Some(slot) = self.0.take() {
            slot.complete(completion, wakes);
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        // Apply failed in the middle of the entry.
        if let Some(slot) = self.0.take() {
            slot.complete(
                Completion::unapplied(api::Error::Stopped),
                &mut WakeBatch::default(),
            );
        }
    }
}

/// Returns whether an entry contains the proposed bytes. On the leader both share the same memory.
fn is_same(entry: &Bytes, proposed: &Bytes) -> bool {
    entry.len() == proposed.len() && (entry.as_ptr() == proposed.as_ptr() || entry == proposed)
}

impl Default for Pending {
    fn default() -> Self {
        Self {
            shards: (0..SHARD_COUNT)
                .map(|_| Mutex::new(Shard::default()))
                .collect(),
        }
    }
}

impl Pending {
    fn shard(&self, id: u64) -> MutexGuard<'_, Shard> {
        self.shards[id as usize % SHARD_COUNT].lock()
    }

    /// Registers a proposal before it is submitted with `handoff`.
    pub fn register(
        &self,
        id: u64,
        proposed: Proposed,
        handoff: &Handoff,
        now: Instant,
    ) -> Wait<Completion> {
        let (slot, wait) = Slot::new();
        let mut shard = self.shard(id);
        if let Some(error) = &shard.closed {
            slot.complete(
                Completion::unapplied(error.clone()),
                &mut WakeBatch::default(),
            );
            return wait;
        }
        while let Some(&(_, oldest)) = shard.started.front() {
            if shard.requests.contains_key(&oldest) {
                break;
            }
            shard.started.pop_front();
        }
        shard.started.push_back((now, id));
        let entry = Entry {
            proposed,
            handoff: handoff.clone(),
            slot,
        };
        shard.requests.insert(id, entry);
        wait
    }

    /// Removes and returns the decoded request and the waiter, if this member proposed the entry.
    pub fn take_request(&self, id: u64, data: &Bytes) -> Option<(Request, Waiter)> {
        let mut shard = self.shard(id);
        let Place::Occupied(occupied) = shard.requests.entry(id) else {
            return None;
        };
        match &occupied.get().proposed {
            Proposed::Request(proposed, _) if is_same(data, proposed) => {}
            _ => return None,
        }
        let Entry { proposed, slot, .. } = occupied.remove();
        match proposed {
            Proposed::Request(_, request) => Some((request, Waiter(Some(slot)))),
            Proposed::ConfChange(_) => None,
        }
    }

    /// Returns whether an entry is a request that this member proposed and that is cheap to apply.
    pub fn is_short(&self, entry: &Bytes) -> bool {
        let Some(id) = api::raft_request_id(entry) else {
            return false;
        };
        match self
            .shard(id)
            .requests
            .get(&id)
            .map(|entry| &entry.proposed)
        {
            Some(Proposed::Request(proposed, request)) => {
                is_same(entry, proposed) && request.op.is_small()
            }
            _ => false,
        }
    }

    /// Removes and returns the waiter of a conf change that this member proposed.
    pub fn take_conf_change_waiter(&self, id: u64, data: &Bytes) -> Option<Waiter> {
        let mut shard = self.shard(id);
        let Place::Occupied(occupied) = shard.requests.entry(id) else {
            return None;
        };
        match &occupied.get().proposed {
            Proposed::ConfChange(proposed) if is_same(data, proposed) => {
                Some(Waiter(Some(occupied.remove().slot)))
            }
            _ => None,
        }
    }

    /// Fails a request that could not be proposed.
    pub fn reject(&self, id: u64, error: api::Error) {
        let entry = self.shard(id).requests.remove(&id);
        if let Some(entry) = entry {
            entry
                .slot
                .complete(Completion::unapplied(error), &mut WakeBatch::default());
        }
    }

    /// Fails all requests that started at least `limit` before `now`. `fail` maps a request's start
    /// time to its error.
    pub fn expire(&self, now: Instant, limit: Duration, fail: impl Fn(Instant) -> api::Error) {
        let mut wakes = WakeBatch::default();
        for shard in &self.shards {
            let mut shard = shard.lock();
            while let Some(&(started, id)) = shard.started.front() {
                if now.saturating_duration_since(started) < limit {
                    break;
                }
                shard.started.pop_front();
                if let Some(entry) = shard.requests.remove(&id) {
                    entry
                        .slot
                        .complete(Completion::unapplied(fail(started)), &mut wakes);
                }
            }
        }
    }

    /// Fails the requests that were appended or forwarded in `term`, and whose callers still wait.
    pub fn fail_taken_in(&self, term: u64, error: &api::Error) {
        let mut wakes = WakeBatch::default();
        for shard in &self.shards {
            let shard = &mut *shard.lock();
            // The order of the map would differ between two runs of a simulation.
            for (_, id) in &shard.started {
                if let Place::Occupied(entry) = shard.requests.entry(*id)
                    && entry.get().handoff.was_taken_in(term)
                {
                    let failed = Completion::unapplied(error.clone());
                    entry.remove().slot.complete(failed, &mut wakes);
                }
            }
        }
    }

    /// Returns whether the caller of a request that was appended or forwarded in `term` still waits.
    pub fn has_taken_in(&self, term: u64) -> bool {
        let is_taken = |entry: &Entry| entry.handoff.was_taken_in(term);
        let has_taken = |shard: &Mutex<Shard>| shard.lock().requests.values().any(is_taken);
        self.shards.iter().any(has_taken)
    }

    /// Visits the requests that were not appended or forwarded in `term`.
    pub fn visit_outside(&self, term: u64, mut visit: impl FnMut(&Request)) {
        for shard in &self.shards {
            let shard = shard.lock();
            for (_, id) in &shard.started {
                if let Some(entry) = shard.requests.get(id)
                    && let Proposed::Request(_, request) = &entry.proposed
                    && !entry.handoff.was_taken_in(term)
                {
                    visit(request);
                }
            }
        }
    }

    /// Returns the requests of `term` whose callers still wait and that `may_repeat` accepts, given their
    /// start, oldest first, for a second proposal. Their first copies must be unable to commit. Conf
    /// changes are left out, because they were checked against the cluster of that term.
    pub fn release_taken_in(
        &self,
        term: u64,
        may_repeat: impl Fn(Instant, &Request) -> bool,
    ) -> Vec<Proposal> {
        let mut proposals = Vec::new();
        for shard in &self.shards {
            let shard = shard.lock();
            for (started, id) in &shard.started {
                if let Some(entry) = shard.requests.get(id)
                    && let Proposed::Request(data, request) = &entry.proposed
                    && may_repeat(*started, request)
                    && entry.handoff.release(term)
                {
                    proposals.push(Proposal {
                        id: *id,
                        data: data.clone(),
                        handoff: entry.handoff.clone(),
                        term: None,
                    });
                }
            }
        }
        proposals.sort_unstable_by_key(|proposal| proposal.id);
        proposals
    }

    /// Fails all current and future requests with `error`, when the member stops.
    pub fn fail_all(&self, error: &api::Error) {
        let mut wakes = WakeBatch::default();
        for shard in &self.shards {
            let mut shard = shard.lock();
            shard.started.clear();
            shard.closed = Some(error.clone());
            for (_, entry) in shard.requests.drain() {
                entry
                    .slot
                    .complete(Completion::unapplied(error.clone()), &mut wakes);
            }
        }
    }

    /// Returns the number of requests that etcd would count as pending. That excludes conf changes,
    /// and requests that wait for a leader.
    pub fn count_submitted(&self, has_leader: bool) -> usize {
        let is_submitted = |entry: &&Entry| {
            matches!(entry.proposed, Proposed::Request(..))
                && (has_leader || entry.handoff.is_claimed())
        };
        let count =
            |shard: &Mutex<Shard>| shard.lock().requests.values().filter(is_submitted).count();
        self.shards.iter().map(count).sum()
    }
}

#[cfg(test)]
mod tests {
    use apply::Op;

    use super::*;

    fn block_on<T>(work: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .unwrap()
            .block_on(work)
    }

    /// Returns a put in encoded and decoded form.
    fn put(id: u64, key: &'static str) -> (Bytes, Request) {
        let put = api::etcdserverpb::PutRequest {
            key: key.into(),
            ..Default::default()
        };
        let request = Request {
            id,
            username: String::new(),
            auth_revision: 0,
            op: Op::Put(put),
        };
        (apply::encode(&request), request)
    }

    fn proposed(id: u64, key: &'static str) -> Proposed {
        let (data, request) = put(id, key);
        Proposed::Request(data, request)
    }

    #[test]
    fn expired_request_fails_once_and_is_removed() {
        block_on(async {
            let pending = Pending::default();
            let begin = Instant::now();
            let old = begin;
            let young = begin + Duration::from_secs(6);
            let slow = pending.register(1, proposed(1, "a"), &Handoff::default(), old);
            let _fast = pending.register(17, proposed(17, "b"), &Handoff::default(), young);
            let limit = Duration::from_secs(7);
            pending.expire(begin + limit, limit, |started| {
                assert_eq!(started, old);
                api::Error::Timeout
            });
            assert!(matches!(slow.await.outcome, Err(api::Error::Timeout)));
            assert!(pending.take_request(1, &put(1, "a").0).is_none());
            assert!(pending.take_request(17, &put(17, "b").0).is_some());
            assert_eq!(pending.count_submitted(true), 0);
        });
    }

    #[test]
    fn foreign_entry_with_same_id_does_not_complete_waiter() {
        block_on(async {
            let pending = Pending::default();
            let wait =
                pending.register(5, proposed(5, "mine"), &Handoff::default(), Instant::now());
            assert!(pending.take_request(5, &put(5, "else").0).is_none());
            assert!(pending.take_request(5, &put(5, "longer").0).is_none());
            let change = membership::Change::Remove(3).encode(5);
            let change = Bytes::from(prost::Message::encode_to_vec(&change));
            assert!(pending.take_conf_change_waiter(5, &change).is_none());
            let (request, waiter) = pending.take_request(5, &put(5, "mine").0).unwrap();
            assert_eq!(request, put(5, "mine").1);
            let completion = Completion {
                outcome: Ok(Response::Done),
                applied: None,
            };
            waiter.complete(completion, &mut WakeBatch::default());
            assert!(wait.await.outcome.is_ok());

            // A request does not match a pending conf change either.
            let wait = pending.register(
                6,
                Proposed::ConfChange(change.clone()),
                &Handoff::default(),
                Instant::now(),
            );
            assert!(pending.take_request(6, &put(6, "mine").0).is_none());
            assert!(pending.take_request(6, &change).is_none());
            assert!(pending.take_conf_change_waiter(6, &change).is_some());
            assert!(matches!(wait.await.outcome, Err(api::Error::Stopped)));
        });
    }

    #[test]
    fn proposals_fail_after_stop() {
        block_on(async {
            let pending = Pending::default();
            let before = pending.register(1, proposed(1, "a"), &Handoff::default(), Instant::now());
            pending.fail_all(&api::Error::Stopped);
            let after = pending.register(2, proposed(2, "a"), &Handoff::default(), Instant::now());
            for wait in [before, after] {
                assert!(matches!(wait.await.outcome, Err(api::Error::Stopped)));
            }
            assert_eq!(pending.count_submitted(true), 0);
        });
    }
}
