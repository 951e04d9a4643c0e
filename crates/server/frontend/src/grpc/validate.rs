//! Request validation that needs no access to the store.
//!
//! The order of the checks is part of the API: a request with two faults must fail with the same
//! error as in etcd.

use std::collections::HashSet;

use api::etcdserverpb as pb;
use api::{Error, KeyRange, KeySet, RangeEnd};
use pb::range_request::{SortOrder, SortTarget};
use pb::request_op::Request;

/// Checks a Range.
pub fn range(request: &pb::RangeRequest) -> Result<(), Error> {
    if request.key.is_empty() {
        return Err(Error::EmptyKey);
    }
    if SortOrder::try_from(request.sort_order).is_err() {
        return Err(Error::InvalidSortOption);
    }
    if SortTarget::try_from(request.sort_target).is_err() {
        return Err(Error::InvalidSortOption);
    }
    Ok(())
}

/// Checks a RangeStream. Its results are streamed in key order, so custom sorting and revision
/// filters are rejected.
pub fn range_stream(request: &pb::RangeRequest) -> Result<(), Error> {
    range(request)?;
    let unimplemented = |text: &str| Err(Error::other(api::Code::Unimplemented, text));
    let default_order = match request.sort_order() {
        SortOrder::None => true,
        SortOrder::Ascend => request.sort_target() == SortTarget::Key,
        SortOrder::Descend => false,
    };
    if !default_order {
        return unimplemented("RangeStream does not support custom sort orders");
    }
    let bounds = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    if bounds != [0; 4] {
        return unimplemented("RangeStream does not support revision filters");
    }
    Ok(())
}

/// Checks a Put.
pub fn put(request: &pb::PutRequest) -> Result<(), Error> {
    if request.key.is_empty() {
        return Err(Error::EmptyKey);
    }
    if request.ignore_value && !request.value.is_empty() {
        return Err(Error::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(Error::LeaseProvided);
    }
    Ok(())
}

/// Checks a DeleteRange.
pub fn delete_range(request: &pb::DeleteRangeRequest) -> Result<(), Error> {
    if request.key.is_empty() {
        Err(Error::EmptyKey)
    } else {
        Ok(())
    }
}

/// Checks a Txn, nested ones included; `max_ops` is `--max-txn-ops`.
pub fn txn(request: &pb::TxnRequest, max_ops: usize) -> Result<(), Error> {
    operations(request, max_ops)?;
    for branch in [&request.success, &request.failure] {
        // A single non-nested operation cannot conflict with anything, which is the common case.
        if branch.len() > 1 || matches!(branch.first(), Some(op) if is_txn(op)) {
            Writes::collect(branch)?;
        }
    }
    Ok(())
}

fn is_txn(op: &pb::RequestOp) -> bool {
    matches!(op.request, Some(Request::RequestTxn(_)))
}

/// Checks the operation count and each operation. A nested transaction is limited to what its
/// parent leaves of `max_ops`.
fn operations(txn: &pb::TxnRequest, max_ops: usize) -> Result<(), Error> {
    let longest = txn
        .compare
        .len()
        .max(txn.success.len())
        .max(txn.failure.len());
    let left = max_ops.checked_sub(longest).ok_or(Error::TooManyOps)?;
    if txn.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(Error::EmptyKey);
    }
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Request::RequestRange(request)) => range(request)?,
            Some(Request::RequestPut(request)) => put(request)?,
            Some(Request::RequestDeleteRange(request)) => delete_range(request)?,
            Some(Request::RequestTxn(request)) => operations(request, left)?,
            None => return Err(Error::KeyNotFound),
        }
    }
    Ok(())
}

/// The keys that one branch may modify, used to detect duplicate writes.
#[derive(Default)]
struct Writes<'a> {
    puts: HashSet<&'a [u8]>,
    /// Keys of puts with `ignore_value` or `ignore_lease`, which must exist when the put runs.
    must_exist: Vec<&'a [u8]>,
    deletes: KeySet<&'a [u8]>,
    /// The lowest start key of a delete whose `range_end` is one NUL byte, meaning all following
    /// keys. etcd's duplicate check takes that end literally and sees an empty interval, so such a
    /// delete is not in `deletes`.
    deletes_from: Option<&'a [u8]>,
}

