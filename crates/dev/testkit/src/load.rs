//! Durability load: records acknowledged writes and checks that none is lost.
//!
//! Each writer owns its keys, so the history of a key is sequential: value n is written only after
//! write n − 1 was acknowledged or failed. After a crash:
//!
//! * each key must hold the last acknowledged value, or a later one whose response was lost;
//! * two keys that are only ever written together must agree;
//! * the revision must not be lower than any that a write or read returned.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use api::etcdserverpb::request_op::Request as Op;
use api::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest,
};
use tokio::task::JoinSet;

use crate::grpc::Clients;

/// One key's history as its writer knows it.
#[derive(Clone, Debug, Default)]
pub struct KeyHistory {
    /// The sequence number and revision of the last acknowledged write.
    acknowledged: Option<(u64, i64)>,
    /// Whether the last acknowledged write was a delete.
    deleted: bool,
    /// The sequence number of the last write sent.
    sent: u64,
    /// The sequence number of the last delete sent; 0 if none. Failed puts can follow it.
    sent_delete: u64,
}

/// The combined record of all writers.
#[derive(Debug, Default)]
pub struct Ledger {
    keys: BTreeMap<String, KeyHistory>,
    pairs: BTreeMap<String, KeyHistory>,
    /// The highest revision seen in any response.
    highest: i64,
    /// Number of acknowledged writes.
    pub writes: u64,
}

/// A running load on one server.
#[derive(Debug)]
pub struct Load {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    tasks: JoinSet<WriterLedger>,
}

/// Client counts and data sizes of a load.
#[derive(Clone, Copy, Debug)]
pub struct LoadConfig {
    /// Number of clients that put and delete single keys.
    pub writers: usize,
    /// Number of clients that write pairs of keys in transactions.
    pub pair_writers: usize,
    /// Number of clients that read and check that the revision never goes back.
    pub readers: usize,
    /// Number of keys per writer.
    pub keys: usize,
    /// Bytes of padding after the sequence number in each value.
    pub value_size: usize,
}

impl Default for LoadConfig {
    fn default() -> Self {
        Self {
            writers: 8,
            pair_writers: 2,
            readers: 2,
            keys: 16,
            value_size: 100,
        }
    }
}

#[derive(Debug, Default)]
struct WriterLedger {
    keys: BTreeMap<String, KeyHistory>,
    pairs: BTreeMap<String, KeyHistory>,
    highest: i64,
    writes: u64,
    violations: Vec<String>,
}

impl Load {
    /// Starts a load on the server at `url`, continuing from `ledger`. It runs until
    /// [`Load::stop`]. A failed request is not retried; the writer continues with a new one.
    pub fn start(url: &str, config: LoadConfig, ledger: &Ledger) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(AtomicU64::new(0));
        let highest = Arc::new(AtomicI64::new(ledger.highest));
        let mut tasks = JoinSet::new();
        let shared = |url: &str| ClientContext {
            clients: Clients::new(url),
            stop: Arc::clone(&stop),
            acknowledged: Arc::clone(&acknowledged),
            highest: Arc::clone(&highest),
            value_size: config.value_size,
        };
        for writer in 0..config.writers {
            let keys = own_keys(&ledger.keys, "single", writer, config.keys);
            tasks.spawn(write(shared(url), keys));
        }
        for writer in 0..config.pair_writers {
            let keys = own_keys(&ledger.pairs, "pair", writer, config.keys);
            tasks.spawn(write_pairs(shared(url), keys));
        }
        for _ in 0..config.readers {
            tasks.spawn(read(shared(url)));
        }
        Self {
            stop,
            acknowledged,
            tasks,
        }
    }

    /// Returns the number of writes acknowledged so far in this run.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Stops the load and merges its records into `ledger`. To test a crash, kill the server first;
    /// otherwise the in-flight writes simply complete.
    ///
    /// # Panics
    /// If a client detected a violation while running.
    pub async fn stop(mut self, ledger: &mut Ledger) {
        self.stop.store(true, Ordering::Relaxed);
        while let Some(result) = self.tasks.join_next().await {
            let writer = result.expect("a load task does not panic");
            assert!(writer.violations.is_empty(), "{:#?}", writer.violations);
            ledger.keys.extend(writer.keys);
            ledger.pairs.extend(writer.pairs);
            ledger.highest = ledger.highest.max(writer.highest);
            ledger.writes += writer.writes;
        }
    }
}

impl Ledger {
    /// Returns the highest revision seen in any response.
    pub fn highest(&self) -> i64 {
        self.highest
    }

