//! Simulated clients: requests to members, and the recorded responses.

use std::collections::BTreeMap;
use std::time::Duration;

use api::etcdserverpb as pb;
use member::Member;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request as OpRequest;
use pb::response_op::Response as OpResponse;
use service::{Caller, Kv as _, Lease as _, State as _};
use testkit::checked::history::{
    self, History, KeyState, LeaseHistory, Request, Response, ResponseBody,
};

use crate::script::InjectedBug;
use crate::world::{Event, MS, World};

/// The start and exclusive end of the key range that reads cover.
const KEY_RANGE: [&str; 2] = ["k", "l"];
/// Interval between two renewals of a lease, in microseconds.
const RENEW_INTERVAL: u64 = 250 * MS;

/// A successful response to a client.
#[derive(Debug)]
pub enum Outcome {
    /// A KV response: the operation's index in the history, the header revision and the body.
    Response(usize, i64, ResponseBody),
    /// A lease grant: the lease ID, the TTL and the time at which the request was sent.
    Granted(i64, i64, u64),
    /// A lease renewal: the lease ID and the time at which the request was sent.
    Renewed(i64, u64),
    /// A member served a request that arrived after it was quarantined.
    Leaked,
}

/// The combined state of all clients.
#[derive(Debug, Default)]
pub struct Clients {
    /// All requests and responses.
    pub history: History,
    /// The latest mod revision of each key that any client has seen.
    modified: BTreeMap<String, i64>,
    /// The highest revision that any client has seen.
    pub revision: i64,
    /// The highest revision at which a compaction was requested.
    compacted: i64,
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
        let (key, value) = (key(number), self.value() + &".".repeat(padding));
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

    fn request(&mut self, member: usize, request: Request) {
        let sent = Duration::from_micros(self.now);
        let index = self.clients.history.ops.len();
        let number = if self.injected_bug == InjectedBug::Ids {
            0
        } else {
            index
        };
        let Some(process) = self.serving(member) else {
            return;
        };
        let is_local = matches!(
            request,
            Request::Read {
                serializable: true,
                ..
            }
        );
        if process.member.is_learner() && !is_local {
            return;
        }
        let (to_send, is_quarantined) = (request.clone(), process.member.is_quarantined());
        process.request(|member| async move {
            let (revision, body) = send(&member, &to_send, number).await.ok()?;
            Some(if is_quarantined {
                Outcome::Leaked
            } else {
                Outcome::Response(index, revision, body)
            })
        });
        self.clients.history.ops.push(history::Op {
            endpoint: member,
            sent,
            request,
            response: None,
        });
        self.settle(member);
    }

