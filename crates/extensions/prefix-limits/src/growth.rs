//! What a write adds to each scope, and the limits that this exceeds.

use std::collections::BTreeMap;

use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use apply::Op;
use go_compat::human_bytes;
use mvcc::{KeyRanges, Store};

use crate::rules::{Rule, Rules};

/// How much a request may enlarge the existing keys of a full scope. Kubernetes adds a timestamp,
/// and perhaps a finalizer, to an object before it deletes it.
const SLACK_BYTES: i64 = 1024;
/// The least that a record stores besides its key and value.
const RECORD_OVERHEAD_BYTES: usize = 10;

/// A limit that a write would exceed.
pub(crate) struct Excess<'a> {
    pub rule: &'a Rule,
    pub scope: &'a [u8],
    /// The limit with its unit.
    pub limit: String,
}

/// The changes that a request makes.
#[derive(Default)]
pub(crate) struct Changes<'a> {
    puts: Vec<&'a PutRequest>,
    deletes: Vec<&'a DeleteRangeRequest>,
    /// Whether all of them happen. Otherwise, none may offset another.
    is_exact: bool,
}

#[derive(Clone, Copy, Default)]
struct Growth {
    keys: i64,
    bytes: i64,
}

impl<'a> Changes<'a> {
    /// Returns the changes of all branches. This reads no data.
    pub fn possible(op: &'a Op) -> Self {
        let mut changes = Self::default();
        match op {
            Op::Put(put) => changes.puts.push(put),
            Op::Txn(txn) => changes.add_txn(txn, &|txn| [&txn.success, &txn.failure]),
            _ => {}
        }
        changes
    }

    /// Returns the changes of the branches that would run now.
    pub fn chosen(txn: &'a TxnRequest, store: &Store) -> Self {
        let mut changes = Self {
            is_exact: true,
            ..Self::default()
        };
        changes.add_txn(txn, &|txn| {
            let compares = TxnRequest {
                compare: txn.compare.clone(),
                ..TxnRequest::default()
            };
            match apply::read_only_txn(store, &compares) {
                Ok(result) if result.response.succeeded => [&txn.success, &[]],
                Ok(_) => [&[], &txn.failure],
                // A write that cannot be judged is admitted.
                Err(_) => [&[], &[]],
            }
        });
        changes
    }

    fn add_txn(
        &mut self,
        txn: &'a TxnRequest,
        branches: &impl Fn(&'a TxnRequest) -> [&'a [RequestOp]; 2],
    ) {
        for op in branches(txn).into_iter().flatten() {
            match &op.request {
                Some(Request::RequestPut(put)) => self.puts.push(put),
                Some(Request::RequestDeleteRange(delete)) if self.is_exact => {
                    self.deletes.push(delete);
                }
                Some(Request::RequestTxn(nested)) => self.add_txn(nested, branches),
                _ => {}
            }
        }
    }

    /// Returns the limits that the changes exceed. There are none while the index is being rebuilt.
    pub fn excesses(&self, rules: &'a Rules, store: &Store) -> Vec<Excess<'a>> {
        let mut scopes = BTreeMap::new();
        for &put in self.puts.iter().filter(|put| !put.ignore_value) {
            let mut added = None;
            for (scope, rule) in rules.scopes_of(&put.key) {
                let added = added.get_or_insert_with(|| self.growth_of(put, store));
                let (_, sum) = scopes.entry(scope).or_insert((rule, Growth::default()));
                sum.keys += added.keys;
                sum.bytes += added.bytes;
            }
        }
        let deleted = self.deleted_ranges();
        let excesses = scopes
            .into_iter()
            .filter_map(|(scope, (rule, mut growth))| {
                if !deleted.0.is_empty() {
                    let freed = store.browser().prefix_usage(scope, Some(&deleted))?;
                    growth.keys -= freed.keys as i64;
                    growth.bytes -= freed.live_bytes as i64;
                }
                let limit = exceeded_limit(rule, scope, growth, store)?;
                Some(Excess { rule, scope, limit })
            });
        excesses.collect()
    }

    fn growth_of(&self, put: &PutRequest, store: &Store) -> Growth {
        let Some(old) = store.browser().key_usage(&put.key) else {
            return Growth::default();
        };
        let size = put.key.len() + put.value.len() + RECORD_OVERHEAD_BYTES;
        let bytes = size as i64 - old.live_bytes as i64;
        Growth {
            keys: (old.keys == 0).into(),
            bytes: if self.is_exact { bytes } else { bytes.max(0) },
        }
    }

    /// Returns the union of the deleted ranges, so that no key counts twice.
    fn deleted_ranges(&self) -> KeyRanges {
        let mut deleted = api::KeySet::default();
        for delete in &self.deletes {
            deleted.insert(api::KeyRange::new(
                delete.key.clone(),
                delete.range_end.clone(),
            ));
        }
        let ranges = deleted.intervals().map(|(start, end)| {
            let end = match end {
                api::RangeEnd::Through(last) => Some([&last[..], &[0]].concat().into()),
                api::RangeEnd::Before(end) => Some(end.clone()),
                api::RangeEnd::Open => None,
            };
            (start.clone(), end)
        });
        KeyRanges(ranges.collect())
    }
}

fn exceeded_limit(rule: &Rule, scope: &[u8], growth: Growth, store: &Store) -> Option<String> {
    if growth.keys <= 0 && growth.bytes <= SLACK_BYTES {
        return None;
    }
    let used = store.browser().prefix_usage(scope, None)?;
    let exceeded = |limit: Option<u64>, used: u64, added: i64| {
        limit.filter(|limit| added > 0 && used.saturating_add_signed(added) > *limit)
    };
    match exceeded(rule.max_keys, used.keys, growth.keys) {
        Some(1) => Some("1 key".to_owned()),
        Some(keys) => Some(format!("{keys} keys")),
        None => exceeded(rule.max_bytes, used.live_bytes, growth.bytes)
            .map(|bytes| format!("{bytes} bytes ({})", human_bytes(bytes))),
    }
}
