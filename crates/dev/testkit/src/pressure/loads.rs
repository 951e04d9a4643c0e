//! The catalog of loads, and those that use gRPC.

use std::time::Duration;

use api::etcdserverpb as pb;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::connection::{Backpressure, Connection, Request};
use super::setup::{
    self, DATA_PREFIX, DELETED_KEYS, DELETED_PREFIX, KEYS_PER_REVISION, ROOT, VALUE_BYTES,
};
use super::well_behaved::{self, Event};
use super::{Ending, Target, json, json_watchers};
use crate::grpc::watch_prefix;
use crate::raw::call::{gzip, message};

/// How long a slow or frozen client stalls.
pub(super) const STALL_TIME: Duration = Duration::from_secs(4);
/// The default of `--max-txn-ops`.
const MAX_TXN_OPS: usize = 128;

/// The requests of some clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    /// Ten clients list 80 MB without paging, and stall before they read the response.
    SlowLists,
    /// One transaction reads the same 5 MB in each of its 128 operations.
    LargeTransaction,
    /// A prefix of 20 MB is deleted under 30 stalled watchers with `prev_kv`.
    PrefixDelete,
    /// 1,000 streams watch 80 MB of history, each from another revision. They stall, read a part
    /// and leave.
    LaggingWatchers,
    /// Four clients each send a transaction of a million empty operations, 2 KB with gzip.
    MillionOperations,
    /// 200 clients put 1 MiB at the same moment, twice.
    PutBurst,
    /// 150 WebSockets each send all but the last byte of a 2 MB message.
    IncompleteWebSocketMessages,
    /// 2,000 WebSockets each watch a key that does not change.
    IdleWebSockets,
    /// 250 logins with passwords of 1.4 MB wait for their check.
    HugePasswords,
    /// 500 snapshots of 20 MB are requested and never read.
    StalledSnapshots,
    /// One client sends all but the last byte of 140 puts of 1 MB.
    UnfinishedPuts,
    /// 150 clients each send all but the last byte of a 2 MB JSON request.
    UnfinishedJsonPuts,
    /// 250 logins with a wrong password are abandoned while they wait for their check.
    AbandonedLogins,
    /// 6,000 streams each request 50 KB and never read it.
    UnreadSmallResponses,
    /// A prefix of 20 MB is deleted under 12 stalled JSON watchers with `prev_kv`.
    JsonPrefixDelete,
    /// A value of 1.4 MB is replaced under 200 stalled JSON watchers with `prev_kv`.
    JsonLargeEvent,
    /// The leader of an election gets a value of 1.4 MB under 200 stalled JSON observers.
    JsonLargeLeader,
    /// Four clients put 600 values of 150 KB at once, over one link of 100 Mbit/s.
    ImportOverSharedLink,
    /// One client puts 3,000 values of 40 KB at once.
    ManySmallPuts,
    /// One client puts 100 values of 1 MB at once, and pauses.
    PausedImport,
    /// One client requests 50 KB on each of 2,000 streams, and pauses.
    PausedReader,
    /// One client gets a value of 1 MB on each of 150 streams, and pauses.
    PausedLargeGets,
    /// Clients steadily read responses of 20 MB, whose revision is compacted meanwhile.
    ReadersAcrossCompaction,
    /// The same during a NOSPACE alarm.
    ReadersAcrossAlarm,
    /// Clients steadily read responses of 20 MB from a member that gets SIGTERM.
    ReadersAcrossStop,
}

impl Load {
    /// The loads of which the member must serve every request.
    pub const WELL_BEHAVED: [Self; 8] = [
        Self::ImportOverSharedLink,
        Self::ManySmallPuts,
        Self::PausedImport,
        Self::PausedReader,
        Self::PausedLargeGets,
        Self::ReadersAcrossCompaction,
        Self::ReadersAcrossAlarm,
        Self::ReadersAcrossStop,
    ];

    /// The loads of careless clients.
    pub const CARELESS: [Self; 17] = [
        Self::SlowLists,
        Self::LargeTransaction,
        Self::PrefixDelete,
        Self::LaggingWatchers,
        Self::MillionOperations,
        Self::PutBurst,
        Self::IncompleteWebSocketMessages,
        Self::IdleWebSockets,
        Self::HugePasswords,
        Self::StalledSnapshots,
        Self::UnfinishedPuts,
        Self::UnfinishedJsonPuts,
        Self::AbandonedLogins,
        Self::UnreadSmallResponses,
        Self::JsonPrefixDelete,
        Self::JsonLargeEvent,
        Self::JsonLargeLeader,
    ];

