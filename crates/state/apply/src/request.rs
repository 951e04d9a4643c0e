//! Encoding and decoding of the requests in log entries.

use api::etcdserverpb as pb;
use auth::{AuthOp, Caller};
use bytes::Bytes;
use membership::LegacyRequest;
use prost::Message;

/// Field number of `header` in `InternalRaftRequest`.
const HEADER_TAG: u32 = 100;

/// A decoded log entry request.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// The ID under which the proposer registered its waiter. Another member's request may have the
    /// same ID.
    pub id: u64,
    /// Name of the user on whose behalf the request was proposed; empty without auth.
    pub username: String,
    /// Auth revision at proposal time; 0 without auth.
    pub auth_revision: u64,
    /// The requested operation.
    pub op: Op,
}

/// A requested operation, with one variant per field of `InternalRaftRequest`.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs)] // the variants are named after the protobuf messages
pub enum Op {
    Range(pb::RangeRequest),
    Put(pb::PutRequest),
    DeleteRange(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
    Compaction(pb::CompactionRequest),
    LeaseGrant(pb::LeaseGrantRequest),
    LeaseRevoke(pb::LeaseRevokeRequest),
    LeaseCheckpoint(pb::LeaseCheckpointRequest),
    Alarm(pb::AlarmRequest),
    ClusterVersionSet(api::membershippb::ClusterVersionSetRequest),
    ClusterMemberAttrSet(api::membershippb::ClusterMemberAttrSetRequest),
    DowngradeInfoSet(api::membershippb::DowngradeInfoSetRequest),
    /// Only upstream's tests propose it; it changes nothing.
    DowngradeVersionTest,
    /// A request that concerns users, roles, permissions or tokens.
    Auth(AuthOp),
    /// A request for the v2 store, which Stele does not keep. `is_write` is false for quorum reads
    /// and clock ticks.
    Skipped {
        is_write: bool,
    },
}

/// Maximum number of compares, and of operations, in a small transaction.
const MAX_SMALL_TXN_OPS: usize = 8;

impl Op {
    /// Returns whether the operation changes users, roles, or whether authentication is enabled.
    pub fn changes_auth(&self) -> bool {
        matches!(self, Self::Auth(op) if !op.is_read_only() && !matches!(op, AuthOp::Authenticate(_)))
    }

    /// Clears all `prev_kv` flags. They only affect the response, so the effect on the store stays
    /// the same.
    pub fn drop_previous_values(&mut self) {
        fn drop_in(txn: &mut pb::TxnRequest) {
            for op in txn.success.iter_mut().chain(&mut txn.failure) {
                match &mut op.request {
                    Some(pb::request_op::Request::RequestPut(put)) => put.prev_kv = false,
                    Some(pb::request_op::Request::RequestDeleteRange(delete)) => {
                        delete.prev_kv = false;
                    }
                    Some(pb::request_op::Request::RequestTxn(nested)) => drop_in(nested),
                    Some(pb::request_op::Request::RequestRange(_)) | None => {}
                }
            }
        }
        match self {
            Self::Put(put) => put.prev_kv = false,
            Self::DeleteRange(delete) => delete.prev_kv = false,
            Self::Txn(txn) => drop_in(txn),
            _ => {}
        }
    }