    /// Reads all keys back and returns the violations. Unacknowledged writes that turn out to have
    /// been applied count as acknowledged from then on.
    pub async fn check(&mut self, url: &str) -> Vec<String> {
        let mut kv = Clients::new(url).kv;
        let request = RangeRequest {
            key: "load/".into(),
            range_end: "load0".into(),
            ..Default::default()
        };
        let response: RangeResponse = match kv.range(request).await {
            Ok(response) => response.into_inner(),
            Err(status) => return vec![format!("cannot read back: {status:?}")],
        };
        let mut violations = Vec::new();
        let revision = response.header.map_or(0, |header| header.revision);
        if revision < self.highest {
            violations.push(format!("revision {revision} after {}", self.highest));
        }
        self.highest = self.highest.max(revision);
        let found: BTreeMap<String, (u64, i64)> = response
            .kvs
            .iter()
            .map(|kv| {
                let key = String::from_utf8_lossy(&kv.key()).into_owned();
                (key, (number(&kv.value()), kv.mod_revision()))
            })
            .collect();
        for (key, history) in &mut self.keys {
            violations.extend(reconcile(key, history, found.get(key).copied()));
        }
        for (key, history) in &mut self.pairs {
            let a = found.get(&format!("{key}/a"));
            let b = found.get(&format!("{key}/b"));
            if a != b {
                violations.push(format!(
                    "{key}: transaction applied partially: {a:?} and {b:?}"
                ));
            }
            violations.extend(reconcile(key, history, a.copied()));
        }
        violations
    }
}

/// Checks the stored value of a key against its writer's history, and updates the history.
fn reconcile(key: &str, history: &mut KeyHistory, stored: Option<(u64, i64)>) -> Option<String> {
    let problem = match (stored, history.acknowledged) {
        (None, Some(known)) => {
            let may_be_gone = history.sent_delete > known.0;
            let gone = history.deleted || may_be_gone;
            (!gone).then(|| format!("{key}: {known:?} is lost: {history:?}"))
        }
        (Some((number, _)), _) if number > history.sent => {
            Some(format!("{key}: {number} was never written"))
        }
        (Some((number, revision)), Some((known, at))) if number == known && !history.deleted => {
            (revision != at).then(|| format!("{key}: {number} moved from {at} to {revision}"))
        }
        (Some((number, _)), Some((known, _))) if number <= known => Some(format!(
            "{key}: {number} is stored, {known} was acknowledged"
        )),
        (Some(_), _) | (None, None) => None,
    };
    match stored {
        Some((number, revision)) => {
            history.acknowledged = Some((number, revision));
            history.deleted = false;
        }
        None => {
            if history.acknowledged.is_some() {
                history.deleted = true;
            }
        }
    }
    // A write that was sent but is not stored cannot appear later: the server that received it is
    // dead.
    problem
}

struct ClientContext {
    clients: Clients,
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    highest: Arc<AtomicI64>,
    value_size: usize,
}

impl ClientContext {
    fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Returns the value for a sequence number.
    fn value(&self, number: u64) -> String {
        format!("{number:020}{}", "x".repeat(self.value_size))
    }

    fn observe_revision(&self, revision: i64) {
        self.highest.fetch_max(revision, Ordering::SeqCst);
    }
}

fn number(value: &[u8]) -> u64 {
    std::str::from_utf8(value)
        .ok()
        .and_then(|text| text.get(..20))
        .and_then(|digits| digits.parse().ok())
        .unwrap_or(u64::MAX)
}

fn own_keys(
    known: &BTreeMap<String, KeyHistory>,
    kind: &str,
    writer: usize,
    count: usize,
) -> BTreeMap<String, KeyHistory> {
    (0..count)
        .map(|key| format!("load/{kind}/{writer}/{key}"))
        .map(|key| {
            let history = known.get(&key).cloned().unwrap_or_default();
            (key, history)
        })
        .collect()
}

/// Pause after a failed request, to avoid spinning while the server is down.
const ERROR_BACKOFF: Duration = Duration::from_millis(5);

async fn write(shared: ClientContext, mut keys: BTreeMap<String, KeyHistory>) -> WriterLedger {
    let mut ledger = WriterLedger::default();
    let mut kv = shared.clients.kv.clone();
    'load: loop {
        for (key, history) in &mut keys {
            if shared.stopped() {
                break 'load;
            }
            history.sent += 1;
            let result = if history.sent % 7 == 0 {
                history.sent_delete = history.sent;
                let request = DeleteRangeRequest {
                    key: key.clone().into(),
                    ..Default::default()
                };
                kv.delete_range(request)
                    .await
                    .map(|r| r.into_inner().header)
            } else {
                let request = PutRequest {
                    key: key.clone().into(),
                    value: shared.value(history.sent).into(),
                    ..Default::default()
                };
                kv.put(request).await.map(|r| r.into_inner().header)
            };
            record_write(&shared, &mut ledger, history, result.ok().flatten()).await;
        }
    }
    ledger.keys = keys;
    ledger
}

