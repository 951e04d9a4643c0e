//! Clients: what they ask members, and what they are told.

use std::collections::BTreeMap;
use std::time::Duration;

use api::etcdserverpb as pb;
use member::Member;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request as Asked;
use pb::response_op::Response as Told;
use service::{Caller, Kv as _, Lease as _, State as _};
use testkit::checked::history::{self, Answer, Ask, Got, History, LeaseLife, Pair};

use crate::script::Broken;
use crate::world::{Event, MS, World};

/// First of the keys that all reads are about, and the end behind the last.
const KEYS: [&str; 2] = ["k", "l"];
/// Pause between two renewals of a lease.
const RENEW: u64 = 250 * MS;

/// A successful response to a client.
#[derive(Debug)]
pub enum Outcome {
    /// To the operation at this place in the history, with the revision in its header.
    Response(usize, i64, Got),
    /// A lease was granted with this time to live. The request was sent at the given time.
    Granted(i64, i64, u64),
    /// A lease was renewed. The request was sent at the given time.
    Renewed(i64, u64),
    /// A member that was quarantined before the request has served it.
    Leaked,
}

/// What all clients know together.
#[derive(Debug, Default)]
pub struct Clients {
    /// What was asked and told.
    pub history: History,
    /// When each key was last changed, as far as anybody was told.
    modified: BTreeMap<String, i64>,
    /// The highest revision anybody was told of.
    pub revision: i64,
    /// The highest revision that a compaction was asked for.
    compacted: i64,
    values: u64,
    leases: i64,
}

impl Clients {
    /// Requests with an answer.
    pub fn answered(&self) -> usize {
        let ops = self.history.ops.iter();
        ops.filter(|op| op.answer.is_some()).count()
    }

    fn learn(&mut self, place: usize, answer: Answer) {
        self.revision = self.revision.max(answer.revision);
        let op = &mut self.history.ops[place];
        for (key, _) in op.ask.writes() {
            self.modified.insert(key.to_owned(), answer.revision);
        }
        let (Got::Read(pairs) | Got::Refused(pairs)) = &answer.got else {
            op.answer = Some(answer);
            return;
        };
        for (key, pair) in pairs {
            let known = self.modified.entry(key.clone()).or_default();
            *known = pair.modified.max(*known);
        }
        op.answer = Some(answer);
    }
}

fn key(number: u64) -> String {
    format!("{}{number}", KEYS[0])
}

impl World {
    /// A value that nobody else writes, ever. Longer ones fill the log.
    fn value(&mut self) -> String {
        self.clients.values += 1;
        let fill = ".".repeat(self.dice.below(300));
        format!("v{}{fill}", self.clients.values)
    }

    /// Stores something.
    pub fn ask_put(&mut self, member: usize, key: String, lease: i64) {
        let value = self.value();
        self.ask(member, Ask::Put { key, value, lease });
    }

    pub fn ask_put_number(&mut self, member: usize, number: u64) {
        self.ask_put(member, key(number), 0);
    }

    pub fn ask_delete(&mut self, member: usize, number: u64) {
        let key = key(number);
        self.ask(member, Ask::Delete { key });
    }

    pub fn ask_swap(&mut self, member: usize, mut numbers: Vec<u64>) {
        numbers.dedup();
        let keys: Vec<String> = numbers.into_iter().map(key).collect();
        let known = |key: &String| self.clients.modified.get(key).copied().unwrap_or(0);
        let expects = keys.iter().map(|key| (key.clone(), known(key))).collect();
        let writes = keys.into_iter().map(|key| (key, self.value())).collect();
        self.ask(member, Ask::Swap { expects, writes });
    }

    /// Reads all keys; `ago` revisions ago, if that is not 0.
    pub fn ask_read(&mut self, member: usize, serializable: bool, ago: i64) {
        let revision = self.clients.revision - ago;
        if ago > 0 && revision <= self.clients.compacted.max(1) {
            return;
        }
        let ask = Ask::Read {
            from: KEYS[0].to_owned(),
            end: KEYS[1].to_owned(),
            serializable,
            revision: if ago > 0 { revision } else { 0 },
        };
        self.ask(member, ask);
    }

    fn ask(&mut self, member: usize, ask: Ask) {
        let sent = Duration::from_micros(self.now);
        let place = self.clients.history.ops.len();
        let number = if self.broken == Broken::Ids { 0 } else { place };
        let Some(process) = self.serving(member) else {
            return;
        };
        let is_local = matches!(
            ask,
            Ask::Read {
                serializable: true,
                ..
            }
        );
        if process.member.is_learner() && !is_local {
            return;
        }
        let (request, is_quarantined) = (ask.clone(), process.member.is_quarantined());
        process.request(|member| async move {
            let (revision, got) = send(&member, &request, number).await.ok()?;
            Some(if is_quarantined {
                Outcome::Leaked
            } else {
                Outcome::Response(place, revision, got)
            })
        });
        self.clients.history.ops.push(history::Op {
            endpoint: member,
            sent,
            ask,
            answer: None,
        });
        self.settle(member);
    }

