//! Beside members of 3.4 only what they understand may go into the log: they end at anything else (docs/internals/membership.md).

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::raftpb::Entry;
use apply::{Op, Request};
use bootstrap::is_old;
use bytes::Bytes;
use cluster::{LegacyRequest, Version};

use super::Member;
use super::proposer::Proposer;

/// How long a request that is too new waits for the cluster to get there: after the last old member is gone, the leader
/// raises the cluster version within moments.
const PATIENCE: Duration = Duration::from_secs(1);
/// How often it looks.
const LOOK: Duration = Duration::from_millis(20);

impl Member {
    /// To be called when the cluster version may have changed.
    pub(super) fn note_cluster_version(&self) {
        let version = self.membership().version();
        if let Some(is_old) = is_old(version) {
            self.proposer.beside_old.store(is_old, Ordering::Release);
        }
    }
}

impl Proposer {
    /// Whether there may be members of 3.4.
    pub(super) fn is_beside_old(&self) -> bool {
        self.beside_old.load(Ordering::Acquire)
    }

    /// The entry for a request, in a form that all members understand.
    pub(super) async fn encode(&self, request: &Request) -> Result<Bytes, api::Error> {
        if self.is_beside_old() {
            // That is rare and would only make all requests bigger.
            return Box::pin(self.encode_for_old(request)).await;
        }
        Ok(apply::encode(request))
    }

    async fn encode_for_old(&self, request: &Request) -> Result<Bytes, api::Error> {
        let began = self.runtime.now();
        loop {
            if let Some(data) = for_old_members(request) {
                return Ok(data);
            }
            if self.runtime.since(began) > PATIENCE {
                return Err(api::Error::NotCapable);
            }
            self.runtime.sleep(LOOK).await;
            if !self.is_beside_old() {
                return Ok(apply::encode(request));
            }
        }
    }
}

/// The entry for a request, if members of 3.4 understand it.
fn for_old_members(request: &Request) -> Option<Bytes> {
    let legacy = match &request.op {
        Op::ClusterMemberAttrSet(set) => {
            let attributes = set.member_attributes.clone().unwrap_or_default();
            Some(LegacyRequest::SetAttributes {
                member_id: set.member_id,
                name: attributes.name,
                client_urls: attributes.client_urls,
            })
        }
        Op::ClusterVersionSet(set) => {
            let version: Version = set.ver.parse().ok()?;
            if version >= Version::V3_5 {
                // All members have told that they are at least that.
                return Some(apply::encode(request));
            }
            Some(LegacyRequest::SetVersion(version))
        }
        _ => None,
    };
    if let Some(legacy) = legacy {
        return Some(legacy.encode(request.id).into());
    }
    let entry = Entry {
        data: apply::encode(request),
        ..Entry::default()
    };
    let needed = cluster::wal_version([&entry]);
    (needed <= Some(Version::V3_4)).then_some(entry.data)
}

#[cfg(test)]
mod tests {
    use api::etcdserverpb as pb;

    use super::*;

    fn data(op: Op) -> Option<Bytes> {
        for_old_members(&Request {
            id: 7,
            username: String::new(),
            auth_revision: 0,
            op,
        })
    }

    #[test]
    fn members_of_3_4_get_what_they_know() {
        let version = |text: &str| {
            Op::ClusterVersionSet(api::membershippb::ClusterVersionSetRequest {
                ver: text.to_owned(),
            })
        };
        let publish = Op::ClusterMemberAttrSet(api::membershippb::ClusterMemberAttrSetRequest {
            member_id: 1,
            member_attributes: None,
        });
        for (op, legacy) in [
            (publish, true),
            (version("3.4.0"), true),
            (version("3.7.0"), false),
            (Op::Put(pb::PutRequest::default()), false),
        ] {
            let data = data(op).unwrap();
            assert_eq!(cluster::is_legacy_entry(&data), legacy);
            assert_eq!(api::raft_request_id(&data), Some(7));
        }
        let downgrade = api::membershippb::DowngradeInfoSetRequest::default();
        assert_eq!(data(Op::DowngradeInfoSet(downgrade)), None);
    }
}