    /// Grants a lease, attaches a key to it and renews it for `renew_millis` milliseconds.
    pub fn send_lease_grant(&mut self, member: usize, ttl: i64, renew_millis: u64) {
        let now = self.now;
        let lease = self.clients.leases + 1;
        let Some(process) = self.serving(member) else {
            return;
        };
        let request = pb::LeaseGrantRequest { ttl, id: lease };
        process.request(|member| async move {
            let granted = member.lease_grant(&Caller::Anonymous, request).await.ok()?;
            Some(Outcome::Granted(lease, granted.ttl, now))
        });
        self.clients.leases = lease;
        self.schedule(
            now + RENEW_INTERVAL,
            Event::Renew {
                lease,
                until: now + renew_millis * MS,
            },
        );
        self.settle(member);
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

    /// Renews a lease through a random member, which forwards the request to the leader that it
    /// knows.
    pub fn renew(&mut self, lease: i64, until: u64) {
        if self.now > until {
            return;
        }
        self.schedule(self.now + RENEW_INTERVAL, Event::Renew { lease, until });
        let (target, now) = (self.rng.below(self.hosts.len()), self.now);
        let Some(process) = self.serving(target).filter(|process| process.is_healthy()) else {
            return;
        };
        let at = process.now();
        process.request(|member| async move {
            let ttl = match member.lease_renew_now(lease, at) {
                Some(ttl) => ttl,
                None => member.lease_renew(&Caller::Anonymous, lease).await.ok()?,
            };
            (ttl > 0).then_some(Outcome::Renewed(lease, now))
        });
        self.settle(target);
    }

    /// Delivers a response from `member` to its client.
    pub fn respond(&mut self, member: usize, outcome: Outcome) {
        match outcome {
            Outcome::Response(index, revision, body) => {
                let at = Duration::from_micros(self.now);
                self.clients
                    .record_response(index, Response { at, revision, body });
            }
            Outcome::Granted(lease, ttl, sent) => {
                let key = format!("lease/{lease}");
                self.clients.history.leases.push(LeaseHistory {
                    id: lease,
                    key: key.clone(),
                    // Members' clocks may run slightly faster than simulated time.
                    ttl: Duration::from_millis(ttl as u64 * 999),
                    renewed: vec![Duration::from_micros(sent)],
                    revoked: None,
                });
                self.send_put(member, key, lease);
            }
            Outcome::Renewed(lease, sent) => {
                let mut histories = self.clients.history.leases.iter_mut();
                if let Some(history) = histories.find(|history| history.id == lease) {
                    history.renewed.push(Duration::from_micros(sent));
                }
            }
            Outcome::Leaked => self.oracle.report_violation(format!(
                "member {member} serves data while it is quarantined"
            )),
        }
    }
}

/// Sends a request and returns the header revision and the response body.
///
/// A unique `number` makes the encoded request unique. Members that use the same request IDs can
/// tell requests apart only by their bytes.
async fn send(
    member: &Member,
    operation: &Request,
    number: usize,
) -> Result<(i64, ResponseBody), api::Error> {
    let (caller, pair) = (&Caller::Anonymous, |kv: &api::RawKv| {
        KeyState::from_kv(kv).1
    });
    let (header, body) = match operation {
        Request::Put { key, value, lease } => {
            let request = pb::PutRequest {
                lease: *lease,
                prev_kv: true,
                ..put(key, value)
            };
            let response = member.put(caller, request).await?;
            (
                response.header,
                ResponseBody::Put(response.prev_kv.as_ref().map(pair)),
            )
        }
        Request::Delete { key } => {
            let request = pb::DeleteRangeRequest {
                key: key.clone().into(),
                // This range contains no other key.
                range_end: format!("{key}\0{number}").into(),
                prev_kv: true,
            };
            let response = member.delete_range(caller, request).await?;
            (
                response.header,
                ResponseBody::Deleted(response.prev_kvs.first().map(pair)),
            )
        }
        Request::Swap { expects, writes } => {
            let response = member.txn(caller, swap(expects, writes)).await?;
            (response.header, swapped(&response))
        }
        Request::Read {
            from,
            end,
            serializable,
            revision,
        } => {
            let request = pb::RangeRequest {
                serializable: *serializable,
                revision: *revision,
                ..range(from, end)
            };
            let response = member.range(caller, request).await?;
            (
                response.header,
                ResponseBody::Read(response.kvs.iter().map(KeyState::from_kv).collect()),
            )
        }
    };
    Ok((header.unwrap_or_default().revision, body))
}

fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..Default::default()
    }
}

fn swap(expects: &[(String, i64)], writes: &[(String, String)]) -> pb::TxnRequest {
    let write =
        |(key, value): &(String, String)| request_op(OpRequest::RequestPut(put(key, value)));
    let read = |(key, _): &(String, i64)| request_op(OpRequest::RequestRange(range(key, "")));
    let compare = |expected| [unchanged(expected), has_no_lease(expected)];
    pb::TxnRequest {
        compare: expects.iter().flat_map(compare).collect(),
        success: writes.iter().map(write).collect(),
        failure: expects.iter().map(read).collect(),
    }
}

fn swapped(response: &pb::TxnResponse) -> ResponseBody {
    if response.succeeded {
        return ResponseBody::Swapped;
    }
    let ranges = response
        .responses
        .iter()
        .filter_map(|op| match &op.response {
            Some(OpResponse::ResponseRange(range)) => Some(&range.kvs),
            _ => None,
        });
    ResponseBody::CompareFailed(ranges.flatten().map(KeyState::from_kv).collect())
}

fn range(from: &str, end: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: from.to_owned().into(),
        range_end: end.to_owned().into(),
        ..Default::default()
    }
}

fn request_op(request: OpRequest) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(request),
    }
}

fn unchanged((key, modified): &(String, i64)) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Mod as i32,
        key: key.clone().into(),
        target_union: Some(TargetUnion::ModRevision(*modified)),
        ..Default::default()
    }
}

/// Returns a compare that always holds for swapped keys, but that needs the stored record. No
/// member can apply the transaction without reading it.
fn has_no_lease((key, _): &(String, i64)) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Lease as i32,
        key: key.clone().into(),
        target_union: Some(TargetUnion::Lease(0)),
        ..Default::default()
    }
}
