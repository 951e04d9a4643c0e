//! The keys that an abandoned write of `make-mirror` may still change, and when to repair them.

use std::collections::BTreeMap;
use std::time::Duration;

use api::etcdserverpb::request_op::Request;
use bytes::Bytes;
use tokio::time::Instant;

/// How long an abandoned attempt is expected to arrive. Linux retransmits for about as long.
const MAX_DELAY: Duration = Duration::from_mins(15);
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_mins(1);

/// Which later changes of a key an abandoned attempt can undo.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Risk {
    Deletion,
    AnyChange,
}

#[derive(Default)]
pub(super) struct Doubts(BTreeMap<Bytes, Doubt>);

struct Doubt {
    risk: Risk,
    end: Instant,
    /// The key's latest change, if the attempt can undo it.
    change: Option<Request>,
    /// When to repeat the change, or else to forget the doubt.
    due: Instant,
    pause: Duration,
}

impl Doubts {
    /// Notes an abandoned attempt to change a key.
    pub(super) fn add(&mut self, name: &Bytes, risk: Risk, now: Instant) {
        let end = now + MAX_DELAY;
        let doubt = self.0.entry(name.clone()).or_insert(Doubt {
            risk,
            end,
            change: None,
            due: end,
            pause: MIN_PAUSE,
        });
        doubt.risk = doubt.risk.max(risk);
        doubt.end = end;
    }

    /// Notes a new change of the source.
    pub(super) fn note(&mut self, name: &Bytes, change: &Request, now: Instant) {
        if let Some(doubt) = self.0.get_mut(name) {
            let is_at_risk = doubt.risk == Risk::AnyChange || !is_put(change);
            doubt.change = is_at_risk.then(|| change.clone());
            doubt.pause = MIN_PAUSE;
            doubt.due = doubt.due.min(now + MIN_PAUSE);
        }
    }

    /// Returns when [`Self::take_due`] has work next.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.0.values().map(|doubt| doubt.due).min()
    }

    /// Advances the doubt that is due first, and returns its change to repeat.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<Request> {
        let (name, doubt) = self.0.iter_mut().min_by_key(|(_, doubt)| doubt.due)?;
        if now >= doubt.end {
            let name = name.clone();
            return self.0.remove(&name)?.change;
        }
        doubt.pause = match &doubt.change {
            None => MAX_DELAY,
            // Watchers see each repeated put, but not the deletion of an absent key.
            Some(change) if is_put(change) => MAX_PAUSE.min(doubt.pause * 2),
            Some(_) => MIN_PAUSE,
        };
        doubt.due = doubt.end.min(now + doubt.pause);
        doubt.change.clone()
    }
}

pub(super) const fn is_put(change: &Request) -> bool {
    matches!(change, Request::RequestPut(_))
}

#[cfg(test)]
mod tests {
    use api::etcdserverpb::{DeleteRangeRequest, PutRequest};

    use super::*;

    /// Returns the seconds after an abandoned attempt at which a change is repeated.
    fn repetitions(risk: Risk, changes: &[&Request]) -> Vec<u64> {
        let (name, start) = (Bytes::from("key"), Instant::now());
        let mut doubts = Doubts::default();
        doubts.add(&name, risk, start);
        for change in changes {
            doubts.note(&name, change, start);
        }
        let mut seconds = Vec::new();
        while let Some(now) = doubts.next_due() {
            if let Some(change) = doubts.take_due(now) {
                assert_eq!(Some(&&change), changes.last());
                seconds.push((now - start).as_secs());
            }
        }
        seconds
    }

    #[test]
    fn only_the_latest_change_at_risk_is_repeated_until_the_doubt_ends() {
        let put = Request::RequestPut(PutRequest::default());
        let delete = Request::RequestDeleteRange(DeleteRangeRequest::default());
        assert!(repetitions(Risk::AnyChange, &[]).is_empty());
        assert!(repetitions(Risk::Deletion, &[&delete, &put]).is_empty());
        let deletions = repetitions(Risk::Deletion, &[&put, &delete]);
        assert_eq!(deletions, Vec::from_iter(1..=900));
        let puts = repetitions(Risk::AnyChange, &[&delete, &put]);
        assert_eq!(puts[..7], [1, 3, 7, 15, 31, 63, 123]);
        assert_eq!(puts.last(), Some(&900));
    }
}