async fn write_pairs(
    shared: ClientContext,
    mut keys: BTreeMap<String, KeyHistory>,
) -> WriterLedger {
    let mut ledger = WriterLedger::default();
    let mut kv = shared.clients.kv.clone();
    'load: loop {
        for (key, history) in &mut keys {
            if shared.stopped() {
                break 'load;
            }
            history.sent += 1;
            let value = shared.value(history.sent);
            let put = |end: &str| RequestOp {
                request: Some(Op::RequestPut(PutRequest {
                    key: format!("{key}/{end}").into(),
                    value: value.clone().into(),
                    ..Default::default()
                })),
            };
            let request = TxnRequest {
                success: vec![put("a"), put("b")],
                ..Default::default()
            };
            let result = kv.txn(request).await.map(|r| r.into_inner().header);
            record_write(&shared, &mut ledger, history, result.ok().flatten()).await;
        }
    }
    ledger.pairs = keys;
    ledger
}

/// Records an acknowledged write in the key's history, or backs off if the write failed.
async fn record_write(
    shared: &ClientContext,
    ledger: &mut WriterLedger,
    history: &mut KeyHistory,
    header: Option<api::etcdserverpb::ResponseHeader>,
) {
    let Some(header) = header else {
        tokio::time::sleep(ERROR_BACKOFF).await;
        return;
    };
    history.deleted = history.sent_delete == history.sent;
    // A delete's sequence number counts too, so that an older value that reappears is detected.
    history.acknowledged = Some((history.sent, header.revision));
    shared.observe_revision(header.revision);
    shared.acknowledged.fetch_add(1, Ordering::Relaxed);
    ledger.writes += 1;
    ledger.highest = ledger.highest.max(header.revision);
}

/// Alternates linearizable and serializable reads. A linearizable read must not return a revision
/// below one that was known when it was sent.
async fn read(shared: ClientContext) -> WriterLedger {
    let mut ledger = WriterLedger::default();
    let mut kv = shared.clients.kv.clone();
    let mut serializable = false;
    while !shared.stopped() {
        serializable = !serializable;
        let before = shared.highest.load(Ordering::SeqCst);
        let request = RangeRequest {
            key: "load/single/0/".into(),
            range_end: "load/single/00".into(),
            serializable,
            ..Default::default()
        };
        let Ok(response) = kv.range(request).await else {
            tokio::time::sleep(ERROR_BACKOFF).await;
            continue;
        };
        let revision = response
            .into_inner()
            .header
            .map_or(0, |header| header.revision);
        if !serializable && revision < before {
            ledger.violations.push(format!(
                "a read at revision {revision} after {before} was known"
            ));
        }
        ledger.highest = ledger.highest.max(revision);
        shared.observe_revision(revision);
    }
    ledger
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(acknowledged: Option<(u64, i64)>, sent: u64) -> KeyHistory {
        KeyHistory {
            acknowledged,
            sent,
            ..Default::default()
        }
    }

    #[test]
    fn detects_lost_stale_and_moved_values() {
        let mut known = history(Some((5, 50)), 5);
        assert!(reconcile("k", &mut known.clone(), None).is_some());
        assert!(reconcile("k", &mut known.clone(), Some((4, 40))).is_some());
        assert!(reconcile("k", &mut known.clone(), Some((5, 51))).is_some());
        assert!(reconcile("k", &mut known.clone(), Some((6, 60))).is_some());
        assert!(reconcile("k", &mut known, Some((5, 50))).is_none());
    }

    #[test]
    fn unacknowledged_write_may_or_may_not_be_applied() {
        let mut known = history(Some((5, 50)), 6);
        assert!(reconcile("k", &mut known.clone(), Some((5, 50))).is_none());
        assert!(reconcile("k", &mut known, Some((6, 60))).is_none());
        assert_eq!(known.acknowledged, Some((6, 60)));
        assert!(reconcile("k", &mut known, Some((5, 50))).is_some());
    }

    #[test]
    fn unacknowledged_delete_may_be_applied_although_a_failed_put_follows() {
        for (acknowledged, is_lost) in [(12, false), (15, true)] {
            let mut known = history(Some((acknowledged, 50)), 15);
            known.sent_delete = 14;
            assert_eq!(reconcile("k", &mut known, None).is_some(), is_lost);
        }
    }

    #[test]
    fn detects_value_reappearing_after_delete() {
        let mut known = KeyHistory {
            acknowledged: Some((7, 70)),
            deleted: true,
            sent: 7,
            sent_delete: 7,
        };
        assert!(reconcile("k", &mut known.clone(), Some((6, 60))).is_some());
        assert!(reconcile("k", &mut known, None).is_none());
    }
}
