//! Put, DeleteRange and Range inside a write transaction, with their lease bookkeeping.

use api::etcdserverpb as pb;
use lease::Lessor;
use mvcc::{Deferral, RangeOptions};
use primitives::{Mutex, MutexGuard};

use crate::Partial;

/// Maximum number of changes that become visible under the lessor's lock, together with their lease
/// attachments. Frontend and peer threads wait for that lock to renew leases, so a larger
/// transaction does not hold it meanwhile.
pub(crate) const MAX_CHANGES_UNDER_LESSOR_LOCK: usize = 512;

/// Locks the lessor. Only the applying thread adds or removes leases, so it may lock it in steps.
pub(crate) fn lock(lessor: &Mutex<Lessor>) -> MutexGuard<'_, Lessor> {
    lessor.lock()
}

/// Converts a range request to the options for `store`.
pub fn range_options(store: &mvcc::Store, request: &pb::RangeRequest) -> mvcc::RangeOptions {
    mvcc::RangeOptions {
        limit: request.limit,
        revision: request.revision,
        sort_order: match request.sort_order {
            1 => mvcc::SortOrder::Ascend,
            2 => mvcc::SortOrder::Descend,
            _ => mvcc::SortOrder::None,
        },
        sort_target: match request.sort_target {
            1 => mvcc::SortTarget::Version,
            2 => mvcc::SortTarget::Create,
            3 => mvcc::SortTarget::Mod,
            4 => mvcc::SortTarget::Value,
            _ => mvcc::SortTarget::Key,
        },
        keys_only: request.keys_only,
        keeps_leases: store.keys_only_keeps_leases(),
        count_only: request.count_only,
        min_mod_revision: request.min_mod_revision,
        max_mod_revision: request.max_mod_revision,
        min_create_revision: request.min_create_revision,
        max_create_revision: request.max_create_revision,
    }
}

/// Converts the store's result to a client response, with the header revision set.
pub fn range_response(result: mvcc::RangeResult) -> Partial<pb::RangeResponse> {
    let response = pb::RangeResponse {
        header: header(result.revision),
        kvs: result.kvs,
        more: result.more,
        count: result.count,
    };
    let rest = result.rest.into();
    Partial { response, rest }
}

/// Returns a header that carries only a revision, as used for operations inside a transaction.
#[allow(clippy::unnecessary_wraps)] // matches the type of the protobuf field
pub(crate) fn header(revision: i64) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader {
        revision,
        ..Default::default()
    })
}

const REBUILDING: &str = "etcdserver: installing a snapshot";

/// Returns whether a read has failed only because the index is being rebuilt.
pub fn is_rebuilding(error: &api::Error) -> bool {
    matches!(error, api::Error::Other { text, .. } if text == REBUILDING)
}

/// Maps a store error to the error that clients see.
pub fn store_error(error: mvcc::Error) -> api::Error {
    match error {
        mvcc::Error::Compacted => api::Error::Compacted,
        mvcc::Error::FutureRev => api::Error::FutureRev,
        mvcc::Error::CorruptRecord(_) => api::Error::Corrupt,
        mvcc::Error::Rebuilding => api::Error::other(api::Code::Unavailable, REBUILDING),
        other => api::Error::Other {
            code: api::Code::Unknown,
            text: other.to_string(),
        },
    }
}

/// Checks the preconditions of a put before anything is written: the lease must exist, and with
/// `ignore_value` or `ignore_lease` so must the key. The lease is checked first, as in etcd 3.7.
pub(crate) fn check_put(
    txn: &mvcc::WriteTxn<'_>,
    lessor: &Mutex<Lessor>,
    put: &pb::PutRequest,
) -> Result<(), api::Error> {
    if put.lease != 0 && !lock(lessor).exists(put.lease) {
        return Err(api::Error::LeaseNotFound);
    }
    let needs_key = put.ignore_value || put.ignore_lease;
    if needs_key && txn.meta(&put.key).is_none() {
        return Err(api::Error::KeyNotFound);
    }
    Ok(())
}