    /// The loads that `bench --only memory` also runs at the same time. The others check who is
    /// evicted.
    pub const COMBINED: &[Self] = Self::CARELESS.split_at(10).0;

    /// Returns the name used in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::SlowLists => "slow lists",
            Self::LargeTransaction => "large transaction",
            Self::PrefixDelete => "prefix delete",
            Self::LaggingWatchers => "lagging watchers",
            Self::MillionOperations => "million operations",
            Self::PutBurst => "put burst",
            Self::IncompleteWebSocketMessages => "incomplete WebSocket messages",
            Self::IdleWebSockets => "idle WebSockets",
            Self::HugePasswords => "huge passwords",
            Self::StalledSnapshots => "stalled snapshots",
            Self::UnfinishedPuts => "unfinished puts",
            Self::UnfinishedJsonPuts => "unfinished JSON puts",
            Self::AbandonedLogins => "abandoned logins",
            Self::UnreadSmallResponses => "unread small responses",
            Self::JsonPrefixDelete => "prefix delete under JSON watchers",
            Self::JsonLargeEvent => "large event for JSON watchers",
            Self::JsonLargeLeader => "large value for JSON observers",
            Self::ImportOverSharedLink => "well-behaved: import over a shared link",
            Self::ManySmallPuts => "well-behaved: many small puts",
            Self::PausedImport => "well-behaved: paused import",
            Self::PausedReader => "well-behaved: paused reader",
            Self::PausedLargeGets => "well-behaved: paused large gets",
            Self::ReadersAcrossCompaction => "well-behaved: readers across a compaction",
            Self::ReadersAcrossAlarm => "well-behaved: readers across an alarm",
            Self::ReadersAcrossStop => "well-behaved: readers across a stop",
        }
    }

    /// Returns the number of keys that the load needs under [`DATA_PREFIX`].
    pub(super) fn keys(self) -> usize {
        match self {
            Self::SlowLists | Self::LaggingWatchers => 8000,
            Self::StalledSnapshots => 2000,
            Self::LargeTransaction => 500,
            Self::UnreadSmallResponses | Self::PausedReader => 5,
            Self::ReadersAcrossCompaction | Self::ReadersAcrossAlarm | Self::ReadersAcrossStop => {
                DELETED_KEYS
            }
            _ => 0,
        }
    }

    /// Returns whether the load needs the keys under [`DELETED_PREFIX`].
    pub(super) fn deletes(self) -> bool {
        matches!(self, Self::PrefixDelete | Self::ReadersAcrossCompaction) || self.ends_writes()
    }

    /// Returns whether the member accepts no puts afterwards.
    fn ends_writes(self) -> bool {
        matches!(self, Self::ReadersAcrossAlarm | Self::ReadersAcrossStop)
    }

    /// Returns whether no modest client can run beside the load. A paused client must be the only one,
    /// because another client that needs its memory may displace it.
    pub(super) fn runs_alone(self) -> bool {
        matches!(
            self,
            Self::PausedImport | Self::PausedReader | Self::PausedLargeGets
        ) || self.ends_writes()
    }

    pub(super) fn needs_auth(self) -> bool {
        matches!(self, Self::HugePasswords | Self::AbandonedLogins)
    }

    /// Runs the load to its end, and returns how each request ended.
    pub(super) async fn run(self, target: Target) -> Vec<Ending> {
        let result = self.try_run(&target).await;
        let mut endings = result.unwrap_or_else(|ending| vec![ending]);
        if Self::WELL_BEHAVED.contains(&self) {
            for ending in endings.iter_mut().filter(|it| **it == Ending::Rejected) {
                *ending = Ending::Unexpected("a rejection of a well-behaved client".to_owned());
            }
        }
        endings
    }

    async fn try_run(self, target: &Target) -> Result<Vec<Ending>, Ending> {
        use Client::{Frozen, Prompt, Slow};
        let list = || Request::new("KV/Range", &range(self.keys()));
        let readers = |event| well_behaved::steady_readers(target, event);
        let (client, connections, calls, request) = match self {
            Self::SlowLists => (Slow(usize::MAX), 10, 1, list()),
            Self::LargeTransaction => (Prompt, 1, 1, repeated_range(self.keys())),
            Self::MillionOperations => (Prompt, 4, 1, million_operations()),
            Self::UnfinishedPuts => (Frozen, 1, 140, unfinished_put()),
            Self::UnreadSmallResponses => (Client::WithoutWindow, 4, 1500, list()),
            Self::StalledSnapshots => {
                let request = Request::new("Maintenance/Snapshot", &pb::SnapshotRequest {});
                (Frozen, 50, 10, request)
            }
            Self::PrefixDelete => return delete_watched_prefix(target).await,
            Self::JsonPrefixDelete => return json_watchers::prefix_delete(target).await,
            Self::JsonLargeEvent => return json_watchers::large_event(target).await,
            Self::JsonLargeLeader => return json_watchers::large_leader(target).await,
            Self::LaggingWatchers => return lagging_watchers(target).await,
            Self::HugePasswords => return abandon_logins(target, 1_400_000).await,
            Self::AbandonedLogins => return abandon_logins(target, 10).await,
            Self::PutBurst => return put_bursts(target).await,
            Self::ImportOverSharedLink => {
                return well_behaved::import_over_shared_link(target).await;
            }
            Self::ManySmallPuts => return well_behaved::many_small_puts(target).await,
            Self::PausedImport => return well_behaved::paused_import(target).await,
            Self::PausedReader => return well_behaved::paused_reader(target).await,
            Self::PausedLargeGets => return well_behaved::paused_large_gets(target).await,
            Self::ReadersAcrossCompaction => return readers(Event::Compaction).await,
            Self::ReadersAcrossAlarm => return readers(Event::Alarm).await,
            Self::ReadersAcrossStop => return readers(Event::Stop).await,
            Self::IncompleteWebSocketMessages => {
                return Ok(each(target, 150, json::incomplete_message).await);
            }
            Self::IdleWebSockets => return Ok(each(target, 2000, json::idle_watch).await),
            Self::UnfinishedJsonPuts => {
                return Ok(each(target, 150, json::unfinished_put).await);
            }
        };
        let connections = client.connect(target, connections).await?;
        Ok(client.send(&connections, calls, |_| request.clone()).await)
    }
}

