//! The renewals of one keep-alive stream. They wait concurrently, and only their responses keep the
//! order of the requests.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use api::Error;
use api::etcdserverpb::{LeaseKeepAliveResponse, ResponseHeader};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use lease::{Outcome, Verdict};
use member_api::{Caller, KeepAlive, KeepAliveReply, State as _};
use peer_transport::BoxFuture;
use tokio::sync::SemaphorePermit;

use super::{Connection, Mode};
use crate::Member;

/// Maximum number of batches in flight. Further requests gather into one.
const MAX_BATCHES: usize = 64;
/// Maximum number of leases that are renewed alone at a time.
const MAX_ALONE: usize = 32;
/// Maximum time between a renewal and its response. A client counts the TTL from the response, and
/// would overestimate the life of its lease.
const MAX_AGE: Duration = Duration::from_millis(500);
/// Memory that a batch in flight uses.
const BYTES_PER_BATCH: usize = 2048;

struct Request {
    id: i64,
    /// The state before the renewal.
    header: ResponseHeader,
    /// The result, and when it was known.
    result: Option<(Result<Outcome, Error>, Instant)>,
    /// How long that result may wait for the responses before it.
    max_age: Duration,
}

impl Request {
    /// Returns the time since its lease was renewed, if it was.
    fn age(&self, now: Instant) -> Option<Duration> {
        match self.result {
            Some((Ok(Outcome::Renewed(_)), at)) => Some(now - at),
            _ => None,
        }
    }
}

/// If the first renewal is too old for its response, forgets the results of all successful ones, and
/// returns their positions.
///
/// The others then wait behind those repetitions. They may become twice as old, because on a long link
/// each repetition would otherwise cause the next.
fn forget_outdated(requests: &mut VecDeque<Request>, now: Instant) -> Vec<usize> {
    let mut forgotten = Vec::new();
    if requests
        .front()
        .is_some_and(|it| it.age(now) > Some(it.max_age))
    {
        for (at, request) in requests.iter_mut().enumerate() {
            request.max_age = 2 * MAX_AGE;
            if request.age(now).is_some() {
                request.result = None;
                forgotten.push(at);
            }
        }
    }
    forgotten
}

/// The numbers of a batch's requests, its mode and its result.
type Finished = (Vec<usize>, Mode, Result<Vec<Verdict>, Error>);

/// Implements [`KeepAlive`] for a member. Requests are numbered from the start of the stream.
pub(crate) struct Stream<'a> {
    member: &'a Member,
    caller: &'a Caller,
    leaves_if_stuck: bool,
    /// The requests without a response, and the number of the first.
    requests: VecDeque<Request>,
    first: usize,
    /// The requests for the next batch.
    unsent: Vec<usize>,
    /// The requests that wait to be renewed alone. The oldest goes first, because it holds up the
    /// responses to all others.
    left_alone: BinaryHeap<Reverse<usize>>,
    in_flight: FuturesUnordered<BoxFuture<'a, Finished>>,
    alone_in_flight: usize,
    uses_own_connection: bool,
    /// Runs while the first request waits.
    stuck_timer: Option<BoxFuture<'static, ()>>,
}

impl<'a> Stream<'a> {
    pub fn new(member: &'a Member, caller: &'a Caller, leaves_if_stuck: bool) -> Self {
        Self {
            member,
            caller,
            leaves_if_stuck,
            requests: VecDeque::new(),
            first: 0,
            unsent: Vec::new(),
            left_alone: BinaryHeap::new(),
            in_flight: FuturesUnordered::new(),
            alone_in_flight: 0,
            uses_own_connection: false,
            stuck_timer: None,
        }
    }

    fn send_waiting(&mut self) {
        if !self.unsent.is_empty() && self.in_flight.len() - self.alone_in_flight < MAX_BATCHES {
            let numbers = std::mem::take(&mut self.unsent);
            self.send(numbers, Mode::Batch, None);
        }
        while self.alone_in_flight < MAX_ALONE
            && let Some(&Reverse(number)) = self.left_alone.peek()
            && let Some((connection, permit)) = self.find_connection()
        {
            self.left_alone.pop();
            self.alone_in_flight += 1;
            if connection == Connection::Own {
                self.uses_own_connection = true;
            }
            self.send(vec![number], Mode::Alone(connection), permit);
        }
    }

    /// Returns a free connection, with its permit if it is pooled. A stream never waits for the pool,
    /// because its own connection gives it the rate that it would have with etcd.
    fn find_connection(&self) -> Option<(Connection, Option<SemaphorePermit<'a>>)> {
        if self.member.log.leader() == self.member.id {
            return Some((Connection::Unneeded, None));
        }
        if !self.uses_own_connection {
            return Some((Connection::Own, None));
        }
        let permit = self.member.leases.borrow_connection()?;
        Some((Connection::Pooled, Some(permit)))
    }