    /// Returns whether the operation is cheap to apply: a put, or a transaction on a few single
    /// keys.
    pub fn is_small(&self) -> bool {
        match self {
            Self::Put(_) => true,
            Self::Txn(txn) => {
                let operations = || txn.success.iter().chain(&txn.failure);
                if txn.compare.len().max(operations().count()) > MAX_SMALL_TXN_OPS {
                    return false;
                }
                let compares_single_keys = txn.compare.iter().all(|it| it.range_end.is_empty());
                compares_single_keys && operations().all(is_single_key)
            }
            _ => false,
        }
    }
}

fn is_single_key(operation: &pb::RequestOp) -> bool {
    use pb::request_op::Request as Of;
    match &operation.request {
        Some(Of::RequestPut(_)) => true,
        Some(Of::RequestRange(range)) => range.range_end.is_empty(),
        Some(Of::RequestDeleteRange(delete)) => delete.range_end.is_empty(),
        Some(Of::RequestTxn(_)) | None => false,
    }
}

/// The reason why an entry's data is not a request that this member can apply.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The data is valid in neither the current format nor that of 3.5.
    #[error("unmarshal should never fail ({0})")]
    Malformed(#[from] prost::DecodeError),
    /// A 3.5 request about the cluster's membership or version is malformed.
    #[error(transparent)]
    Legacy(#[from] membership::FatalError),
    /// No known operation field is set.
    #[error("not implemented apply")]
    UnknownOperation,
}

impl Request {
    /// Returns the user on whose behalf the request was proposed.
    pub fn caller(&self) -> Caller<'_> {
        Caller {
            username: &self.username,
            revision: self.auth_revision,
        }
    }

    /// Decodes entry data written by a member of any release.
    pub fn decode(data: &Bytes) -> Result<Self, DecodeError> {
        if membership::is_legacy_entry(data) {
            let (id, request) = LegacyRequest::decode(data)?;
            return Ok(Self::from_legacy(id, request));
        }
        let decoded = api::decode_internal(data.clone()).or_else(|error| {
            let replaced =
                crate::unknown_fields::strip(data).and_then(crate::invalid_utf8::replace);
            let decoded = replaced.and_then(|data| api::decode_internal(data).ok());
            decoded.ok_or(error)
        });
        Self::from_internal(decoded?)
    }

    /// The first field that is set determines the operation. The branches are in etcd's dispatch
    /// order.
    fn from_internal(mut raw: pb::InternalRaftRequest) -> Result<Self, DecodeError> {
        let header = raw.header.take().unwrap_or_default();
        let id = if raw.id == 0 { header.id } else { raw.id };
        let op = if let Some(r) = raw.cluster_version_set {
            Op::ClusterVersionSet(r)
        } else if let Some(r) = raw.cluster_member_attr_set {
            Op::ClusterMemberAttrSet(r)
        } else if let Some(r) = raw.downgrade_info_set {
            Op::DowngradeInfoSet(r)
        } else if raw.downgrade_version_test.is_some() {
            Op::DowngradeVersionTest
        } else if let Some(r) = raw.range {
            Op::Range(r)
        } else if let Some(r) = raw.put {
            Op::Put(r)
        } else if let Some(r) = raw.delete_range {
            Op::DeleteRange(r)
        } else if let Some(r) = raw.txn {
            Op::Txn(r)
        } else if let Some(r) = raw.compaction {
            Op::Compaction(r)
        } else if let Some(r) = raw.lease_grant {
            Op::LeaseGrant(r)
        } else if let Some(r) = raw.lease_revoke {
            Op::LeaseRevoke(r)
        } else if let Some(r) = raw.lease_checkpoint {
            Op::LeaseCheckpoint(r)
        } else if let Some(r) = raw.alarm {
            Op::Alarm(r)
        } else if let Some(op) = AuthOp::take(&mut raw) {
            Op::Auth(op)
        } else if let Some(v2) = raw.v2 {
            return Ok(Self::from_legacy(id, LegacyRequest::from_request(&v2)?));
        } else {
            return Err(DecodeError::UnknownOperation);
        };
        Ok(Self {
            id,
            username: header.username,
            auth_revision: header.auth_revision,
            op,
        })
    }

    /// Converts a v2 request about members or the cluster version to its v3 equivalent. Other v2
    /// requests are skipped.
    fn from_legacy(id: u64, request: LegacyRequest) -> Self {
        let op = match request {
            LegacyRequest::SetAttributes {
                member_id,
                name,
                client_urls,
            } => Op::ClusterMemberAttrSet(api::membershippb::ClusterMemberAttrSetRequest {
                member_id,
                member_attributes: Some(api::membershippb::Attributes { name, client_urls }),
            }),
            LegacyRequest::SetVersion(version) => {
                Op::ClusterVersionSet(api::membershippb::ClusterVersionSetRequest {
                    ver: version.to_string(),
                })
            }
            LegacyRequest::Other { method, .. } => Op::Skipped {
                is_write: matches!(method.as_str(), "PUT" | "POST" | "DELETE"),
            },
        };
        Self {
            id,
            username: String::new(),
            auth_revision: 0,
            op,
        }
    }
}

/// Returns the lease that an entry's data asks to grant or revoke. Requests for keys are not decoded.
pub fn changed_lease(data: &Bytes) -> Option<i64> {
    /// The field numbers from `range` to `txn`, which take precedence over the fields of leases.
    const KEY_TAGS: std::ops::RangeInclusive<u8> = 3..=6;
    if KEY_TAGS.contains(&(data.first()? >> 3)) {
        return None;
    }
    match Request::decode(data).ok()?.op {
        Op::LeaseGrant(request) => Some(request.id),
        Op::LeaseRevoke(request) => Some(request.id),
        _ => None,
    }
}

/// Encodes a request for the log, as an `InternalRaftRequest` in field order.
pub fn encode(request: &Request) -> Bytes {
    let header = pb::RequestHeader {
        id: request.id,
        username: request.username.clone(),
        auth_revision: request.auth_revision,
    };
    let header = &header;
    match &request.op {
        Op::Range(r) => encode_field(header, 3, r),
        Op::Put(r) => encode_field(header, 4, r),
        Op::DeleteRange(r) => encode_field(header, 5, r),
        Op::Txn(r) => encode_field(header, 6, r),
        Op::Compaction(r) => encode_field(header, 7, r),
        Op::LeaseGrant(r) => encode_field(header, 8, r),
        Op::LeaseRevoke(r) => encode_field(header, 9, r),
        Op::Alarm(r) => encode_field(header, 10, r),
        Op::LeaseCheckpoint(r) => encode_field(header, 11, r),
        Op::ClusterVersionSet(r) => encode_field(header, 1300, r),
        Op::ClusterMemberAttrSet(r) => encode_field(header, 1301, r),
        Op::DowngradeInfoSet(r) => encode_field(header, 1302, r),
        Op::DowngradeVersionTest => {
            encode_field(header, 9900, &pb::DowngradeVersionTestRequest::default())
        }
        Op::Auth(op) => {
            let length = prost::encoding::message::encoded_len(HEADER_TAG, header) + op.field_len();
            let mut buffer = Vec::with_capacity(length);
            prost::encoding::message::encode(HEADER_TAG, header, &mut buffer);
            op.encode_field(&mut buffer);
            buffer.into()
        }
        // Never proposed. It only results from decoding entries that etcd wrote.
        Op::Skipped { .. } => encode_field(header, 2, &pb::Request::default()),
    }
}

fn encode_field<M: Message>(header: &pb::RequestHeader, tag: u32, message: &M) -> Bytes {
    let length = prost::encoding::message::encoded_len(tag, message)
        + prost::encoding::message::encoded_len(HEADER_TAG, header);
    let mut buffer = Vec::with_capacity(length);
    if tag < HEADER_TAG {
        prost::encoding::message::encode(tag, message, &mut buffer);
    }
    prost::encoding::message::encode(HEADER_TAG, header, &mut buffer);
    if tag > HEADER_TAG {
        prost::encoding::message::encode(tag, message, &mut buffer);
    }
    buffer.into()
}

#[cfg(test)]
mod tests {
    use pb::request_op::Request as Of;

