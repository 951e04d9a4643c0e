//! Transactions: branch selection, validation and execution.

use std::cmp::Ordering;

use api::RawKv;
use api::etcdserverpb as pb;
use lease::Lessor;
use mvcc::{Deferral, KeyMeta, RangeOptions, RangeResult};
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request as RequestOp;
use pb::response_op::Response as ResponseOp;
use primitives::Mutex;

use crate::{Partial, kv};

/// The result of the compares of each transaction on the chosen path, in pre-order.
type Path = Vec<bool>;

/// Applies a transaction: evaluates all compares against the state before it, validates the
/// operations on the chosen path, and then executes them in order. An error has no side effects.
///
/// `deferral` is `None` on members without a waiting client. Ranges are still validated there;
/// otherwise a range at a compacted revision would make the members diverge.
pub(crate) fn apply(
    txn: &mut mvcc::WriteTxn<'_>,
    lessor: &Mutex<Lessor>,
    request: pb::TxnRequest,
    deferral: Option<&mut Deferral>,
    compacted: i64,
) -> Result<Partial<pb::TxnResponse>, api::Error> {
    let mut path = Path::new();
    choose_path(txn, &request, &mut path)?;
    check(txn, lessor, &request, &mut path.iter(), compacted)?;
    let mut partial = execute(txn, request, &mut path.iter(), deferral)?;
    partial.response.header = kv::header(txn.revision());
    Ok(partial)
}

/// Executes a read-only transaction at a single revision of the store.
pub fn read_only(
    store: &mvcc::Store,
    request: &pb::TxnRequest,
) -> Result<Partial<pb::TxnResponse>, api::Error> {
    loop {
        let reader = AtRevision {
            store,
            revision: store.current_revision(),
        };
        match read_at(&reader, request, &mut Deferral::default()) {
            // A concurrent compaction removed the transaction's revision, so retry.
            Err(api::Error::Compacted) if store.compact_revision() > reader.revision => {}
            other => return other,
        }
    }
}

fn read_at(
    reader: &AtRevision<'_>,
    request: &pb::TxnRequest,
    deferral: &mut Deferral,
) -> Result<Partial<pb::TxnResponse>, api::Error> {
    let succeeded = all_hold(reader, &request.compare)?;
    let ops = if succeeded {
        &request.success
    } else {
        &request.failure
    };
    let ranges = || {
        ops.iter().filter_map(|op| match &op.request {
            Some(RequestOp::RequestRange(range)) => Some(range),
            _ => None,
        })
    };
    for range in ranges() {
        check_range(
            range.revision,
            reader.revision,
            reader.store.compact_revision(),
        )?;
    }
    let mut whole = empty_response(succeeded, ops.len());
    whole.response.header = kv::header(reader.revision);
    for range in ranges() {
        let mut options = kv::range_options(reader.store, range);
        if options.revision <= 0 {
            options.revision = reader.revision;
        }
        let mut read = reader
            .store
            .range_deferring(&range.key, &range.range_end, &options, deferral)
            .map(kv::range_response)
            .map_err(kv::store_error)?;
        read.response.header = kv::header(reader.revision);
        push(&mut whole, read.map(ResponseOp::ResponseRange));
    }
    Ok(whole)
}

/// Returns a transaction's response with room for its `operations`.
fn empty_response(succeeded: bool, operations: usize) -> Partial<pb::TxnResponse> {
    Partial::from(pb::TxnResponse {
        header: None,
        succeeded,
        responses: Vec::with_capacity(operations),
    })
}

/// Appends the response of an operation.
fn push(whole: &mut Partial<pb::TxnResponse>, operation: Partial<ResponseOp>) {
    let responses = &mut whole.response.responses;
    let response = Some(operation.response);
    whole.rest.insert(responses.len(), operation.rest);
    responses.push(pb::ResponseOp { response });
}

/// The state that compares read: that before a write transaction, or the store at a fixed revision.
trait Reader {
    /// Returns a key's metadata without reading its value.
    fn meta(&self, key: &[u8]) -> Result<Option<KeyMeta>, api::Error>;
    fn get(&self, key: &[u8]) -> Result<Option<RawKv>, api::Error>;
    /// Returns the first pairs of a range, so that a compare never holds all of its values.
    fn page(&self, key: &[u8], end: &[u8], keys_only: bool) -> Result<RangeResult, api::Error>;
}

/// The store as it was at one revision.
struct AtRevision<'a> {
    store: &'a mvcc::Store,
    revision: i64,
}

