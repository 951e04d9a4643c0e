//! KV calls as etcd's Go client makes them: with deadlines, cancellation and retries.
//!
//! Each attempt is an operation of its own in the history, with new values, so that a log entry
//! identifies the attempt that caused it.

use std::time::Duration;

use api::{Code, Error};
use futures_util::future::{AbortHandle, Abortable};
use member::Member;
use member_api::{Caller, Entrant, State as _};
use testkit::checked::history::{Op, Request};

use super::promises::{WriteId, is_refusal};
use super::{Outcome, requests};
use crate::script::InjectedBug;
use crate::world::{Event, MS, World};

/// Choices for a call's deadline, below and above the members' request timeout.
const DEADLINES_MILLIS: [u64; 4] = [100, 500, 1000, 3000];
/// Choices for the latest time at which a caller cancels, in microseconds after the call.
const CANCEL_WINDOWS: [u64; 3] = [200, 5 * MS, 300 * MS];
/// Go's client allows 100 retries. More than these would only cost CPU time.
const MAX_RETRIES: usize = 5;
/// The pause before a retry, in microseconds.
const BACKOFF: u64 = 3 * MS;

/// A call, which may take several attempts.
#[derive(Debug)]
pub(crate) struct Call {
    request: Request,
    pub(super) began: u64,
    /// Whether it carries `client-api-version`, which allows an early refusal.
    has_version: bool,
    /// When the deadline passes or the caller cancels. The server drops the call in both cases.
    ends_at: Option<u64>,
    retries_left: usize,
}

impl Call {
    /// Describes the call to a member, if that may refuse it early.
    fn entrant(&self, now: u64) -> Option<Entrant> {
        (self.has_version && !is_local(&self.request)).then(|| Entrant {
            remaining: self.ends_at.map(|end| Duration::from_micros(end - now)),
            is_range: !self.request.is_write(),
            is_proposal: self.request.is_write(),
        })
    }
}

/// An attempt that a member is working on.
#[derive(Debug)]
pub(super) struct Attempt {
    pub call: Call,
    member: usize,
    write: Option<WriteId>,
    abort: AbortHandle,
    /// Whether the member has known a leader since the attempt began.
    had_leader: bool,
}

/// Returns whether Go's client repeats a request after this error.
fn is_retried(request: &Request, error: &Error) -> bool {
    match error.code() {
        Code::DeadlineExceeded | Code::Cancelled => true,
        Code::Unavailable => !request.is_write(),
        _ => false,
    }
}

fn is_local(request: &Request) -> bool {
    matches!(
        request,
        Request::Read {
            serializable: true,
            ..
        }
    )
}

/// Runs attempt `index` on a member. For `number`, see [`requests::send`].
async fn serve(
    member: &Member,
    caller: &Caller,
    request: &Request,
    index: usize,
    number: usize,
    entrant: Option<Entrant>,
) -> Result<Outcome, Error> {
    if let Some(entrant) = entrant {
        member.hold_or_refuse(entrant).await?;
    }
    let is_quarantined = member.is_quarantined();
    let (revision, body) = requests::send(member, caller, request, number).await?;
    Ok(if is_quarantined {
        Outcome::Leaked
    } else {
        Outcome::Response(index, revision, body)
    })
}

impl World {
    /// Begins a call on a member, if that accepts it.
    pub(super) fn request(&mut self, member: usize, request: Request) {
        let percent = self.clients.impatient_percent;
        let patience = match percent {
            Some(percent) if self.rng.chance(percent) => Some(self.draw_patience()),
            _ => self.clients.deadline,
        };
        // The other calls keep exercising the long wait for a leader.
        let has_version = self.clients.deadline.is_some()
            || percent.is_some() && self.clients.history.ops.len().is_multiple_of(2);
        let call = Call {
            request,
            began: self.now,
            has_version,
            ends_at: patience.map(|patience| self.now + patience),
            retries_left: percent.map_or(0, |_| MAX_RETRIES),
        };
        if self.accepts(member, &call.request) {
            self.attempt(member, call);
        }
    }

    fn draw_patience(&mut self) -> u64 {
        if self.rng.chance(50) {
            return self.rng.pick(&DEADLINES_MILLIS) * MS;
        }
        let window = self.rng.pick(&CANCEL_WINDOWS);
        self.rng.below(window)
    }

