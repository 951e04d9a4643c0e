//! Simulated clients: requests to members, and the recorded responses.

mod calls;
mod leases;
mod promises;
mod requests;

use std::collections::BTreeMap;
use std::panic::Location;
use std::time::Duration;

use api::etcdserverpb as pb;
use member_api::Kv as _;
use testkit::checked::history::{History, Request, Response, ResponseBody};

use calls::Attempt;
pub(crate) use calls::Call;
pub(crate) use leases::BURST_TTL_MILLIS;
use promises::WriteId;

use crate::access::Verdict;
use crate::oracle::hash;
use crate::world::World;

/// The start and exclusive end of the key range that reads cover.
const KEY_RANGE: [&str; 2] = ["k", "l"];

/// The end of a call.
#[derive(Debug)]
pub enum Outcome {
    /// A KV response: the operation's index in the history, the header revision and the body.
    Response(usize, i64, ResponseBody),
    /// The error of the KV operation with this index.
    Failed(usize, api::Error),
    /// A lease grant: the lease ID, the TTL and the time at which the request was sent.
    Granted(i64, i64, u64),
    /// The refusal to grant this lease.
    GrantRefused(i64, api::Error),
    /// A lease renewal: the lease ID and the time at which the request was sent.
    Renewed(i64, u64),
    /// A member served a request that arrived after it was quarantined.
    Leaked,
    /// A requested backup succeeded with the first revision, although the second preceded the call.
    StaleBackup(i64, i64),
    /// The guest with this number has lost its permissions.
    Revoked(u64),
    /// The result of a request by the intruder with this number.
    Judged(u64, Verdict),
    /// A call that was made at this place has outlasted all timeouts.
    Hung(&'static Location<'static>),
}

/// How often calls took the less usual paths.
#[derive(Clone, Copy, Debug, Default)]
pub struct CallCounts {
    /// Writes that a member refused.
    pub refused: usize,
    /// Writes whose caller left before their member had a leader.
    pub withdrawn: usize,
    /// Attempts after a call's first.
    pub retried: usize,
    /// Anonymous requests that were denied.
    pub denied_anonymous: usize,
    /// Requests of guests that were denied.
    pub denied_guests: usize,
    /// Requests of guests that were served.
    pub served_guests: usize,
}

/// The combined state of all clients.
#[derive(Debug, Default)]
pub struct Clients {
    /// All requests and responses.
    pub history: History,
    /// If set, all KV calls have this deadline, in microseconds, and accept early refusals.
    pub deadline: Option<u64>,
    /// The times at which the successful KV calls began.
    pub served_calls: Vec<u64>,
    /// The latest mod revision of each key that any client has seen.
    modified: BTreeMap<String, i64>,
    /// The highest revision that any client has seen.
    pub revision: i64,
    /// The highest revision at which a compaction was requested.
    compacted: i64,
    /// The share of calls with a deadline or a cancellation. If `None`, no call is retried either.
    pub impatient_percent: Option<usize>,
    /// The attempts in progress, by their index in the history.
    attempts: BTreeMap<usize, Attempt>,
    /// The writes that must never apply, each with the reason.
    void_writes: BTreeMap<WriteId, String>,
    values: u64,
    leases: i64,
}

impl Clients {
    /// Returns the number of requests that received a response.
    pub fn completed(&self) -> usize {
        let ops = self.history.ops.iter();
        ops.filter(|op| op.response.is_some()).count()
    }

    fn record_response(&mut self, index: usize, response: Response) {
        let attempt = self.attempts.remove(&index);
        self.served_calls.extend(attempt.map(|it| it.call.began));
        self.revision = self.revision.max(response.revision);
        let op = &mut self.history.ops[index];
        for (key, _) in op.request.writes() {
            self.modified.insert(key.to_owned(), response.revision);
        }
        let (ResponseBody::Read(pairs) | ResponseBody::CompareFailed(pairs)) = &response.body
        else {
            op.response = Some(response);
            return;
        };
        for (key, pair) in pairs {
            let known = self.modified.entry(key.clone()).or_default();
            *known = pair.mod_revision.max(*known);
        }
        op.response = Some(response);
    }
}