    use super::*;

    #[test]
    fn only_ops_on_few_single_keys_are_small() {
        let put = || Of::RequestPut(pb::PutRequest::default());
        let delete = |end: &'static str| {
            Of::RequestDeleteRange(pb::DeleteRangeRequest {
                range_end: end.into(),
                ..Default::default()
            })
        };
        let txn = |operations: Vec<Of>| {
            let operation = |request| pb::RequestOp {
                request: Some(request),
            };
            pb::TxnRequest {
                failure: operations.into_iter().map(operation).collect(),
                ..Default::default()
            }
        };
        let mut compared = txn(vec![put()]);
        compared.compare.push(pb::Compare::default());
        assert!(Op::Put(pb::PutRequest::default()).is_small());
        assert!(Op::Txn(txn(vec![put(), delete("")])).is_small());
        assert!(Op::Txn(compared.clone()).is_small());

        compared.compare[0].range_end = "z".into();
        let nested = Of::RequestTxn(txn(vec![put()]));
        for large in [
            compared,
            txn(vec![put(), delete("z")]),
            txn(vec![nested]),
            txn((0..=MAX_SMALL_TXN_OPS).map(|_| put()).collect()),
        ] {
            assert!(!Op::Txn(large.clone()).is_small(), "{large:?}");
        }
        assert!(!Op::DeleteRange(pb::DeleteRangeRequest::default()).is_small());
    }
}
