//! Convenience methods for common requests.

use api::etcdserverpb as pb;
use tonic::Status;

use super::clients::Clients;

/// A `HashKV` result. Servers with equal results have the same history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvHash {
    /// The hash.
    pub hash: u32,
    /// The compact revision; -1 if the store was never compacted.
    pub compact_revision: i64,
    /// The revision at which the hash was computed.
    pub revision: i64,
}

impl Clients {
    /// Forces earlier writes into the database file by downloading a snapshot and discarding it.
    pub async fn flush_to_disk(&mut self) -> Result<(), Status> {
        let response = self.maintenance.snapshot(pb::SnapshotRequest {}).await;
        let mut chunks = response?.into_inner();
        while chunks.message().await?.is_some() {}
        Ok(())
    }

    /// Calls `HashKV` at `revision`; 0 selects the latest.
    pub async fn hash_kv(&mut self, revision: i64) -> Result<KvHash, Status> {
        let request = pb::HashKvRequest { revision };
        let response = self.maintenance.hash_kv(request).await?.into_inner();
        // Releases before 3.6 do not set `hash_revision`, so fall back to the request or the
        // header.
        let now = response.header.map_or(0, |header| header.revision);
        let requested = if revision > 0 { revision } else { now };
        Ok(KvHash {
            hash: response.hash,
            compact_revision: response.compact_revision,
            revision: if response.hash_revision > 0 {
                response.hash_revision
            } else {
                requested
            },
        })
    }

    /// Puts a value and returns the revision.
    pub async fn put(&mut self, key: &str, value: &str) -> Result<i64, Status> {
        let request = pb::PutRequest {
            key: key.as_bytes().to_vec().into(),
            value: value.as_bytes().to_vec().into(),
            ..Default::default()
        };
        let response = self.kv.put(request).await?.into_inner();
        Ok(response.header.map_or(0, |header| header.revision))
    }

    /// Deletes a key and returns the revision.
    pub async fn delete(&mut self, key: &str) -> Result<i64, Status> {
        let request = pb::DeleteRangeRequest {
            key: key.as_bytes().to_vec().into(),
            ..Default::default()
        };
        let response = self.kv.delete_range(request).await?.into_inner();
        Ok(response.header.map_or(0, |header| header.revision))
    }

    /// Returns the key-value at `revision` (0 for the latest), and the store's current revision.
    pub async fn get(
        &mut self,
        key: &str,
        revision: i64,
    ) -> Result<(Option<api::mvccpb::KeyValue>, i64), Status> {
        let request = pb::RangeRequest {
            key: key.as_bytes().to_vec().into(),
            revision,
            ..Default::default()
        };
        let response = self.kv.range(request).await?.into_inner();
        let kv = response.kvs.first().map(api::RawKv::to_kv);
        Ok((kv, response.header.map_or(0, |header| header.revision)))
    }

    /// Returns the store's current revision.
    pub async fn revision(&mut self) -> Result<i64, Status> {
        Ok(self.get("\0", 0).await?.1)
    }

    /// Compacts the history up to `revision`.
    pub async fn compact(&mut self, revision: i64, physical: bool) -> Result<(), Status> {
        let request = pb::CompactionRequest { revision, physical };
        self.kv.compact(request).await.map(drop)
    }

    /// Grants a lease with the given ID.
    pub async fn grant(&mut self, id: i64, ttl: i64) -> Result<(), Status> {
        let request = pb::LeaseGrantRequest { id, ttl };
        self.lease.lease_grant(request).await.map(drop)
    }

    /// Returns a lease's remaining and granted TTL in seconds, and its keys in sorted order.
    pub async fn time_to_live(&mut self, id: i64) -> Result<(i64, i64, Vec<String>), Status> {
        let request = pb::LeaseTimeToLiveRequest { id, keys: true };
        let response = self.lease.lease_time_to_live(request).await?.into_inner();
        let mut keys: Vec<String> = response
            .keys
            .iter()
            .map(|key| String::from_utf8_lossy(key).into_owned())
            .collect();
        keys.sort();
        Ok((response.ttl, response.granted_ttl, keys))
    }
}