    fn send(&mut self, numbers: Vec<usize>, mode: Mode, permit: Option<SemaphorePermit<'a>>) {
        let id = |number: &usize| self.requests[number - self.first].id;
        let ids: Vec<i64> = numbers.iter().map(id).collect();
        let member = self.member;
        let caller = self.caller;
        self.in_flight.push(Box::pin(async move {
            let result = member.renew(caller, &ids, mode).await;
            drop(permit);
            (numbers, mode, result)
        }));
    }

    fn finish(&mut self, (numbers, mode, verdicts): Finished, now: Instant) {
        if let Mode::Alone(connection) = mode {
            self.alone_in_flight -= 1;
            if connection == Connection::Own {
                self.uses_own_connection = false;
            }
        }
        for (at, number) in numbers.into_iter().enumerate() {
            let request = &mut self.requests[number - self.first];
            match verdicts.as_ref().map(|verdicts| verdicts[at]) {
                Ok(Verdict::Final(outcome)) => request.result = Some((Ok(outcome), now)),
                Ok(Verdict::RenewAlone) => self.left_alone.push(Reverse(number)),
                Err(error) => request.result = Some((Err(error.clone()), now)),
            }
        }
    }

    /// Takes the first response if it is ready and recent.
    fn take_reply(&mut self, now: Instant) -> Option<KeepAliveReply> {
        for at in forget_outdated(&mut self.requests, now) {
            self.requests[at].header = self.member.header();
            self.unsent.push(self.first + at);
        }
        let Request {
            id, header, result, ..
        } = self.requests.pop_front_if(|it| it.result.is_some())?;
        self.first += 1;
        self.stuck_timer = None;
        if self.requests.is_empty() {
            // An idle stream keeps the memory for one request.
            self.requests.shrink_to(4);
            self.left_alone.shrink_to(4);
        }
        let result = result?.0.map(|outcome| LeaseKeepAliveResponse {
            header: Some(header),
            id,
            ttl: match outcome {
                Outcome::Renewed(ttl) => ttl,
                Outcome::Gone => 0,
            },
        });
        Some(KeepAliveReply { id, result })
    }

    /// Completes once the first request has waited for an election timeout and the member is stuck.
    /// A stream whose renewals succeed must stay open: its client may have no other endpoint.
    fn poll_stuck(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let member = self.member;
        while self.leaves_if_stuck {
            let timer = || member.runtime.sleep(member.limits.election_timeout);
            ready!(self.stuck_timer.get_or_insert_with(timer).poll_unpin(cx));
            self.stuck_timer = None;
            if member.is_stuck() {
                return Poll::Ready(());
            }
        }
        Poll::Pending
    }
}

impl KeepAlive for Stream<'_> {
    fn push(&mut self, id: i64) {
        self.unsent.push(self.first + self.requests.len());
        self.requests.push_back(Request {
            id,
            header: self.member.header(),
            result: None,
            max_age: MAX_AGE,
        });
    }

    fn poll_reply(&mut self, cx: &mut Context<'_>) -> Poll<KeepAliveReply> {
        let mut finished = None;
        loop {
            let now = self.member.runtime.now();
            if let Some(batch) = finished {
                self.finish(batch, now);
            }
            if let Some(reply) = self.take_reply(now) {
                return Poll::Ready(reply);
            }
            self.send_waiting();
            match self.in_flight.poll_next_unpin(cx) {
                Poll::Ready(Some(batch)) => finished = Some(batch),
                _ => break,
            }
        }
        ready!(self.poll_stuck(cx));
        // After `no leader`, Go's client would stop renewing the leases that require one.
        let id = self.requests[0].id;
        let result = Err(Error::Timeout);
        Poll::Ready(KeepAliveReply { id, result })
    }

    fn bytes(&self) -> usize {
        let per_request = size_of::<Request>() + 3 * size_of::<usize>();
        self.requests.capacity() * per_request + self.in_flight.len() * BYTES_PER_BATCH
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[allow(clippy::disallowed_methods)]
    fn repetition_on_a_long_link_does_not_cause_the_next() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let renewed = |millis| Some((Ok(Outcome::Renewed(5)), at(millis)));
        let request = |result| Request {
            id: 1,
            header: ResponseHeader::default(),
            result,
            max_age: MAX_AGE,
        };
        let mut requests = VecDeque::from([renewed(0), renewed(400), None].map(request));
        assert_eq!(forget_outdated(&mut requests, at(500)), [0; 0]);
        assert_eq!(forget_outdated(&mut requests, at(600)), [0, 1]);
        // The third renewal succeeds at once, and the repetitions take 700 ms.
        requests[2].result = renewed(600);
        requests.drain(..2);
        assert_eq!(forget_outdated(&mut requests, at(1300)), [0; 0]);
        assert_eq!(forget_outdated(&mut requests, at(1700)), [0]);
    }
}
