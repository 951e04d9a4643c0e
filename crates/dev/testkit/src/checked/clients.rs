//! Client workloads of a checked load.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::etcdserverpb as pb;
use tonic::{Code, Status};

use super::history::{KeyState, LeaseHistory, Request, ResponseBody};
use super::worker::{Record, Worker};

/// Number of keys that all register clients write concurrently.
const REGISTER_COUNT: usize = 12;

/// Number of bank accounts.
const ACCOUNT_COUNT: usize = 6;
/// Sum of all account balances, which transfers must preserve.
const TOTAL_BALANCE: i64 = 600;

/// Returns the range end that selects all keys with `prefix`.
pub(super) fn prefix_end(prefix: &str) -> String {
    let mut end = prefix.to_owned();
    let last = end.pop().unwrap_or('/');
    end.push((last as u8 + 1) as char);
    end
}

/// Runs puts, deletes, compare-and-swaps and reads on single keys.
pub(super) async fn registers(mut worker: Worker) -> Record {
    // The last mod revision that this client saw for each key. It is often stale, so some swaps
    // fail.
    let mut known: BTreeMap<String, i64> = BTreeMap::new();
    while !worker.shared.stopped() {
        let suffix = format!("reg/{:02}", worker.rng.below(REGISTER_COUNT));
        let key = worker.shared.key(&suffix);
        let last_seen = known.get(&key).copied().unwrap_or(0);
        match worker.rng.below(100) {
            0..30 => {
                let value = worker.value("");
                let request = Request::Put {
                    key: key.clone(),
                    value,
                    lease: 0,
                };
                if let Some(response) = worker.request(request).await {
                    known.insert(key, response.revision);
                }
            }
            30..40 => {
                if worker
                    .request(Request::Delete { key: key.clone() })
                    .await
                    .is_some()
                {
                    known.insert(key, 0);
                }
            }
            40..65 => {
                let value = worker.value("");
                let request = Request::Swap {
                    expects: vec![(key.clone(), last_seen)],
                    writes: vec![(key.clone(), value)],
                };
                let response = worker.request(request).await;
                if let Some(response) = response {
                    let modified = match response.body {
                        ResponseBody::CompareFailed(current) => {
                            current.get(&key).map_or(0, |pair| pair.mod_revision)
                        }
                        _ => response.revision,
                    };
                    known.insert(key, modified);
                }
            }
            _ => {
                if let Some(pair) = worker.get(&key).await {
                    known.insert(key, pair.map_or(0, |pair| pair.mod_revision));
                }
            }
        }
        worker.pause().await;
    }
    worker.record
}

fn account(worker: &Worker, number: usize) -> String {
    worker.shared.key(&format!("bank/{number}"))
}

fn balance_of(pair: &KeyState) -> i64 {
    let text = pair.value.split(' ').next();
    text.and_then(|text| text.parse().ok())
        .unwrap_or(i64::MIN / 100)
}

/// Creates the accounts in one transaction. Returns whether that succeeded.
pub(super) async fn open_bank(worker: &mut Worker) -> bool {
    let mut is_retry = false;
    while worker.shared.now() < crate::wait::TIMEOUT {
        let request = create_accounts(worker);
        if let Some(response) = worker.request(request).await {
            // An attempt that has timed out on a busy machine may have taken effect.
            return is_retry || response.body == ResponseBody::Swapped;
        }
        is_retry = true;
    }
    false
}

fn create_accounts(worker: &mut Worker) -> Request {
    let expects = (0..ACCOUNT_COUNT).map(|number| (account(worker, number), 0));
    let expects: Vec<_> = expects.collect();
    let mut writes = Vec::new();
    for number in 0..ACCOUNT_COUNT {
        let value = worker.value(&format!("{} ", TOTAL_BALANCE / ACCOUNT_COUNT as i64));
        writes.push((account(worker, number), value));
    }
    Request::Swap { expects, writes }
}