impl<'a> Writes<'a> {
    /// Collects the writes of a branch. Fails if the branch modifies a key twice.
    ///
    /// The order matches etcd's: this level's deletes, then each nested transaction, then this
    /// level's puts. Deletes may overlap each other.
    fn collect(branch: &'a [pb::RequestOp]) -> Result<Self, Error> {
        let mut writes = Self::default();
        for op in branch {
            if let Some(Request::RequestDeleteRange(delete)) = &op.request {
                writes.delete(delete);
            }
        }
        for op in branch {
            if let Some(Request::RequestTxn(nested)) = &op.request {
                writes.nested(
                    Self::collect(&nested.success)?,
                    Self::collect(&nested.failure)?,
                )?;
            }
        }
        for op in branch {
            if let Some(Request::RequestPut(put)) = &op.request {
                writes.put(&put.key)?;
                if put.ignore_value || put.ignore_lease {
                    writes.must_exist.push(&put.key);
                }
            }
        }
        writes.check_required_keys()?;
        Ok(writes)
    }

    fn delete(&mut self, delete: &'a pb::DeleteRangeRequest) {
        let range = KeyRange::new(&delete.key[..], &delete.range_end[..]);
        if range.upper() == RangeEnd::Open {
            self.lower_deletes_from(range.key);
        } else {
            self.deletes.insert(range);
        }
    }

    fn lower_deletes_from(&mut self, key: &'a [u8]) {
        self.deletes_from = Some(self.deletes_from.map_or(key, |lowest| lowest.min(key)));
    }

    fn put(&mut self, key: &'a [u8]) -> Result<(), Error> {
        if self.deletes.contains(key) || !self.puts.insert(key) {
            return Err(Error::DuplicateKey);
        }
        Ok(())
    }

    /// Merges the writes of both branches of a nested transaction. Only one branch runs, so both
    /// may modify the same key.
    fn nested(&mut self, then: Self, otherwise: Self) -> Result<(), Error> {
        for key in &then.puts {
            self.put(key)?;
        }
        for key in otherwise.puts.difference(&then.puts) {
            self.put(key)?;
        }
        for branch in [then, otherwise] {
            self.deletes.merge(branch.deletes);
            self.must_exist.extend(branch.must_exist);
            if let Some(key) = branch.deletes_from {
                self.lower_deletes_from(key);
            }
        }
        Ok(())
    }

