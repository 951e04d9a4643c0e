//! Single requests, whose cost should depend on no dimension.

use std::time::Duration;

use api::etcdserverpb as pb;
use client::{Client, Session, Txn, get, get_prefix, put};

use super::population::{self, LEASE, PREFIX, Population};
use super::{Probe, probe};
use crate::Error;

/// The probes that run in every dimension.
pub(super) static ALL: &[Probe] = &[
    probe!(request "idle for a second", |_p| tokio::time::sleep(Duration::from_secs(1)).await),
    probe!(request "get", |p| p.client.range(get(p.next_key())).await?),
    probe!(request "get at an old revision", |p| {
        p.client.range(pb::RangeRequest { revision: p.revision, ..get(p.next_key()) }).await?
    }),
    probe!(request "first page of a prefix", |p| {
        p.client.range(pb::RangeRequest { limit: 50, ..get_prefix(PREFIX) }).await?
    }),
    probe!(request "count of a prefix", |p| {
        p.client.range(pb::RangeRequest { count_only: true, ..get_prefix(PREFIX) }).await?
    }),
    probe!(request "put", |p| p.client.put(put(p.next_key(), "value")).await?),
    probe!(request "compare and put", |p| {
        let key = p.next_key();
        let exists = client::key(key.clone()).version().greater_than(0);
        Txn::new().when(exists).and_then(put(key, "value")).commit(&p.client).await?
    }),
    probe!(request "put and delete", |p| {
        let key = format!("scratch/{}", p.next_number());
        p.client.put(put(key.clone(), "value")).await?;
        p.client.delete_range(client::delete(key)).await?
    }),
    probe!(request "lease grant, put and revoke", |p| {
        let id = population::grant(&p.client, 0).await?;
        p.client.put(pb::PutRequest { lease: id, ..put("leased", "value") }).await?;
        p.client.lease_revoke(pb::LeaseRevokeRequest { id }).await?
    }),
    probe!(request "lease keep-alive", |p| keep_alive(p).await?),
    probe!(request "lease time to live", |p| {
        p.client.lease_time_to_live(pb::LeaseTimeToLiveRequest { id: LEASE, keys: false }).await?
    }),
    probe!(request "watch and cancel", |p| p.client.watch(population::watch_request(0)).await?),
    probe!(request "lock and unlock", |p| lock_once(&p.client).await?),
    probe!(request "campaign and resign", |p| {
        let session = Session::new(&p.client, population::LEASE_TTL_SECONDS).await?;
        p.client.election("election").campaign(&session, "").await?.resign().await?;
        session.close().await?;
    }),
    probe!(request "status", |p| p.admin.status(pb::StatusRequest {}).await?),
    probe!(request "member list", |p| p.admin.member_list(pb::MemberListRequest::default()).await?),
    probe!(request "alarm list", |p| p.admin.alarm(pb::AlarmRequest::default()).await?),
    probe!(request "metrics", |p| testkit::web::get(&p.endpoint, "/metrics")),
];

/// Takes and releases a lock in a new session.
async fn lock_once(client: &Client) -> Result<(), client::Error> {
    let session = Session::new(client, population::LEASE_TTL_SECONDS).await?;
    session.lock("lock").await?.unlock().await?;
    session.close().await
}

async fn keep_alive(population: &Population) -> Result<(), Error> {
    let mut stream = population.client.lease_keep_alive_stream().await?;
    stream
        .send(&pb::LeaseKeepAliveRequest { id: LEASE })
        .await?;
    stream.message().await?.map(drop).ok_or(Error::ServerExited)
}