/// Reads all accounts and records a violation if the total balance is wrong.
async fn read_accounts(
    worker: &mut Worker,
    serializable: bool,
) -> Option<BTreeMap<String, KeyState>> {
    let from = worker.shared.key("bank/");
    let request = Request::Read {
        end: prefix_end(&from),
        from,
        serializable,
        revision: 0,
    };
    let response = worker.request(request).await?;
    let ResponseBody::Read(pairs) = response.body else {
        return None;
    };
    // A lagging member may not have applied the creation of the accounts yet.
    let early = serializable && pairs.is_empty() && response.revision <= worker.shared.base;
    let sum: i64 = pairs.values().map(balance_of).sum();
    if sum != TOTAL_BALANCE && !early {
        let violation = format!("{sum} in the bank at {}: {pairs:?}", response.revision);
        worker.record.violations.push(violation);
    }
    Some(pairs)
}

/// Transfers amounts between accounts with compare-and-swap transactions.
pub(super) async fn bank(mut worker: Worker) -> Record {
    while !worker.shared.stopped() {
        let Some(pairs) = read_accounts(&mut worker, false).await else {
            continue;
        };
        let from = worker.rng.below(ACCOUNT_COUNT);
        let to = worker.rng.below(ACCOUNT_COUNT);
        let from = account(&worker, from);
        let to = account(&worker, to);
        if let (Some(left), Some(right)) = (pairs.get(&from), pairs.get(&to))
            && from != to
        {
            let amount = worker.rng.between(1, 20);
            let less = worker.value(&format!("{} ", balance_of(left) - amount));
            let more = worker.value(&format!("{} ", balance_of(right) + amount));
            let request = Request::Swap {
                expects: vec![
                    (from.clone(), left.mod_revision),
                    (to.clone(), right.mod_revision),
                ],
                writes: vec![(from, less), (to, more)],
            };
            worker.request(request).await;
        }
        worker.pause().await;
    }
    worker.record
}

/// Runs linearizable, serializable and historical range reads.
pub(super) async fn readers(mut worker: Worker) -> Record {
    let mut newest = 0;
    while !worker.shared.stopped() {
        let from = worker.shared.prefix.clone();
        match worker.rng.below(10) {
            0..3 => drop(read_accounts(&mut worker, true).await),
            3..8 => {
                let serializable = worker.rng.chance(75);
                let request = Request::Read {
                    end: prefix_end(&from),
                    from,
                    serializable,
                    revision: 0,
                };
                if let Some(response) = worker.request(request).await {
                    newest = newest.max(response.revision);
                }
            }
            _ => {
                let lowest = worker.shared.compacted.load(Ordering::SeqCst) + 1;
                let revision = worker.rng.between(lowest, newest.max(lowest));
                let request = Request::Read {
                    end: prefix_end(&from),
                    from,
                    serializable: false,
                    revision,
                };
                // No historical revision is known until a read has returned a newer one.
                if newest > lowest {
                    worker.request(request).await;
                }
            }
        }
        worker.pause().await;
    }
    worker.record
}

/// Compacts revisions that all long-lived watchers have received.
pub(super) async fn compactor(mut worker: Worker) -> Record {
    while !worker.shared.stopped() {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let watched = worker.shared.watched.iter();
        let watched = watched.map(|revision| revision.load(Ordering::SeqCst));
        let revision = watched.min().unwrap_or(0) - 200;
        if revision <= worker.shared.compacted.load(Ordering::SeqCst) + 100 {
            continue;
        }
        worker.shared.compacted.store(revision, Ordering::SeqCst);
        // Let in-flight historical reads finish first.
        tokio::time::sleep(Duration::from_millis(300)).await;
        let endpoint = worker.endpoint;
        let physical = worker.rng.chance(30);
        let call = worker.clients[endpoint].compact(revision, physical);
        let result = tokio::time::timeout(Duration::from_secs(8), call).await;
        let result = result.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")));
        if let Err(status) = result {
            worker.failed(&status).await;
        }
    }
    worker.record
}

