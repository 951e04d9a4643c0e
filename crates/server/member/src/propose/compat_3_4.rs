//! Compatibility with 3.4 members, which crash on log entries that they do not know
//! (docs/internals/membership.md).

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::raftpb::Entry;
use apply::{Op, Request};
use bootstrap::is_legacy_version;
use bytes::Bytes;
use membership::{LegacyRequest, Version};

use crate::Member;
use crate::propose::proposer::Proposer;

/// How long a request that 3.4 does not support waits for the cluster version to rise. The leader
/// raises it shortly after the last 3.4 member is gone.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often such a request checks the cluster version.
const UPGRADE_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Member {
    /// Updates the compatibility mode. Must be called whenever the cluster version may have
    /// changed.
    pub(crate) fn update_compat_mode(&self) {
        let version = self.membership().version();
        if let Some(is_legacy) = is_legacy_version(version) {
            self.proposer
                .has_legacy_members
                .store(is_legacy, Ordering::Release);
        }
    }
}

impl Proposer {
    /// Returns whether the cluster may contain 3.4 members.
    pub(crate) fn has_legacy_members(&self) -> bool {
        self.has_legacy_members.load(Ordering::Acquire)
    }

    /// Encodes a request in a form that all members understand.
    pub(crate) async fn encode(&self, request: &Request) -> Result<Bytes, api::Error> {
        if self.has_legacy_members() {
            // Boxed, because this is rare and would enlarge the future of every request.
            return Box::pin(self.encode_or_wait_for_upgrade(request)).await;
        }
        Ok(apply::encode(request))
    }

    async fn encode_or_wait_for_upgrade(&self, request: &Request) -> Result<Bytes, api::Error> {
        let began = self.runtime.now();
        loop {
            if let Some(data) = encode_for_3_4(request) {
                return Ok(data);
            }
            if self.runtime.since(began) > UPGRADE_TIMEOUT {
                return Err(api::Error::NotCapable);
            }
            self.runtime.sleep(UPGRADE_POLL_INTERVAL).await;
            if !self.has_legacy_members() {
                return Ok(apply::encode(request));
            }
        }
    }
}

/// Encodes a request for 3.4 members. Returns `None` if they do not support it.
fn encode_for_3_4(request: &Request) -> Option<Bytes> {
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
                // All members have reported at least this version.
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
    let needed = membership::wal_version([&entry]);
    (needed <= Some(Version::V3_4)).then_some(entry.data)
}

#[cfg(test)]
mod tests {
    use api::etcdserverpb as pb;

    use super::*;

    fn data(op: Op) -> Option<Bytes> {
        encode_for_3_4(&Request {
            id: 7,
            username: String::new(),
            auth_revision: 0,
            op,
        })
    }

    #[test]
    fn encodes_only_requests_that_3_4_supports() {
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
            assert_eq!(membership::is_legacy_entry(&data), legacy);
            assert_eq!(api::raft_request_id(&data), Some(7));
        }
        let downgrade = api::membershippb::DowngradeInfoSetRequest::default();
        assert_eq!(data(Op::DowngradeInfoSet(downgrade)), None);
    }
}
