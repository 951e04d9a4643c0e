//! Request types of the differential gRPC tests.

use std::time::Duration;

use api::etcdserverpb as pb;
use tonic::{Status, Streaming};

use super::admin::Admin;
use super::clients::Clients;
use super::normalize::{self, RenderedResponse};
use super::stream::WatchStream;
use super::watcher::WatchLog;

/// One request to a server.
#[derive(Clone, Debug)]
pub enum Request {
    /// `KV.Range`.
    Range(pb::RangeRequest),
    /// `KV.RangeStream`. The chunks are merged before comparison, because their sizes may differ.
    RangeStream(pb::RangeRequest),
    /// `KV.Put`.
    Put(pb::PutRequest),
    /// `KV.DeleteRange`.
    Delete(pb::DeleteRangeRequest),
    /// `KV.Txn`.
    Txn(pb::TxnRequest),
    /// `KV.Compact`.
    Compact(pb::CompactionRequest),
    /// `Lease.LeaseGrant` with a client-chosen ID.
    Grant(pb::LeaseGrantRequest),
    /// `Lease.LeaseRevoke`.
    Revoke(pb::LeaseRevokeRequest),
    /// `Lease.LeaseTimeToLive`.
    TimeToLive(pb::LeaseTimeToLiveRequest),
    /// `Lease.LeaseLeases`.
    Leases,
    /// `Lease.LeaseKeepAlive`: sends these IDs on one stream, then half-closes it.
    KeepAlive(Vec<i64>),
    /// `Maintenance.HashKV` at this revision.
    HashKv(i64),
    /// `Maintenance.Status`.
    Status,
    /// `Maintenance.Alarm` with action `GET` and this alarm type.
    Alarms(i32),
    /// `Cluster.MemberList`, linearizable if `true`.
    Members(bool),
    /// Creates a watcher on the shared stream.
    WatchCreate(pb::WatchCreateRequest),
    /// Cancels a watcher on the shared stream.
    WatchCancel(i64),
    /// Requests a progress notification on the shared stream.
    WatchProgress,
    /// Creates a watcher on a new stream; only the first response is compared.
    WatchOnce(pb::WatchCreateRequest),
    /// An auth, membership, maintenance, lock or election request.
    Admin(Admin),
}

/// Timeout of one request; generous because the machine may be busy. A timeout on one side counts
/// as a difference.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

impl Request {
    /// Sends the request and renders its response, error or timeout.
    pub async fn send(&self, clients: &mut Clients, watch: &mut WatchLog) -> RenderedResponse {
        match tokio::time::timeout(REQUEST_TIMEOUT, self.execute(clients, watch)).await {
            Ok(Ok(response)) => response,
            Ok(Err(status)) => RenderedResponse::error(&status),
            Err(_) => RenderedResponse(format!("no response within {REQUEST_TIMEOUT:?}")),
        }
    }

    async fn execute(
        &self,
        clients: &mut Clients,
        watch: &mut WatchLog,
    ) -> Result<RenderedResponse, Status> {
        match self {
            Self::Range(_)
            | Self::RangeStream(_)
            | Self::Put(_)
            | Self::Delete(_)
            | Self::Txn(_)
            | Self::Compact(_) => self.kv(clients, watch).await,
            Self::Grant(_)
            | Self::Revoke(_)
            | Self::TimeToLive(_)
            | Self::Leases
            | Self::KeepAlive(_) => self.lease(clients).await,
            Self::HashKv(_) | Self::Status | Self::Alarms(_) | Self::Members(_) => {
                self.maintenance(clients).await
            }
            Self::WatchCreate(request) => Ok(watch.create(request.clone()).await),
            Self::WatchCancel(id) => Ok(watch.cancel(*id).await),
            Self::WatchProgress => Ok(watch.progress().await),
            Self::WatchOnce(request) => {
                let mut stream = WatchStream::open(clients, request.clone()).await?;
                let mut response = stream.next(REQUEST_TIMEOUT).await?.unwrap_or_default();
                normalize::header(&mut response.header);
                Ok(RenderedResponse::of(&response))
            }
            Self::Admin(request) => request.execute(clients).await,
        }
    }

    async fn kv(
        &self,
        clients: &mut Clients,
        watch: &mut WatchLog,
    ) -> Result<RenderedResponse, Status> {
        let kv = &mut clients.kv;
        Ok(match self {
            Self::Range(request) => {
                let mut response = kv.range(request.clone()).await?.into_inner();
                normalize::range(request, &mut response);
                RenderedResponse::of(&response)
            }
            Self::RangeStream(request) => {
                let chunks = kv.range_stream(request.clone()).await?.into_inner();
                RenderedResponse::of(&merge(chunks).await?)
            }
            Self::Put(request) => {
                let mut response = kv.put(request.clone()).await?.into_inner();
                normalize::header(&mut response.header);
                RenderedResponse::of(&response)
            }
            Self::Delete(request) => {
                let mut response = kv.delete_range(request.clone()).await?.into_inner();
                normalize::header(&mut response.header);
                RenderedResponse::of(&response)
            }
            Self::Txn(request) => {
                let mut response = kv.txn(request.clone()).await?.into_inner();
                normalize::txn(request, &mut response);
                RenderedResponse::of(&response)
            }
            Self::Compact(request) => {
                // Compaction would race with unsynced watchers, so let them catch up first.
                watch.settle().await;
                let mut response = kv.compact(*request).await?.into_inner();
                normalize::header(&mut response.header);
                RenderedResponse::of(&response)
            }
            _ => unreachable!("dispatched by `execute`"),
        })
    }