/// How a client treats its responses.
#[derive(Clone, Copy, Debug)]
enum Client {
    /// Reads them at once.
    Prompt,
    /// Stalls, and then reads up to this many bytes of each.
    Slow(usize),
    /// Stalls, and then leaves.
    Frozen,
    /// Grants no flow-control window, and then leaves.
    WithoutWindow,
}

impl Client {
    async fn connect(self, target: &Target, count: usize) -> Result<Vec<Connection>, Ending> {
        let mut connections = Vec::new();
        for number in 0..count {
            let backpressure = match self {
                Self::Prompt => Backpressure::Socket,
                Self::Slow(_) | Self::Frozen => Backpressure::alternating(number),
                Self::WithoutWindow => Backpressure::ClosedWindow,
            };
            connections.push(Connection::open(target, backpressure).await?);
        }
        Ok(connections)
    }

    /// Makes `calls` concurrent calls on each connection. `request` gets the number of the call.
    async fn send(
        self,
        connections: &[Connection],
        calls: usize,
        request: impl Fn(usize) -> Request,
    ) -> Vec<Ending> {
        let stall = match self {
            Self::Prompt => Duration::ZERO,
            _ => STALL_TIME,
        };
        let end = Instant::now() + stall;
        let mut running = JoinSet::new();
        for number in 0..connections.len() * calls {
            let connection = &connections[number % connections.len()];
            let request = request(number);
            // An upload needs the server's window updates, so its socket must be read.
            if request.body.len() < 1024 {
                connection.stall_until(end);
            }
            let call = connection.start(request).await;
            running.spawn(async move {
                sleep_until(end).await;
                match (call, self) {
                    (Err(ending), _) => ending,
                    (Ok(mut call), Self::Prompt) => call.read(usize::MAX).await,
                    (Ok(mut call), Self::Slow(bytes)) => call.read(bytes).await,
                    (Ok(call), Self::Frozen | Self::WithoutWindow) => call.abandon().await,
                }
            });
        }
        running.join_all().await
    }
}

/// Runs `count` clients concurrently.
async fn each<F>(target: &Target, count: usize, client: impl Fn(Target) -> F) -> Vec<Ending>
where
    F: Future<Output = Result<Ending, Ending>> + Send + 'static,
{
    let running: JoinSet<_> = (0..count).map(|_| client(target.clone())).collect();
    let results = running.join_all().await.into_iter();
    results.map(|(Ok(ending) | Err(ending))| ending).collect()
}