    /// Rejects an open-ended delete combined with an `ignore_value` or `ignore_lease` put of a key
    /// that it deletes. etcd accepts this by mistake: its members find no previous value, crash,
    /// and crash again at every restart because the entry is in their log.
    fn check_required_keys(&self) -> Result<(), Error> {
        match self.deletes_from {
            Some(start) if self.must_exist.iter().any(|key| *key >= start) => {
                Err(Error::DuplicateKey)
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn op(request: Request) -> pb::RequestOp {
        pb::RequestOp {
            request: Some(request),
        }
    }

    fn a_put(key: &'static str) -> pb::RequestOp {
        op(Request::RequestPut(pb::PutRequest {
            key: key.into(),
            ..Default::default()
        }))
    }

    fn keep(key: &'static str) -> pb::RequestOp {
        let put = pb::PutRequest {
            key: key.into(),
            ignore_value: true,
            ..Default::default()
        };
        op(Request::RequestPut(put))
    }

    fn a_delete(key: &'static str, end: &'static str) -> pb::RequestOp {
        let delete = pb::DeleteRangeRequest {
            key: key.into(),
            range_end: end.into(),
            prev_kv: false,
        };
        op(Request::RequestDeleteRange(delete))
    }

    fn a_get(key: &'static str) -> pb::RequestOp {
        op(Request::RequestRange(pb::RangeRequest {
            key: key.into(),
            ..Default::default()
        }))
    }

    fn a_txn(success: Vec<pb::RequestOp>, failure: Vec<pb::RequestOp>) -> pb::TxnRequest {
        pb::TxnRequest {
            compare: Vec::new(),
            success,
            failure,
        }
    }

    fn nest(success: Vec<pb::RequestOp>, failure: Vec<pb::RequestOp>) -> pb::RequestOp {
        op(Request::RequestTxn(a_txn(success, failure)))
    }

    #[test]
    fn ranges() {
        let good = pb::RangeRequest {
            key: "k".into(),
            range_end: "a".into(),
            ..Default::default()
        };
        let cases = [
            (good.clone(), Ok(())),
            (pb::RangeRequest::default(), Err(Error::EmptyKey)),
            (
                pb::RangeRequest {
                    sort_order: 3,
                    ..Default::default()
                },
                Err(Error::EmptyKey),
            ),
            (
                pb::RangeRequest {
                    sort_order: 3,
                    ..good.clone()
                },
                Err(Error::InvalidSortOption),
            ),
            (
                pb::RangeRequest {
                    sort_order: -1,
                    ..good.clone()
                },
                Err(Error::InvalidSortOption),
            ),
            (
                pb::RangeRequest {
                    sort_target: 5,
                    ..good.clone()
                },
                Err(Error::InvalidSortOption),
            ),
            (
                pb::RangeRequest {
                    limit: -1,
                    revision: -5,
                    ..good
                },
                Ok(()),
            ),
        ];
        for (request, expected) in cases {
            assert_eq!(range(&request), expected, "{request:?}");
        }
    }

    #[test]
    fn range_streams_are_neither_sorted_nor_filtered() {
        let good = pb::RangeRequest {
            key: "k".into(),
            ..Default::default()
        };
        let sorted = "RangeStream does not support custom sort orders";
        let filtered = "RangeStream does not support revision filters";
        let cases = [
            (
                pb::RangeRequest {
                    sort_order: 1,
                    ..good.clone()
                },
                None,
            ),
            (
                pb::RangeRequest {
                    sort_target: 3,
                    ..good.clone()
                },
                None,
            ),
            (
                pb::RangeRequest {
                    sort_order: 2,
                    min_mod_revision: 1,
                    ..good.clone()
                },
                Some(sorted),
            ),
            (
                pb::RangeRequest {
                    sort_order: 1,
                    sort_target: 4,
                    ..good.clone()
                },
                Some(sorted),
            ),
            (
                pb::RangeRequest {
                    max_create_revision: 4,
                    ..good.clone()
                },
                Some(filtered),
            ),
            (good, None),
        ];
        for (request, text) in cases {
            let expected = text.map_or(Ok(()), |text| {
                Err(Error::other(api::Code::Unimplemented, text))
            });
            assert_eq!(range_stream(&request), expected, "{request:?}");
        }
    }

    #[test]
    fn puts() {
        let put_of = |key: &'static str, value: &'static str, lease, ignore_value, ignore_lease| {
            pb::PutRequest {
                key: key.into(),
                value: value.into(),
                lease,
                ignore_value,
                ignore_lease,
                prev_kv: false,
            }
        };
        let cases = [
            (put_of("", "v", 1, true, true), Err(Error::EmptyKey)),
            (put_of("k", "v", 1, true, true), Err(Error::ValueProvided)),
            (put_of("k", "", 1, true, true), Err(Error::LeaseProvided)),
            (put_of("k", "", 0, true, true), Ok(())),
            (put_of("k", "v", -1, false, false), Ok(())),
        ];
        for (request, expected) in cases {
            assert_eq!(put(&request), expected, "{request:?}");
        }
    }

    #[test]
    fn lengths_of_nested_transactions_add_up() {
        let puts = |n: usize| -> Vec<_> { (0..n).map(|_| a_get("k")).collect() };
        assert_eq!(txn(&a_txn(puts(128), puts(128)), 128), Ok(()));
        assert_eq!(txn(&a_txn(puts(129), vec![]), 128), Err(Error::TooManyOps));
        assert_eq!(txn(&a_txn(vec![], puts(129)), 128), Err(Error::TooManyOps));
        let compares = pb::TxnRequest {
            compare: vec![pb::Compare::default(); 129],
            ..Default::default()
        };
        assert_eq!(txn(&compares, 128), Err(Error::TooManyOps));

        let mut ops = puts(127);
        ops.push(nest(vec![], vec![]));
        assert_eq!(txn(&a_txn(ops.clone(), vec![]), 128), Ok(()));
        ops[127] = nest(vec![a_get("k")], vec![]);
        assert_eq!(txn(&a_txn(ops, vec![]), 128), Err(Error::TooManyOps));
    }

    #[test]
    fn reports_errors_in_etcd_order() {
        let empty_compare = vec![pb::Compare::default()];
        let bad = pb::TxnRequest {
            compare: empty_compare,
            success: vec![pb::RequestOp::default()],
            failure: vec![],
        };
        assert_eq!(txn(&bad, 128), Err(Error::EmptyKey));
        assert_eq!(txn(&bad, 0), Err(Error::TooManyOps));
        let empty = vec![pb::RequestOp::default()];
        assert_eq!(
            txn(&a_txn(empty.clone(), vec![a_put("")]), 128),
            Err(Error::KeyNotFound)
        );
        assert_eq!(
            txn(&a_txn(vec![a_put("")], empty.clone()), 128),
            Err(Error::EmptyKey)
        );
        // An empty operation in the failure branch is reported before a duplicate in the success
        // branch.
        assert_eq!(
            txn(&a_txn(vec![a_put("k"), a_put("k")], empty), 128),
            Err(Error::KeyNotFound)
        );
        assert_eq!(
            txn(
                &a_txn(vec![nest(vec![a_delete("", "")], vec![])], vec![]),
                128
            ),
            Err(Error::EmptyKey)
        );
        assert_eq!(txn(&pb::TxnRequest::default(), 128), Ok(()));
    }

    #[test]
    fn overlaps() {
        let duplicate = Err(Error::DuplicateKey);
        let cases: Vec<(Vec<pb::RequestOp>, Result<(), Error>)> = vec![
            (vec![a_put("a"), a_put("b"), a_get("a")], Ok(())),
            (vec![a_put("a"), a_put("a")], duplicate.clone()),
            (vec![a_put("a"), a_delete("a", "")], duplicate.clone()),
            (vec![a_delete("a", ""), a_put("a")], duplicate.clone()),
            (vec![a_put("b"), a_delete("a", "c")], duplicate.clone()),
            (vec![a_put("c"), a_delete("a", "c")], Ok(())),
            (vec![a_put("b"), a_delete("c", "a")], Ok(())),
            (
                vec![a_delete("a", "c"), a_delete("b", "d"), a_delete("b", "")],
                Ok(()),
            ),
            (
                vec![a_delete("a", "c"), a_delete("b", "d"), a_put("cc")],
                duplicate.clone(),
            ),
            // A `range_end` of one NUL byte is taken literally.
            (vec![a_put("k"), a_delete("a", "\0")], Ok(())),
            (vec![a_delete("a", "\0"), a_put("k")], Ok(())),
            // The branches of one nested transaction are mutually exclusive.
            (vec![nest(vec![a_put("a")], vec![a_put("a")])], Ok(())),
            (
                vec![nest(vec![a_put("a")], vec![a_delete("a", "")])],
                Ok(()),
            ),
            // Both branches can conflict with the parent and with sibling transactions.
            (
                vec![nest(vec![a_put("a")], vec![a_put("a")]), a_put("a")],
                duplicate.clone(),
            ),
            (
                vec![nest(vec![], vec![a_put("a")]), a_put("a")],
                duplicate.clone(),
            ),
            (
                vec![nest(vec![], vec![a_delete("a", "")]), a_put("a")],
                duplicate.clone(),
            ),
            (
                vec![nest(vec![a_put("b")], vec![]), a_delete("a", "c")],
                duplicate.clone(),
            ),
            (
                vec![
                    nest(vec![a_put("a")], vec![]),
                    nest(vec![], vec![a_put("a")]),
                ],
                duplicate.clone(),
            ),
            (
                vec![
                    nest(vec![a_delete("a", "")], vec![]),
                    nest(vec![a_put("a")], vec![]),
                ],
                duplicate.clone(),
            ),
            (
                vec![nest(vec![a_put("a"), a_put("a")], vec![])],
                duplicate.clone(),
            ),
            (
                vec![
                    nest(vec![nest(vec![a_put("a")], vec![])], vec![]),
                    a_put("a"),
                ],
                duplicate,
            ),
        ];
        for (branch, expected) in cases {
            assert_eq!(
                txn(&a_txn(branch.clone(), vec![]), 128),
                expected,
                "{branch:?}"
            );
            assert_eq!(
                txn(&a_txn(vec![], branch.clone()), 128),
                expected,
                "failure: {branch:?}"
            );
        }
    }

    /// etcd accepts these requests, and all its members then crash on the entry at every restart.
    #[test]
    fn rejects_ignore_value_put_of_deleted_key() {
        let duplicate = Err(Error::DuplicateKey);
        let check = |branch: Vec<pb::RequestOp>| txn(&a_txn(branch, vec![]), 128);
        assert_eq!(check(vec![a_delete("k", "\0"), keep("k")]), duplicate);
        assert_eq!(check(vec![a_delete("a", "\0"), keep("k")]), duplicate);
        assert_eq!(
            check(vec![a_delete("a", "\0"), nest(vec![keep("k")], vec![])]),
            duplicate
        );
        assert_eq!(
            check(vec![nest(vec![], vec![a_delete("a", "\0")]), keep("k")]),
            duplicate
        );
        assert_eq!(check(vec![a_delete("l", "\0"), keep("k")]), Ok(()));
        assert_eq!(
            txn(&a_txn(vec![keep("k")], vec![a_delete("k", "\0")]), 128),
            Ok(())
        );
    }

    proptest! {
        /// The model is a linear search over all added intervals.
        #[test]
        fn intervals_are_a_set_of_keys(
            added in proptest::collection::vec(("[a-c]{1,3}", "[a-c]{0,3}"), 0..20),
            asked in proptest::collection::vec("[a-c]{1,3}", 20),
        ) {
            let mut intervals = KeySet::default();
            for (start, end) in &added {
                intervals.insert(KeyRange::new(start.as_bytes(), end.as_bytes()));
            }
            for key in &asked {
                let expected = added.iter().any(|(start, end)| {
                    if end.is_empty() { start == key } else { start <= key && key < end }
                });
                prop_assert_eq!(intervals.contains(key.as_bytes()), expected, "{} in {:?}", key, added);
            }
        }
    }
}
