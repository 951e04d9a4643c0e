//! Requests that were proposed here and are not applied yet.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use apply::{Request, Response};
use bytes::Bytes;
use hashbrown::HashMap;
use hashbrown::hash_map::Entry as Place;

use super::waiter::{Slot, Wait, Wakes};

/// What a proposer waits for.
pub type Outcome = Result<Response, api::Error>;

/// The end of a wait.
#[derive(Debug)]
pub struct Ended {
    /// The answer.
    pub outcome: Outcome,
    /// When the entry's turn to be applied came, in the member's time, and how long that took; `None` if it never
    /// came.
    pub applied: Option<(Duration, Duration)>,
}

impl Ended {
    /// The outcome of a request that was not applied, or whose response is lost.
    pub fn unapplied(error: api::Error) -> Self {
        Self {
            outcome: Err(error),
            applied: None,
        }
    }
}

const SHARDS: usize = 16;

/// Requests that were proposed here and are not applied yet, by request id.
///
/// The decoded request waits beside its entry, so that the apply thread parses nothing that this member
/// proposed itself. An id alone proves nothing: members that share its upper 16 bits can give the same one. So an
/// entry is only taken for what was proposed here if all its bytes are the same.
///
/// The number of requests is bounded by the limit on the distance between committed and applied entries and by the
/// bound of the consensus queue.
#[derive(Debug)]
pub struct Pending {
    shards: Vec<Mutex<Shard>>,
}

#[derive(Debug, Default)]
struct Shard {
    requests: HashMap<u64, Entry>,
    /// Ids in the order of their start, for the time-outs; done ones are dropped when they get to the front.
    started: VecDeque<(Instant, u64)>,
    /// Why nobody can wait any more.
    closed: Option<api::Error>,
}

#[derive(Debug)]
struct Entry {
    proposed: Proposed,
    slot: Arc<Slot<Ended>>,
}

/// What an entry of the log must be to be the one that was proposed here.
#[derive(Debug)]
pub enum Proposed {
    /// A request, as it was encoded and decoded.
    Request(Bytes, Request),
    /// A change of the members, as it was encoded.
    Members(Bytes),
}

/// Who waits for an entry whose turn to be applied has come.
#[derive(Debug)]
pub struct Waiter(Option<Arc<Slot<Ended>>>);

impl Waiter {
    /// Ends the wait.
    pub fn answer(mut self, ended: Ended, wakes: &mut Wakes) {
        if let Some(slot) = self.0.take() {
            slot.complete(ended, wakes);
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        // The member could not go on in the middle of the entry.
        if let Some(slot) = self.0.take() {
            slot.complete(Ended::unapplied(api::Error::Stopped), &mut Wakes::default());
        }
    }
}

/// Whether an entry holds what was proposed. On the member that leads it is the same memory.
fn is_same(entry: &Bytes, proposed: &Bytes) -> bool {
    entry.len() == proposed.len() && (entry.as_ptr() == proposed.as_ptr() || entry == proposed)
}

impl Default for Pending {
    fn default() -> Self {
        Self {
            shards: (0..SHARDS).map(|_| Mutex::new(Shard::default())).collect(),
        }
    }
}

impl Pending {
    fn shard(&self, id: u64) -> MutexGuard<'_, Shard> {
        self.shards[id as usize % SHARDS]
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers what is about to be proposed.
    pub fn register(&self, id: u64, proposed: Proposed, now: Instant) -> Wait<Ended> {
        let (slot, wait) = Slot::new();
        let mut shard = self.shard(id);
        if let Some(error) = &shard.closed {
            slot.complete(Ended::unapplied(error.clone()), &mut Wakes::default());
            return wait;
        }
        while let Some(&(_, oldest)) = shard.started.front() {
            if shard.requests.contains_key(&oldest) {
                break;
            }
            shard.started.pop_front();
        }
        shard.started.push_back((now, id));
        shard.requests.insert(id, Entry { proposed, slot });
        wait
    }

    /// The decoded request of an entry that was proposed here, and who waits for its answer.
    pub fn take_request(&self, id: u64, data: &Bytes) -> Option<(Request, Waiter)> {
        let mut shard = self.shard(id);
        let Place::Occupied(place) = shard.requests.entry(id) else {
            return None;
        };
        match &place.get().proposed {
            Proposed::Request(proposed, _) if is_same(data, proposed) => {}
            _ => return None,
        }
        let Entry { proposed, slot, .. } = place.remove();
        match proposed {
            Proposed::Request(_, request) => Some((request, Waiter(Some(slot)))),
            Proposed::Members(_) => None,
        }
    }