async fn put_bursts(target: &Target) -> Result<Vec<Ending>, Ending> {
    let put = Request::new("KV/Put", &setup::put("burst", 1 << 20));
    let connections = Client::Prompt.connect(target, 200).await?;
    let burst = || Client::Prompt.send(&connections, 1, |_| put.clone());
    // The first burst fills the caches, so the second one has less room.
    Ok([burst().await, burst().await].concat())
}

async fn abandon_logins(target: &Target, password_bytes: usize) -> Result<Vec<Ending>, Ending> {
    // The passwords differ, because a member merges identical checks.
    let login = |number: usize| {
        let name = ROOT.into();
        let password = number.to_string() + &"x".repeat(password_bytes);
        Request::new(
            "Auth/Authenticate",
            &pb::AuthenticateRequest { name, password },
        )
    };
    let connections = Client::Frozen.connect(target, 10).await?;
    Ok(Client::Frozen.send(&connections, 25, login).await)
}

async fn lagging_watchers(target: &Target) -> Result<Vec<Ending>, Ending> {
    /// The revision of the first write to a new member.
    const FIRST_REVISION: i64 = 2;
    let revisions = Load::LaggingWatchers.keys() / KEYS_PER_REVISION;
    // Every watcher has at least one revision to read.
    let client = Client::Slow(KEYS_PER_REVISION * VALUE_BYTES);
    let connections = client.connect(target, 20).await?;
    let request = |number| watch(watch_prefix(DATA_PREFIX, FIRST_REVISION + number as i64));
    let calls = revisions / connections.len();
    Ok(client.send(&connections, calls, request).await)
}

async fn delete_watched_prefix(target: &Target) -> Result<Vec<Ending>, Ending> {
    let create = pb::WatchCreateRequest {
        prev_kv: true,
        ..watch_prefix(DELETED_PREFIX, 0)
    };
    let mut watchers = Vec::new();
    for connection in Client::Frozen.connect(target, 30).await? {
        let mut call = connection.start(watch(create.clone())).await?;
        // The first response confirms that the watcher exists.
        match call.read(1).await {
            Ending::Served => watchers.push((connection, call)),
            other => return Err(other),
        }
    }
    let end = Instant::now() + STALL_TIME;
    let mut running = JoinSet::new();
    for (connection, mut call) in watchers {
        connection.stall_until(end);
        running.spawn(async move {
            sleep_until(end).await;
            call.read(DELETED_KEYS * VALUE_BYTES).await
        });
    }
    let delete = pb::DeleteRangeRequest {
        key: create.key,
        range_end: create.range_end,
        prev_kv: false,
    };
    let deleted = target.clients().kv.delete_range(delete).await;
    deleted.map_err(|status| Ending::Unexpected(format!("the delete failed: {status}")))?;
    Ok(running.join_all().await)
}

/// Builds a request for the first `keys` keys under [`DATA_PREFIX`].
pub(super) fn range(keys: usize) -> pb::RangeRequest {
    pb::RangeRequest {
        key: DATA_PREFIX.into(),
        range_end: setup::key(DATA_PREFIX, keys),
        ..Default::default()
    }
}

fn repeated_range(keys: usize) -> Request {
    let request = Some(pb::request_op::Request::RequestRange(range(keys)));
    let txn = pb::TxnRequest {
        success: vec![pb::RequestOp { request }; MAX_TXN_OPS],
        ..Default::default()
    };
    Request::new("KV/Txn", &txn)
}

fn million_operations() -> Request {
    /// An empty element of `TxnRequest::success`.
    const EMPTY_OPERATION: [u8; 2] = [0x12, 0];
    Request {
        method: "KV/Txn",
        body: message(1, &gzip(&EMPTY_OPERATION.repeat(1_000_000))).into(),
        stays_open: false,
    }
}

fn unfinished_put() -> Request {
    let mut request = Request::new("KV/Put", &setup::put("unfinished", 1_000_000));
    request.body.truncate(request.body.len() - 1);
    request.stays_open = true;
    request
}

pub(super) fn watch(create: pb::WatchCreateRequest) -> Request {
    let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
    Request {
        stays_open: true,
        ..Request::new("Watch/Watch", &pb::WatchRequest { request_union })
    }
}
