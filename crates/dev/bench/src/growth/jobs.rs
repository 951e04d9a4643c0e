//! Work that belongs to one dimension. Most of it covers all keys, revisions, leases, watchers,
//! users or lock waiters.

use std::time::Duration;

use api::etcdserverpb as pb;
use client::{Txn, get_prefix, put};
use pb::range_request::{SortOrder, SortTarget};

use super::population::{self, Dimension, LEASE, PREFIX, Population, USER};
use super::{Probe, locks, probe};
use crate::{Error, database};

const PAGE_KEYS: i64 = 500;
/// The shortest TTL that a server with default flags grants.
const SHORT_TTL_SECONDS: i64 = 2;
/// Interval between checks whether the short leases have expired.
const EXPIRY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the probes of a dimension, with the destructive ones last.
pub(super) fn of(dimension: Dimension) -> &'static [Probe] {
    match dimension {
        Dimension::Keys => KEYS,
        Dimension::Revisions => REVISIONS,
        Dimension::Leases => LEASES,
        Dimension::Watchers => WATCHERS,
        Dimension::Users => USERS,
        Dimension::LockWaiters => LOCK_WAITERS,
    }
}

static KEYS: &[Probe] = &[
    probe!(job "all: paged list, a tenth changed", |p| list_in_pages(p, 0).await?),
    probe!(job "all: paged list with a filter", |p| list_in_pages(p, 1).await?),
    probe!(job "all: paged list in descending order", |p| list_backwards(p).await?),
    probe!(job "all: list in a stream", |p| {
        let mut chunks = p.client.range_stream(get_prefix(PREFIX)).await?;
        while chunks.message().await?.is_some() {}
    }),
    probe!(job "all: list in a read-only txn", |p| {
        let keys = pb::RangeRequest { keys_only: true, ..get_prefix(PREFIX) };
        Txn::new().and_then(keys).commit(&p.client).await?
    }),
    probe!(request "all: oldest key in a write txn", |p| {
        let oldest = pb::RangeRequest {
            limit: 1,
            sort_order: SortOrder::Ascend as i32,
            sort_target: SortTarget::Create as i32,
            ..get_prefix(PREFIX)
        };
        Txn::new().and_then(put("lock", "")).and_then(oldest).commit(&p.client).await?
    }),
    probe!(request "last key", |p| p.client.range(last_key()).await?),
    probe!(request "last key in a write txn", |p| {
        Txn::new().and_then(put("lock", "")).and_then(last_key()).commit(&p.client).await?
    }),
    probe!(job "all: compare on a prefix", |p| {
        let exist = client::keys_with_prefix(PREFIX).version().greater_than(0);
        Txn::new().when(exist).and_then(put("compared", "")).commit(&p.client).await?
    }),
    probe!(job "all: hash", |p| p.admin.hash_kv(pb::HashKvRequest::default()).await?),
    probe!(job "all: snapshot", |p| snapshot(p).await?),
    probe!(job "all: compaction of a tenth", |p| compact(p).await?),
    probe!(job "all: defragmentation", |p| p.admin.defragment(pb::DefragmentRequest {}).await?),
    probe!(job "all: delete the prefix", |p| p.client.delete_range(client::delete_prefix(PREFIX)).await?),
    probe!(request "first key after the deleted ones", |p| {
        p.client.range(pb::RangeRequest { limit: 1, range_end: "z".into(), ..get_prefix(PREFIX) }).await?
    }),
    probe!(job "all: compaction of the deleted keys", |p| compact(p).await?),
];

static REVISIONS: &[Probe] = &[
    probe!(job "all: watch from revision 1", |p| replay_history(p).await?),
    probe!(job "all: hash", |p| p.admin.hash_kv(pb::HashKvRequest::default()).await?),
    probe!(job "all: compaction", |p| compact(p).await?),
];

static LEASES: &[Probe] = &[
    probe!(job "all: list leases", |p| p.client.lease_leases(pb::LeaseLeasesRequest {}).await?),
    probe!(job "all: list the keys of a lease", |p| {
        p.client.lease_time_to_live(pb::LeaseTimeToLiveRequest { id: LEASE, keys: true }).await?
    }),
    probe!(job "all: expiry of a hundredth", |p| expire_leases(p, p.size / 100).await?),
    probe!(job "all: revoke a lease with its keys", |p| {
        p.client.lease_revoke(pb::LeaseRevokeRequest { id: LEASE }).await?
    }),
];