    fn accepts(&mut self, member: usize, request: &Request) -> bool {
        let process = self.serving(member);
        process.is_some_and(|process| is_local(request) || !process.member.is_learner())
    }

    fn attempt(&mut self, member: usize, call: Call) {
        let host = &self.hosts[member];
        let index = self.clients.history.ops.len();
        let process = host.process.as_ref().expect("the member accepts calls");
        let number = if self.injected_bug == InjectedBug::Ids {
            0
        } else {
            index
        };
        self.clients.history.ops.push(Op {
            endpoint: member,
            sent: Duration::from_micros(self.now),
            request: call.request.clone(),
            response: None,
        });
        let request = call.request.clone();
        let (abort, registration) = AbortHandle::new_pair();
        let entrant = call.entrant(self.now);
        let caller = self.client();
        process.request(|member| async move {
            let served = Abortable::new(
                serve(&member, &caller, &request, index, number, entrant),
                registration,
            );
            let result = served.await.ok()?;
            Some(result.unwrap_or_else(|error| Outcome::Failed(index, error)))
        });
        let had_leader = process.member.has_leader();
        if let Some(time) = call.ends_at {
            self.schedule(time, Event::Abandon(index));
        }
        let write = WriteId::of(&call.request, number);
        let attempt = Attempt {
            call,
            member,
            write,
            abort,
            had_leader,
        };
        self.clients.attempts.insert(index, attempt);
        self.settle(member);
    }

    /// Records that a member knows a leader, so that it may have sent the writes that it holds.
    pub(crate) fn note_leader(&mut self, member: usize) {
        for attempt in self.clients.attempts.values_mut() {
            attempt.had_leader |= attempt.member == member;
        }
    }

    /// Drops an attempt whose caller has left. A paused member notices that when it resumes.
    pub(crate) fn abandon(&mut self, index: usize) {
        let Some(attempt) = self.clients.attempts.remove(&index) else {
            return;
        };
        let member = attempt.member;
        if !self.is_awake(member) {
            self.clients.attempts.insert(index, attempt);
            return self.schedule(self.hosts[member].paused_until, Event::Abandon(index));
        }
        attempt.abort.abort();
        if !attempt.had_leader
            && let Some(write) = attempt.write
        {
            self.report.calls.withdrawn += 1;
            let reason = format!("its caller left before member {member} had a leader");
            self.clients.void_writes.insert(write, reason);
        }
        self.settle(member);
    }

    /// Ends an attempt with a member's error.
    pub(super) fn fail_attempt(&mut self, index: usize, error: &Error) {
        let Some(attempt) = self.clients.attempts.remove(&index) else {
            return;
        };
        if let Some(write) = attempt.write
            && is_refusal(error)
        {
            self.record_refusal(attempt.member, write, error);
        }
        if is_retried(&attempt.call.request, error) {
            self.schedule(
                self.now + BACKOFF,
                Event::Retry(attempt.member, attempt.call),
            );
        }
    }

    /// Ends the attempts on a member whose process has exited.
    pub(crate) fn disconnect_clients(&mut self, member: usize) {
        let attempts = self.clients.attempts.iter();
        let broken = attempts.filter_map(|(index, it)| (it.member == member).then_some(*index));
        let error = Error::other(Code::Unavailable, "connection reset");
        for index in broken.collect::<Vec<_>>() {
            self.fail_attempt(index, &error);
        }
    }

    /// Repeats a call on the next member after `previous` that accepts it.
    pub(crate) fn retry(&mut self, previous: usize, mut call: Call) {
        let is_over = call.retries_left == 0 || call.ends_at.is_some_and(|end| end <= self.now);
        if is_over || self.clients.impatient_percent.is_none() {
            return;
        }
        let count = self.hosts.len();
        let mut members = (1..=count).map(|offset| (previous + offset) % count);
        let Some(member) = members.find(|member| self.accepts(*member, &call.request)) else {
            return;
        };
        match &mut call.request {
            Request::Put { value, .. } => *value = self.value(),
            Request::Swap { writes, .. } => {
                for (_, value) in writes {
                    *value = self.value();
                }
            }
            Request::Delete { .. } | Request::Read { .. } => {}
        }
        call.retries_left -= 1;
        self.report.calls.retried += 1;
        self.attempt(member, call);
    }
}