impl Reader for AtRevision<'_> {
    fn meta(&self, key: &[u8]) -> Result<Option<KeyMeta>, api::Error> {
        let found = self.store.meta_at(key, self.revision);
        found.map_err(kv::store_error)
    }

    fn get(&self, key: &[u8]) -> Result<Option<RawKv>, api::Error> {
        Ok(self.page(key, &[], false)?.kvs.pop())
    }

    fn page(&self, key: &[u8], end: &[u8], keys_only: bool) -> Result<RangeResult, api::Error> {
        let all = RangeOptions {
            revision: self.revision,
            keys_only,
            ..Default::default()
        };
        let page = self
            .store
            .range_deferring(key, end, &all, &mut Deferral::page());
        page.map_err(kv::store_error)
    }
}

impl Reader for mvcc::WriteTxn<'_> {
    fn meta(&self, key: &[u8]) -> Result<Option<KeyMeta>, api::Error> {
        Ok(self.read_meta(key))
    }

    fn get(&self, key: &[u8]) -> Result<Option<RawKv>, api::Error> {
        kv::current(self, key)
    }

    fn page(&self, key: &[u8], end: &[u8], keys_only: bool) -> Result<RangeResult, api::Error> {
        let all = RangeOptions {
            keys_only,
            ..Default::default()
        };
        let page = self.range_deferring(key, end, &all, &mut Deferral::page());
        page.map_err(kv::store_error)
    }
}

/// Evaluates the compares of a transaction and, along the branches taken, of the nested ones.
fn choose_path<R: Reader>(
    reader: &R,
    request: &pb::TxnRequest,
    path: &mut Path,
) -> Result<(), api::Error> {
    let succeeded = all_hold(reader, &request.compare)?;
    path.push(succeeded);
    for op in if succeeded {
        &request.success
    } else {
        &request.failure
    } {
        if let Some(RequestOp::RequestTxn(nested)) = &op.request {
            choose_path(reader, nested, path)?;
        }
    }
    Ok(())
}