static WATCHERS: &[Probe] = &[
    probe!(request "watch and cancel on the full stream", |p| {
        p.watcher.watch(population::watch_request(0)).await?
    }),
    probe!(job "all: one event for each", |p| {
        database::put_all(&p.client, p.size, 0, |i| put(database::key(PREFIX, i), "")).await?;
    }),
    probe!(job "all: delete the watched keys", |p| p.client.delete_range(client::delete_prefix(PREFIX)).await?),
];

static USERS: &[Probe] = &[
    probe!(request "log in", |p| {
        let name = USER.into();
        let password = USER.into();
        p.client.authenticate(pb::AuthenticateRequest { name, password }).await?
    }),
    probe!(request "get a user", |p| p.admin.user_get(pb::AuthUserGetRequest { name: USER.into() }).await?),
    probe!(request "all: list users", |p| p.admin.user_list(pb::AuthUserListRequest {}).await?),
    probe!(request "all: list roles", |p| p.admin.role_list(pb::AuthRoleListRequest {}).await?),
    probe!(request "add and delete a user and a role", |p| {
        population::add_user(&p.admin, "new", "new", false).await?;
        p.admin.role_delete(pb::AuthRoleDeleteRequest { role: "new".into() }).await?;
        p.admin.user_delete(pb::AuthUserDeleteRequest { name: "new".into() }).await?
    }),
];

static LOCK_WAITERS: &[Probe] = &[
    probe!(job "all: wait in the client's recipe", |p| locks::serve_queue(p, locks::with_recipe).await?),
    probe!(job "all: wait in the Lock service", |p| locks::serve_queue(p, locks::with_service).await?),
];

fn last_key() -> pb::RangeRequest {
    pb::RangeRequest {
        limit: 1,
        sort_order: SortOrder::Descend as i32,
        ..get_prefix(PREFIX)
    }
}

async fn list_in_pages(population: &Population, min_mod_revision: i64) -> Result<(), Error> {
    for first in (0..population.size).step_by(PAGE_KEYS as usize) {
        let page = pb::RangeRequest {
            key: database::key(PREFIX, first).into(),
            limit: PAGE_KEYS,
            revision: population.revision,
            min_mod_revision,
            ..get_prefix(PREFIX)
        };
        population.client.range(page).await?;
    }
    Ok(())
}

async fn list_backwards(population: &Population) -> Result<(), Error> {
    for end in (1..=population.size).rev().step_by(PAGE_KEYS as usize) {
        let page = pb::RangeRequest {
            range_end: database::key(PREFIX, end).into(),
            limit: PAGE_KEYS,
            revision: population.revision,
            sort_order: SortOrder::Descend as i32,
            ..get_prefix(PREFIX)
        };
        population.client.range(page).await?;
    }
    Ok(())
}

/// Grants short leases with one key each, and waits until all have expired.
async fn expire_leases(population: &Population, count: usize) -> Result<(), Error> {
    let client = &population.client;
    let grant = |i| async move {
        let ttl = SHORT_TTL_SECONDS;
        let lease = client.lease_grant(pb::LeaseGrantRequest { ttl, id: 0 });
        let leased = pb::PutRequest {
            lease: lease.await?.id,
            ..put(database::key("expiring/", i), "")
        };
        client.put(leased).await
    };
    database::concurrently(count, population::REQUESTS_IN_FLIGHT, grant).await?;
    let remaining = pb::RangeRequest {
        count_only: true,
        ..get_prefix("expiring/")
    };
    while client.range(remaining.clone()).await?.count > 0 {
        tokio::time::sleep(EXPIRY_POLL_INTERVAL).await;
    }
    Ok(())
}

async fn snapshot(population: &Population) -> Result<(), Error> {
    let mut chunks = population.admin.snapshot(pb::SnapshotRequest {}).await?;
    while chunks.message().await?.is_some() {}
    Ok(())
}

async fn compact(population: &Population) -> Result<(), Error> {
    // A compaction keeps the tombstones of its own revision.
    population.client.put(put("compacted", "")).await?;
    let revision = database::revision_of(&population.client).await?;
    population
        .admin
        .compact(pb::CompactionRequest {
            revision,
            physical: true,
        })
        .await?;
    Ok(())
}

async fn replay_history(population: &Population) -> Result<(), Error> {
    let (key, range_end) = client::prefix_range(PREFIX);
    let request = pb::WatchCreateRequest {
        key,
        range_end,
        start_revision: 1,
        ..Default::default()
    };
    let mut watch = population.client.watch(request).await?;
    let mut events = 0;
    while events < population.size {
        events += watch.next().await?.ok_or(Error::ServerExited)?.events.len();
    }
    Ok(())
}
