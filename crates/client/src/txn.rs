//! Transaction builder.

use api::etcdserverpb as pb;
use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::request_op::Request;
use bytes::Bytes;

use crate::{Client, Error};

/// A transaction: runs one list of operations if all comparisons hold, and another list otherwise.
///
/// ```no_run
/// # async fn example(client: stele_client::Client) -> Result<(), stele_client::Error> {
/// use stele_client::{Txn, get, key, put};
///
/// let response = Txn::new()
///     .when(key("owner").version().equals(0))
///     .and_then(put("owner", "me"))
///     .or_else(get("owner"))
///     .commit(&client)
///     .await?;
/// println!("mine: {}", response.succeeded);
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Txn(pb::TxnRequest);

/// One operation of a transaction, converted from the corresponding request.
#[derive(Clone, Debug, PartialEq)]
pub struct Op(pb::RequestOp);

/// The key or key range of a comparison; see [`key`].
#[derive(Clone, Debug)]
pub struct Key(Bytes, Bytes);

/// The numeric attribute of a key that is compared.
#[derive(Clone, Debug)]
pub struct Operand {
    key: Key,
    target: CompareTarget,
}

/// Starts a comparison on a key.
pub fn key(key: impl Into<Bytes>) -> Key {
    Key(key.into(), Bytes::new())
}

/// Starts a comparison that must hold for every key with `prefix`.
pub fn keys_with_prefix(prefix: impl Into<Bytes>) -> Key {
    let (key, end) = crate::prefix_range(prefix);
    Key(key, end)
}

impl Key {
    /// Compares the version: the number of puts since the key was created, or 0 if it does not
    /// exist.
    pub fn version(self) -> Operand {
        self.operand(CompareTarget::Version)
    }

    /// Compares the create revision, which is 0 if the key does not exist.
    pub fn create_revision(self) -> Operand {
        self.operand(CompareTarget::Create)
    }

    /// Compares the revision of the last change, which is 0 if the key does not exist.
    pub fn mod_revision(self) -> Operand {
        self.operand(CompareTarget::Mod)
    }

    /// Compares the lease ID, which is 0 if the key has no lease.
    pub fn lease(self) -> Operand {
        self.operand(CompareTarget::Lease)
    }

    /// Holds if the key's value equals `value`.
    pub fn has_value(self, value: impl Into<Bytes>) -> pb::Compare {
        self.value_compared(CompareResult::Equal, value)
    }

    /// Compares the value bytewise.
    pub fn value_compared(self, result: CompareResult, value: impl Into<Bytes>) -> pb::Compare {
        let target = TargetUnion::Value(value.into());
        self.operand(CompareTarget::Value).compare(result, target)
    }

    fn operand(self, target: CompareTarget) -> Operand {
        Operand { key: self, target }
    }
}

impl Operand {
    /// Holds if the operand equals `number`.
    pub fn equals(self, number: i64) -> pb::Compare {
        self.compared(CompareResult::Equal, number)
    }

    /// Holds if the operand differs from `number`.
    pub fn differs_from(self, number: i64) -> pb::Compare {
        self.compared(CompareResult::NotEqual, number)
    }

    /// Holds if the operand is less than `number`.
    pub fn less_than(self, number: i64) -> pb::Compare {
        self.compared(CompareResult::Less, number)
    }

    /// Holds if the operand is greater than `number`.
    pub fn greater_than(self, number: i64) -> pb::Compare {
        self.compared(CompareResult::Greater, number)
    }

    fn compared(self, result: CompareResult, number: i64) -> pb::Compare {
        let target = match self.target {
            CompareTarget::Create => TargetUnion::CreateRevision(number),
            CompareTarget::Mod => TargetUnion::ModRevision(number),
            CompareTarget::Lease => TargetUnion::Lease(number),
            CompareTarget::Version | CompareTarget::Value => TargetUnion::Version(number),
        };
        self.compare(result, target)
    }

    fn compare(self, result: CompareResult, target: TargetUnion) -> pb::Compare {
        let Key(key, range_end) = self.key;
        pb::Compare {
            result: result.into(),
            target: self.target.into(),
            key,
            range_end,
            target_union: Some(target),
        }
    }
}

impl Txn {
    /// Creates an empty transaction.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a comparison. All comparisons must hold.
    pub fn when(mut self, compare: pb::Compare) -> Self {
        self.0.compare.push(compare);
        self
    }

    /// Adds an operation to run if all comparisons hold.
    pub fn and_then(mut self, op: impl Into<Op>) -> Self {
        self.0.success.push(op.into().0);
        self
    }

    /// Adds an operation to run if any comparison fails.
    pub fn or_else(mut self, op: impl Into<Op>) -> Self {
        self.0.failure.push(op.into().0);
        self
    }

    /// Executes the transaction.
    pub async fn commit(self, client: &Client) -> Result<pb::TxnResponse, Error> {
        client.txn(self.0).await
    }
}

impl From<Txn> for pb::TxnRequest {
    fn from(txn: Txn) -> Self {
        txn.0
    }
}

macro_rules! operations {
    ($($request:ty => $variant:ident,)*) => {
        $(impl From<$request> for Op {
            fn from(request: $request) -> Self {
                Self(pb::RequestOp { request: Some(Request::$variant(request)) })
            }
        })*
    };
}

operations! {
    pb::RangeRequest => RequestRange,
    pb::PutRequest => RequestPut,
    pb::DeleteRangeRequest => RequestDeleteRange,
    pb::TxnRequest => RequestTxn,
}

impl From<Txn> for Op {
    fn from(txn: Txn) -> Self {
        txn.0.into()
    }
}

/// Returns the key-value pairs of the range operation at `index`, or none if it is not a range.
pub(crate) fn range_kvs(response: &pb::TxnResponse, index: usize) -> &[api::RawKv] {
    use api::etcdserverpb::response_op::Response;
    match response.responses.get(index).map(|op| &op.response) {
        Some(Some(Response::ResponseRange(range))) => &range.kvs,
        _ => &[],
    }
}