    /// Whether an entry is a request that was proposed here and is applied in no time.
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
                is_same(entry, proposed) && request.op.is_short()
            }
            _ => false,
        }
    }

    /// Who waits for a change of the members that was proposed here.
    pub fn take_members(&self, id: u64, data: &Bytes) -> Option<Waiter> {
        let mut shard = self.shard(id);
        let Place::Occupied(place) = shard.requests.entry(id) else {
            return None;
        };
        match &place.get().proposed {
            Proposed::Members(proposed) if is_same(data, proposed) => {
                Some(Waiter(Some(place.remove().slot)))
            }
            _ => None,
        }
    }

    /// Ends the wait for what could not be proposed.
    pub fn refuse(&self, id: u64, error: api::Error) {
        let entry = self.shard(id).requests.remove(&id);
        if let Some(entry) = entry {
            entry
                .slot
                .complete(Ended::unapplied(error), &mut Wakes::default());
        }
    }

    /// Ends all waits that began more than `limit` before `now`, each with the error `fail` gives for
    /// the time it began.
    pub fn expire(&self, now: Instant, limit: Duration, fail: impl Fn(Instant) -> api::Error) {
        let mut wakes = Wakes::default();
        for shard in &self.shards {
            let mut shard = shard.lock().unwrap_or_else(PoisonError::into_inner);
            while let Some(&(started, id)) = shard.started.front() {
                if now.saturating_duration_since(started) < limit {
                    break;
                }
                shard.started.pop_front();
                if let Some(entry) = shard.requests.remove(&id) {
                    entry
                        .slot
                        .complete(Ended::unapplied(fail(started)), &mut wakes);
                }
            }
        }
    }

    /// Ends all waits with one error: the member stops.
    pub fn fail_all(&self, error: &api::Error) {
        let mut wakes = Wakes::default();
        for shard in &self.shards {
            let mut shard = shard.lock().unwrap_or_else(PoisonError::into_inner);
            shard.started.clear();
            shard.closed = Some(error.clone());
            for (_, entry) in shard.requests.drain() {
                entry
                    .slot
                    .complete(Ended::unapplied(error.clone()), &mut wakes);
            }
        }
    }

    /// How many requests wait.
    pub fn count(&self) -> usize {
        self.shards
            .iter()
            .map(|s| {
                s.lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .requests
                    .len()
            })
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use apply::Op;

    use super::*;

    fn on_a_runtime<T>(work: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .unwrap()
            .block_on(work)
    }

    /// A put as a member proposes it.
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
    fn a_request_that_took_too_long_is_answered_once_and_decoded_again_when_it_comes() {
        on_a_runtime(async {
            let (pending, begin) = (Pending::default(), Instant::now());
            let (old, young) = (begin, begin + Duration::from_secs(6));
            let slow = pending.register(1, proposed(1, "a"), old);
            let _fast = pending.register(17, proposed(17, "b"), young);
            let limit = Duration::from_secs(7);
            pending.expire(begin + limit, limit, |started| {
                assert_eq!(started, old);
                api::Error::Timeout
            });
            assert!(matches!(slow.await.outcome, Err(api::Error::Timeout)));
            assert!(pending.take_request(1, &put(1, "a").0).is_none());
            assert!(pending.take_request(17, &put(17, "b").0).is_some());
            assert_eq!(pending.count(), 0);
        });
    }

    #[test]
    fn an_entry_of_another_member_with_the_same_id_leaves_the_waiter_alone() {
        on_a_runtime(async {
            let pending = Pending::default();
            let wait = pending.register(5, proposed(5, "mine"), Instant::now());
            assert!(pending.take_request(5, &put(5, "else").0).is_none());
            assert!(pending.take_request(5, &put(5, "longer").0).is_none());
            let change = cluster::Change::Remove(3).encode(5);
            let change = Bytes::from(prost::Message::encode_to_vec(&change));
            assert!(pending.take_members(5, &change).is_none());
            let (request, waiter) = pending.take_request(5, &put(5, "mine").0).unwrap();
            assert_eq!(request, put(5, "mine").1);
            let ended = Ended {
                outcome: Ok(Response::Done),
                applied: None,
            };
            waiter.answer(ended, &mut Wakes::default());
            assert!(wait.await.outcome.is_ok());

            // The same the other way round.
            let wait = pending.register(6, Proposed::Members(change.clone()), Instant::now());
            assert!(pending.take_request(6, &put(6, "mine").0).is_none());
            assert!(pending.take_request(6, &change).is_none());
            assert!(pending.take_members(6, &change).is_some());
            assert!(matches!(wait.await.outcome, Err(api::Error::Stopped)));
        });
    }

    #[test]
    fn nobody_starts_to_wait_at_a_member_that_stops() {
        on_a_runtime(async {
            let pending = Pending::default();
            let before = pending.register(1, proposed(1, "a"), Instant::now());
            pending.fail_all(&api::Error::Stopped);
            let after = pending.register(2, proposed(2, "a"), Instant::now());
            for wait in [before, after] {
                assert!(matches!(wait.await.outcome, Err(api::Error::Stopped)));
            }
            assert_eq!(pending.count(), 0);
        });
    }
}