    async fn lease(&self, clients: &mut Clients) -> Result<RenderedResponse, Status> {
        let lease = &mut clients.lease;
        Ok(match self {
            Self::Grant(request) => {
                let mut response = lease.lease_grant(*request).await?.into_inner();
                normalize::header(&mut response.header);
                RenderedResponse::of(&response)
            }
            Self::Revoke(request) => {
                let mut response = lease.lease_revoke(*request).await?.into_inner();
                normalize::header(&mut response.header);
                RenderedResponse::of(&response)
            }
            Self::TimeToLive(request) => {
                let mut response = lease.lease_time_to_live(*request).await?.into_inner();
                normalize::header(&mut response.header);
                // The remaining TTL depends on timing.
                if response.ttl >= 0 {
                    response.ttl = 0;
                }
                response.keys.sort();
                RenderedResponse::of(&response)
            }
            Self::Leases => {
                let request = pb::LeaseLeasesRequest {};
                let mut response = lease.lease_leases(request).await?.into_inner();
                normalize::header(&mut response.header);
                response.leases.sort_by_key(|lease| lease.id);
                RenderedResponse::of(&response)
            }
            Self::KeepAlive(ids) => {
                let requests: Vec<_> = ids
                    .iter()
                    .map(|id| pb::LeaseKeepAliveRequest { id: *id })
                    .collect();
                let stream = lease.lease_keep_alive(tokio_stream::iter(requests)).await?;
                let mut stream = stream.into_inner();
                let mut responses = Vec::new();
                while let Some(mut response) = stream.message().await? {
                    normalize::header(&mut response.header);
                    responses.push(response);
                }
                RenderedResponse::of(&responses)
            }
            _ => unreachable!("dispatched by `execute`"),
        })
    }

    async fn maintenance(&self, clients: &mut Clients) -> Result<RenderedResponse, Status> {
        let maintenance = &mut clients.maintenance;
        Ok(match self {
            Self::HashKv(revision) => {
                let request = pb::HashKvRequest {
                    revision: *revision,
                };
                let mut response = maintenance.hash_kv(request).await?.into_inner();
                normalize::header(&mut response.header);
                RenderedResponse::of(&response)
            }
            Self::Status => {
                let response = maintenance.status(pb::StatusRequest {}).await?;
                let mut response = response.into_inner();
                normalize::header(&mut response.header);
                response.raft_term = response.raft_term.min(1);
                response.raft_index = response.raft_index.min(1);
                response.raft_applied_index = response.raft_applied_index.min(1);
                response.db_size = response.db_size.min(1);
                response.db_size_in_use = response.db_size_in_use.min(1);
                // etcd lists its alarms in a random order.
                response.errors.sort();
                RenderedResponse::of(&response)
            }
            Self::Alarms(alarm) => {
                let request = pb::AlarmRequest {
                    action: 0,
                    member_id: 0,
                    alarm: *alarm,
                };
                let mut response = maintenance.alarm(request).await?.into_inner();
                response.alarms.sort_by_key(|it| (it.alarm, it.member_id));
                normalize::header(&mut response.header);
                RenderedResponse::of(&response)
            }
            Self::Members(linearizable) => {
                let request = pb::MemberListRequest {
                    linearizable: *linearizable,
                };
                let mut response = clients.cluster.member_list(request).await?.into_inner();
                normalize::header(&mut response.header);
                RenderedResponse::of(&response)
            }
            _ => unreachable!("dispatched by `execute`"),
        })
    }
}

/// Merges the chunks of a range stream into one response.
async fn merge(
    mut chunks: Streaming<pb::RangeStreamResponse>,
) -> Result<pb::RangeResponse, Status> {
    let mut merged = pb::RangeResponse::default();
    let mut headers = 0;
    while let Some(chunk) = chunks.message().await? {
        let chunk = chunk.range_response.unwrap_or_default();
        headers += usize::from(chunk.header.is_some());
        merged.header = chunk.header.or(merged.header);
        merged.kvs.extend(chunk.kvs);
        merged.more |= chunk.more;
        merged.count += chunk.count;
    }
    if headers != 1 {
        return Err(Status::internal(format!("{headers} chunks had a header")));
    }
    normalize::header(&mut merged.header);
    Ok(merged)
}