fn all_hold<R: Reader>(reader: &R, compares: &[pb::Compare]) -> Result<bool, api::Error> {
    for compare in compares {
        if !holds(reader, compare)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Evaluates a compare for its key, or for every key in its range. For a missing key, value
/// compares are false and all other targets are 0.
fn holds<R: Reader>(reader: &R, compare: &pb::Compare) -> Result<bool, api::Error> {
    if compare.range_end.is_empty()
        && let Some(number) = number_in_index(compare.target)
    {
        let actual = reader.meta(&compare.key)?.map_or(0, number);
        return Ok(satisfies(compare, actual.cmp(&numeric_operand(compare))));
    }
    let holds_for_missing =
        || compare.target != CompareTarget::Value as i32 && matches(compare, &RawKv::default());
    if compare.range_end.is_empty() {
        let found = reader.get(&compare.key)?;
        return Ok(found.map_or_else(holds_for_missing, |kv| matches(compare, &kv)));
    }
    let is_in_index = number_in_index(compare.target).is_some();
    let mut start = compare.key.to_vec();
    loop {
        let page = reader.page(&start, &compare.range_end, is_in_index)?;
        // Only the first page can be empty.
        let Some(last) = page.kvs.last() else {
            return Ok(holds_for_missing());
        };
        let all_match = page.kvs.iter().all(|kv| matches(compare, kv));
        if !all_match || !page.more {
            return Ok(all_match);
        }
        start = [last.key_slice(), &[0][..]].concat();
    }
}

/// Returns an accessor for the compare target if the index stores it. This covers most compares and
/// avoids reading the value, which may only be on disk.
fn number_in_index(target: i32) -> Option<fn(KeyMeta) -> i64> {
    match CompareTarget::try_from(target) {
        Ok(CompareTarget::Version) => Some(|meta| meta.version),
        Ok(CompareTarget::Create) => Some(|meta| meta.create),
        Ok(CompareTarget::Mod) => Some(|meta| meta.modified.main),
        Ok(CompareTarget::Value | CompareTarget::Lease) | Err(_) => None,
    }
}

/// Returns the compare's numeric operand, or 0 if the operand does not match the target.
fn numeric_operand(compare: &pb::Compare) -> i64 {
    match (
        CompareTarget::try_from(compare.target),
        &compare.target_union,
    ) {
        (Ok(CompareTarget::Version), Some(TargetUnion::Version(operand)))
        | (Ok(CompareTarget::Create), Some(TargetUnion::CreateRevision(operand)))
        | (Ok(CompareTarget::Mod), Some(TargetUnion::ModRevision(operand)))
        | (Ok(CompareTarget::Lease), Some(TargetUnion::Lease(operand))) => *operand,
        _ => 0,
    }
}

fn matches(compare: &pb::Compare, kv: &RawKv) -> bool {
    let number = |actual: i64| actual.cmp(&numeric_operand(compare));
    let ordering = match CompareTarget::try_from(compare.target) {
        Ok(CompareTarget::Version) => number(kv.version()),
        Ok(CompareTarget::Create) => number(kv.create_revision()),
        Ok(CompareTarget::Mod) => number(kv.mod_revision()),
        Ok(CompareTarget::Lease) => number(kv.lease()),
        Ok(CompareTarget::Value) => {
            let operand: &[u8] = match &compare.target_union {
                Some(TargetUnion::Value(v)) => v,
                _ => &[],
            };
            kv.value_slice().cmp(operand)
        }
        Err(_) => Ordering::Equal,
    };
    satisfies(compare, ordering)
}

/// Returns whether `ordering`, of the actual value relative to the operand, satisfies the compare.
fn satisfies(compare: &pb::Compare, ordering: Ordering) -> bool {
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => ordering.is_eq(),
        Ok(CompareResult::NotEqual) => ordering.is_ne(),
        Ok(CompareResult::Greater) => ordering.is_gt(),
        Ok(CompareResult::Less) => ordering.is_lt(),
        Err(_) => true,
    }
}

fn next_branch(path: &mut std::slice::Iter<'_, bool>) -> bool {
    *path
        .next()
        .expect("the path was built by walking the same tree")
}

/// Validates all operations on the chosen path against the state before the transaction.
fn check(
    txn: &mvcc::WriteTxn<'_>,
    lessor: &Mutex<Lessor>,
    request: &pb::TxnRequest,
    path: &mut std::slice::Iter<'_, bool>,
    compacted: i64,
) -> Result<(), api::Error> {
    let ops = if next_branch(path) {
        &request.success
    } else {
        &request.failure
    };
    for op in ops {
        match &op.request {
            Some(RequestOp::RequestRange(range)) => {
                check_range(range.revision, txn.base_revision(), compacted)?;
            }
            Some(RequestOp::RequestPut(put)) => kv::check_put(txn, lessor, put)?,
            Some(RequestOp::RequestTxn(nested)) => {
                check(txn, lessor, nested, path, compacted)?;
            }
            Some(RequestOp::RequestDeleteRange(_)) | None => {}
        }
    }
    Ok(())
}

/// Validates the revision of a range inside a transaction. Unlike in a plain range, a negative
/// revision is treated as an old revision and not as the latest.
fn check_range(revision: i64, current: i64, compacted: i64) -> Result<(), api::Error> {
    if revision == 0 {
        Ok(())
    } else if revision > current {
        Err(api::Error::FutureRev)
    } else if revision < compacted {
        Err(api::Error::Compacted)
    } else {
        Ok(())
    }
}

fn execute(
    txn: &mut mvcc::WriteTxn<'_>,
    request: pb::TxnRequest,
    path: &mut std::slice::Iter<'_, bool>,
    mut deferral: Option<&mut Deferral>,
) -> Result<Partial<pb::TxnResponse>, api::Error> {
    let succeeded = next_branch(path);
    let ops = if succeeded {
        request.success
    } else {
        request.failure
    };
    let mut whole = empty_response(succeeded, ops.len());
    for op in ops {
        let deferral = deferral.as_deref_mut();
        let response = match op.request {
            Some(RequestOp::RequestRange(range)) => {
                execute_range(txn, &range, deferral)?.map(ResponseOp::ResponseRange)
            }
            Some(RequestOp::RequestPut(put)) => {
                kv::put(txn, put, deferral)?.map(ResponseOp::ResponsePut)
            }
            Some(RequestOp::RequestDeleteRange(delete)) => {
                kv::delete_range(txn, &delete, deferral)?.map(ResponseOp::ResponseDeleteRange)
            }
            Some(RequestOp::RequestTxn(nested)) => {
                let mut nested = execute(txn, nested, path, deferral)?;
                nested.response.header = Some(pb::ResponseHeader::default());
                nested.map(ResponseOp::ResponseTxn)
            }
            None => continue,
        };
        push(&mut whole, response);
    }
    Ok(whole)
}

fn execute_range(
    txn: &mvcc::WriteTxn<'_>,
    range: &pb::RangeRequest,
    deferral: Option<&mut Deferral>,
) -> Result<Partial<pb::RangeResponse>, api::Error> {
    let Some(deferral) = deferral else {
        return Ok(Partial::from(pb::RangeResponse {
            header: kv::header(txn.revision()),
            ..Default::default()
        }));
    };
    txn.range_deferring(
        &range.key,
        &range.range_end,
        &kv::range_options(txn.store(), range),
        deferral,
    )
    .map(kv::range_response)
    .map_err(kv::store_error)
}
