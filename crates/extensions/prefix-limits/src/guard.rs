//! The decision on a write, before it is proposed.
//!
//! A refusal in apply would diverge from etcd members.

use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb::TxnRequest;
use api::etcdserverpb::request_op::Request;
use api::stelepb::LimitUsage;
use api::{Code, Error};
use apply::Op;
use futures_util::future::BoxFuture;
use member::extension::WriteGuard;
use member_api::PREFIX_LIMIT_EXCEEDED;

use crate::growth::{Changes, Excess};
use crate::rules::Mode;
use crate::{PrefixLimits, survey};

/// Minimum time between two log lines about one rule.
const LOG_INTERVAL: Duration = Duration::from_mins(1);
/// Errors and log lines show this much of a scope. Clients limit the size of gRPC trailers.
const MAX_SHOWN_BYTES: usize = 256;

impl WriteGuard for PrefixLimits {
    fn may_refuse(&self, op: &Op) -> bool {
        let rules = self.rules.load();
        let store = self.inspector.store();
        !Changes::possible(op).excesses(&rules, store).is_empty()
    }

    fn judge(self: Arc<Self>, op: &Op) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let rules = self.rules.load_full();
            let store = self.inspector.store();
            if Changes::possible(op)
                .excesses(&rules, store)
                .iter()
                .any(is_enforced)
            {
                // The client may have created this key, or deleted others, through another member.
                match self.member.catch_up().await {
                    // An election does not fail a write that has yet to be proposed.
                    Err(Error::LeaderChanged) => self.member.catch_up().await?,
                    result => result?,
                }
            }
            match op {
                Op::Txn(txn) => {
                    // Compares may read any number of keys, or wait for the disk.
                    if !compares_ranges(txn)
                        && let Some(changes) = mvcc::if_cached(|| Changes::chosen(txn, store))
                    {
                        return self.decide(&changes);
                    }
                    let this = Arc::clone(&self);
                    let txn = txn.clone();
                    let decide =
                        move || this.decide(&Changes::chosen(&txn, this.inspector.store()));
                    self.inspector.inspect(decide).await?
                }
                _ => self.decide(&Changes::possible(op)),
            }
        })
    }

    fn limits(&self, prefix: &[u8]) -> Vec<LimitUsage> {
        survey::fullest(&self.rules.load_full(), self.inspector.store(), prefix).concat()
    }
}

impl PrefixLimits {
    fn decide(&self, changes: &Changes<'_>) -> Result<(), Error> {
        let rules = self.rules.load();
        let excesses = changes.excesses(&rules, self.inspector.store());
        for excess in &excesses {
            self.record(excess);
        }
        let Some(Excess { scope, limit, .. }) = excesses.into_iter().find(is_enforced) else {
            return Ok(());
        };
        let scope = go_compat::quote_bytes(shortened(scope));
        let text = format!("{PREFIX_LIMIT_EXCEEDED}: {scope} is limited to {limit}");
        Err(Error::other(Code::ResourceExhausted, text))
    }

    fn record(&self, Excess { rule, scope, limit }: &Excess<'_>) {
        let counters = &self.member.metrics.own.prefix_limit_exceeded;
        counters.with_label_values(&rule.labels()).inc();
        let now = self.member.now();
        let mut last = rule.last_excess.lock();
        if last
            .as_ref()
            .is_some_and(|(at, _)| now < *at + LOG_INTERVAL)
        {
            return;
        }
        *last = Some((now, scope.to_vec()));
        drop(last);
        tracing::warn!(
            prefix = %String::from_utf8_lossy(shortened(scope)),
            limit,
            mode = rule.mode.name(),
            "a write exceeds a prefix limit"
        );
    }
}

fn is_enforced(excess: &Excess<'_>) -> bool {
    excess.rule.mode == Mode::Enforce
}

fn shortened(scope: &[u8]) -> &[u8] {
    scope.get(..MAX_SHOWN_BYTES).unwrap_or(scope)
}

fn compares_ranges(txn: &TxnRequest) -> bool {
    let mut ops = txn.success.iter().chain(&txn.failure);
    txn.compare
        .iter()
        .any(|compare| !compare.range_end.is_empty())
        || ops
            .any(|op| matches!(&op.request, Some(Request::RequestTxn(txn)) if compares_ranges(txn)))
}