/// Writes a put that passed [`check_put`]. Here and below, `deferral` is `None` if no client waits
/// for the response, which then has no pairs.
///
/// With `ignore_value` or `ignore_lease`, the put is a no-op if an earlier operation of the same
/// transaction deleted the key. The frontend rejects such transactions and an etcd member crashes
/// on them, so it only matters that all Stele members behave alike.
pub(crate) fn put(
    txn: &mut mvcc::WriteTxn<'_>,
    put: pb::PutRequest,
    deferral: Option<&mut Deferral>,
) -> Result<Partial<pb::PutResponse>, api::Error> {
    let mut previous = Partial::from(Vec::new());
    let mut value = put.value;
    let mut lease = put.lease;
    if put.ignore_value || put.ignore_lease {
        let Some(kv) = current(txn, &put.key)? else {
            return Ok(previous.map(|_| pb::PutResponse {
                header: header(txn.revision()),
                prev_kv: None,
            }));
        };
        if put.ignore_value {
            value = kv.value();
        }
        if put.ignore_lease {
            lease = kv.lease();
        }
        previous
            .response
            .extend((put.prev_kv && deferral.is_some()).then_some(kv));
    } else if put.prev_kv {
        previous = previous_pairs(txn, &put.key, b"", deferral)?;
    }
    txn.put(&put.key, &value, lease);
    Ok(previous.map(|mut pairs| pb::PutResponse {
        header: header(txn.revision()),
        prev_kv: pairs.pop(),
    }))
}

/// Returns the pairs that a write is about to replace, for its response.
fn previous_pairs(
    txn: &mvcc::WriteTxn<'_>,
    key: &[u8],
    end: &[u8],
    deferral: Option<&mut Deferral>,
) -> Result<Partial<Vec<api::RawKv>>, api::Error> {
    let options = RangeOptions {
        // The read counts in the metrics even if its pairs are not needed.
        count_only: deferral.is_none(),
        ..RangeOptions::default()
    };
    let read = match deferral {
        Some(deferral) => txn.range_deferring(key, end, &options, deferral),
        None => txn.range(key, end, &options),
    };
    Ok(range_response(read.map_err(store_error)?).map(|range| range.kvs))
}

/// Deletes a range.
pub(crate) fn delete_range(
    txn: &mut mvcc::WriteTxn<'_>,
    request: &pb::DeleteRangeRequest,
    deferral: Option<&mut Deferral>,
) -> Result<Partial<pb::DeleteRangeResponse>, api::Error> {
    let key = &request.key;
    let end = &request.range_end;
    let mut previous = Partial::from(Vec::new());
    if request.prev_kv {
        previous = previous_pairs(txn, key, end, deferral)?;
    }
    let deleted = txn.delete_range(key, end).len() as i64;
    Ok(previous.map(|prev_kvs| pb::DeleteRangeResponse {
        header: header(txn.revision()),
        deleted,
        prev_kvs,
    }))
}

/// Finishes a transaction, then updates the lease attachments of its keys. In this order, a
/// transaction that fails partway changes neither keys nor leases.
pub(crate) fn finish(txn: mvcc::WriteTxn<'_>, lessor: &Mutex<Lessor>) {
    let held = (txn.change_count() <= MAX_CHANGES_UNDER_LESSOR_LOCK).then(|| lock(lessor));
    let events = txn.finish().events;
    let mut lessor = held.unwrap_or_else(|| lock(lessor));
    for event in &*events {
        match event.kind {
            mvcc::EventKind::Put => lessor.reattach(&event.key, event.kv.lease()),
            mvcc::EventKind::Delete => lessor.detach_key(&event.key),
        }
    }
}

/// Returns the key's current record as seen by the transaction.
pub(crate) fn current(
    txn: &mvcc::WriteTxn<'_>,
    key: &[u8],
) -> Result<Option<api::RawKv>, api::Error> {
    txn.get(key).map_err(store_error)
}