/// Grants leases and then abandons, renews or revokes them.
pub(super) async fn leases(mut worker: Worker) -> Record {
    // A positive ID that differs between clients and runs.
    let mut id = (worker.rng.bits() >> 2) as i64 | 1;
    while !worker.shared.stopped() {
        id += 1;
        let Some(mut lease) = grant(&mut worker, id).await else {
            continue;
        };
        let request = Request::Put {
            key: lease.key.clone(),
            value: worker.value(""),
            lease: id,
        };
        let stored = worker.request(request).await.is_some();
        match worker.rng.below(3) {
            0 => {}
            1 => revoke(&mut worker, &mut lease).await,
            _ => {
                if stored {
                    keep_alive(&mut worker, &mut lease).await;
                }
                revoke(&mut worker, &mut lease).await;
            }
        }
        worker.record.leases.push(lease);
        worker.pause().await;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    worker.record
}

async fn grant(worker: &mut Worker, id: i64) -> Option<LeaseHistory> {
    let sent = worker.shared.now();
    let endpoint = worker.endpoint;
    let request = pb::LeaseGrantRequest {
        id,
        ttl: worker.rng.between(2, 4),
    };
    let call = worker.clients[endpoint].lease.lease_grant(request);
    let ttl = match with_timeout(call).await {
        Ok(response) => response.into_inner().ttl,
        Err(status) => {
            worker.failed(&status).await;
            return None;
        }
    };
    Some(LeaseHistory {
        id,
        key: worker.shared.key(&format!("lease/{id:x}")),
        ttl: Duration::from_secs(ttl as u64),
        renewed: vec![sent],
        revoked: None,
    })
}

async fn with_timeout<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let result = tokio::time::timeout(Duration::from_secs(8), call).await;
    result.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")))
}

/// Renews a lease for a while through random members. If the lease is gone, checks that its key is
/// gone too. Early expiry is detected later, from the watch events.
async fn keep_alive(worker: &mut Worker, lease: &mut LeaseHistory) {
    let renewals = 4 + worker.rng.below(20);
    for _ in 0..renewals {
        if worker.shared.stopped() {
            return;
        }
        tokio::time::sleep(lease.ttl / 5).await;
        worker.endpoint = worker.rng.below(worker.clients.len());
        match renew(worker, lease.id).await {
            Ok((sent, ttl)) if ttl > 0 => lease.renewed.push(sent),
            Ok(_) => {
                // The lease is gone, so its key must be gone too.
                if let Some(Some(pair)) = worker.get(&lease.key).await
                    && !worker.shared.old_leaders_renew
                {
                    let violation = format!("lease {lease:?} is gone, its key has {pair:?}");
                    worker.record.violations.push(violation);
                }
                return;
            }
            Err(status) => worker.failed(&status).await,
        }
    }
}

/// Sends one keep-alive on a new stream. Returns the send time and the remaining TTL.
async fn renew(worker: &mut Worker, id: i64) -> Result<(Duration, i64), Status> {
    let sent = worker.shared.now();
    let endpoint = worker.endpoint;
    let client = &mut worker.clients[endpoint].lease;
    with_timeout(async {
        // Keep the request stream open until the response arrives.
        let (sender, requests) = tokio::sync::mpsc::channel(1);
        let request = pb::LeaseKeepAliveRequest { id };
        let _ = sender.send(request).await;
        let requests = tokio_stream::wrappers::ReceiverStream::new(requests);
        let mut responses = client.lease_keep_alive(requests).await?.into_inner();
        let response = responses.message().await?;
        drop(sender);
        let response = response.ok_or_else(|| Status::unavailable("the stream ended"))?;
        Ok((sent, response.ttl))
    })
    .await
}

/// Revokes a lease and checks that its key is gone once that is acknowledged.
async fn revoke(worker: &mut Worker, lease: &mut LeaseHistory) {
    lease.revoked = Some(worker.shared.now());
    let endpoint = worker.endpoint;
    let request = pb::LeaseRevokeRequest { id: lease.id };
    let call = worker.clients[endpoint].lease.lease_revoke(request);
    match with_timeout(call).await {
        Ok(_) => {}
        // The lease may have expired, or an earlier attempt may have revoked it.
        Err(status) if status.code() == Code::NotFound => {}
        Err(status) => return worker.failed(&status).await,
    }
    if let Some(Some(pair)) = worker.get(&lease.key).await {
        let violation = format!("lease {lease:?} was revoked, its key has {pair:?}");
        worker.record.violations.push(violation);
    }
}