    /// Grants a lease that is renewed for some time, and attaches a key to it.
    pub fn ask_lease(&mut self, member: usize, ttl: i64, renewed: u64) {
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
        self.plan(
            now + RENEW,
            Event::Renew {
                lease,
                until: now + renewed * MS,
            },
        );
        self.settle(member);
    }

    /// Forgets what no watcher needs any more.
    pub fn ask_compaction(&mut self, member: usize) {
        let needed = self.watchers.iter().map(|watcher| watcher.known).min();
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

    /// A client renews its lease at any member, which forwards that to the member it takes for the leader.
    pub fn renew(&mut self, lease: i64, until: u64) {
        if self.now > until {
            return;
        }
        self.plan(self.now + RENEW, Event::Renew { lease, until });
        let (asked, now) = (self.dice.below(self.hosts.len()), self.now);
        let Some(process) = self.serving(asked).filter(|process| process.is_healthy()) else {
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
        self.settle(asked);
    }

    /// A client gets a response from `member`.
    pub fn respond(&mut self, member: usize, outcome: Outcome) {
        match outcome {
            Outcome::Response(place, revision, got) => {
                let at = Duration::from_micros(self.now);
                self.clients.learn(place, Answer { at, revision, got });
            }
            Outcome::Granted(lease, ttl, sent) => {
                let key = format!("lease/{lease}");
                self.clients.history.leases.push(LeaseLife {
                    id: lease,
                    key: key.clone(),
                    // Clocks of members may go a little faster than ours.
                    ttl: Duration::from_millis(ttl as u64 * 999),
                    renewed: vec![Duration::from_micros(sent)],
                    revoked: None,
                });
                self.ask_put(member, key, lease);
            }
            Outcome::Renewed(lease, sent) => {
                let mut lives = self.clients.history.leases.iter_mut();
                if let Some(life) = lives.find(|life| life.id == lease) {
                    life.renewed.push(Duration::from_micros(sent));
                }
            }
            Outcome::Leaked => self.witness.accuse(format!(
                "member {member} serves data while it is quarantined"
            )),
        }
    }
}

/// Sends a request; returns the revision and the rest of the response. With a number of its own, the request's bytes are those
/// of no other: members that use the same ids tell requests apart by nothing else.
async fn send(member: &Member, ask: &Ask, number: usize) -> Result<(i64, Got), api::Error> {
    let (caller, pair) = (&Caller::Anonymous, |kv: &api::RawKv| Pair::of(kv).1);
    let (header, got) = match ask {
        Ask::Put { key, value, lease } => {
            let request = pb::PutRequest {
                lease: *lease,
                prev_kv: true,
                ..put(key, value)
            };
            let response = member.put(caller, request).await?;
            (
                response.header,
                Got::Put(response.prev_kv.as_ref().map(pair)),
            )
        }
        Ask::Delete { key } => {
            let request = pb::DeleteRangeRequest {
                key: key.clone().into(),
                // No other key lies in between.
                range_end: format!("{key}\0{number}").into(),
                prev_kv: true,
            };
            let response = member.delete_range(caller, request).await?;
            (
                response.header,
                Got::Deleted(response.prev_kvs.first().map(pair)),
            )
        }
        Ask::Swap { expects, writes } => {
            let response = member.txn(caller, swap(expects, writes)).await?;
            (response.header, swapped(&response))
        }
        Ask::Read {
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
                Got::Read(response.kvs.iter().map(Pair::of).collect()),
            )
        }
    };
    Ok((header.unwrap_or_default().revision, got))
}

fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..Default::default()
    }
}

fn swap(expects: &[(String, i64)], writes: &[(String, String)]) -> pb::TxnRequest {
    let write = |(key, value): &(String, String)| operation(Asked::RequestPut(put(key, value)));
    let read = |(key, _): &(String, i64)| operation(Asked::RequestRange(range(key, "")));
    let compare = |expected| [unchanged(expected), has_no_lease(expected)];
    pb::TxnRequest {
        compare: expects.iter().flat_map(compare).collect(),
        success: writes.iter().map(write).collect(),
        failure: expects.iter().map(read).collect(),
    }
}

fn swapped(response: &pb::TxnResponse) -> Got {
    if response.succeeded {
        return Got::Swapped;
    }
    let ranges = response
        .responses
        .iter()
        .filter_map(|op| match &op.response {
            Some(Told::ResponseRange(range)) => Some(&range.kvs),
            _ => None,
        });
    Got::Refused(ranges.flatten().map(Pair::of).collect())
}

fn range(from: &str, end: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: from.to_owned().into(),
        range_end: end.to_owned().into(),
        ..Default::default()
    }
}

fn operation(request: Asked) -> pb::RequestOp {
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

/// Always true for the keys that are swapped, but only the record can tell: no member can apply the transaction without it.
fn has_no_lease((key, _): &(String, i64)) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Lease as i32,
        key: key.clone().into(),
        target_union: Some(TargetUnion::Lease(0)),
        ..Default::default()
    }
}