fn key(number: u64) -> String {
    format!("{}{number}", KEY_RANGE[0])
}

impl World {
    /// Returns a unique value. Random padding helps to fill the log.
    fn value(&mut self) -> String {
        self.clients.values += 1;
        let fill = ".".repeat(self.rng.below(300));
        format!("v{}{fill}", self.clients.values)
    }

    /// Sends a put of a unique value.
    pub fn send_put(&mut self, member: usize, key: String, lease: i64) {
        let value = self.value();
        self.request(member, Request::Put { key, value, lease });
    }

    pub fn send_numbered_put(&mut self, member: usize, number: u64) {
        self.send_put(member, key(number), 0);
    }

    /// Sends a put whose value is longer than usual by `padding` bytes.
    pub fn send_padded_put(&mut self, member: usize, number: u64, padding: usize) {
        let key = key(number);
        let value = self.value() + &".".repeat(padding);
        self.request(
            member,
            Request::Put {
                key,
                value,
                lease: 0,
            },
        );
    }

    pub fn send_delete(&mut self, member: usize, number: u64) {
        let key = key(number);
        self.request(member, Request::Delete { key });
    }

    pub fn send_swap(&mut self, member: usize, mut numbers: Vec<u64>) {
        numbers.dedup();
        let keys: Vec<String> = numbers.into_iter().map(key).collect();
        let known = |key: &String| self.clients.modified.get(key).copied().unwrap_or(0);
        let expects = keys.iter().map(|key| (key.clone(), known(key))).collect();
        let writes = keys.into_iter().map(|key| (key, self.value())).collect();
        self.request(member, Request::Swap { expects, writes });
    }

    /// Sends a read of all keys, `ago` revisions in the past, or at the latest revision if that is
    /// 0.
    pub fn send_read(&mut self, member: usize, serializable: bool, ago: i64) {
        let revision = self.clients.revision - ago;
        if ago > 0 && revision <= self.clients.compacted.max(1) {
            return;
        }
        let request = Request::Read {
            from: KEY_RANGE[0].to_owned(),
            end: KEY_RANGE[1].to_owned(),
            serializable,
            revision: if ago > 0 { revision } else { 0 },
        };
        self.request(member, request);
    }

    /// Compacts the revisions that no watcher needs any more.
    pub fn send_compaction(&mut self, member: usize) {
        let needed = self.watchers.iter().map(|watcher| watcher.delivered).min();
        let revision = needed.unwrap_or(0).min(self.clients.revision);
        if revision <= self.clients.compacted {
            return;
        }
        let Some(process) = self.serving(member) else {
            return;
        };
        let request = pb::CompactionRequest {
            revision,
            physical: false,
        };
        process.request(|member| async move { member.compact(request).await.ok().and(None) });
        self.clients.compacted = revision;
        self.settle(member);
    }

    /// Delivers a response from `member` to its client.
    pub fn respond(&mut self, member: usize, outcome: Outcome) {
        self.add_to_trace(hash(format!("{member} {outcome:?}").as_bytes()));
        match outcome {
            Outcome::Response(index, revision, body) => {
                let at = Duration::from_micros(self.now);
                self.clients
                    .record_response(index, Response { at, revision, body });
            }
            Outcome::Failed(index, error) => self.fail_attempt(index, &error),
            Outcome::Granted(lease, ttl, sent) => self.record_grant(member, lease, ttl, sent),
            Outcome::GrantRefused(lease, error) => {
                self.record_refusal(member, WriteId::Grant(lease), &error);
            }
            Outcome::Renewed(lease, sent) => self.record_renewal(lease, sent),
            Outcome::StaleBackup(saved, due) => self.oracle.report_violation(format!(
                "a backup that was requested after revision {due} ends at {saved}"
            )),
            Outcome::Revoked(guest) => self.record_revocation(guest),
            Outcome::Judged(intruder, verdict) => self.record_verdict(member, intruder, &verdict),
            Outcome::Hung(origin) => self.oracle.report_violation(format!(
                "a call from {origin} does not end on member {member}: {}",
                self.describe()
            )),
            Outcome::Leaked => self.oracle.report_violation(format!(
                "member {member} serves data while it is quarantined"
            )),
        }
    }
}
