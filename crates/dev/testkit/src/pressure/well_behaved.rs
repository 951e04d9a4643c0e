//! Loads of clients that only make progress slowly, or pause as a whole. etcd serves all of their
//! requests, and so must Stele.

use std::time::Duration;

use api::etcdserverpb as pb;
use rustix::process::{Pid, Signal};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::connection::{Backpressure, Call, Connection, Request};
use super::loads::{range, watch};
use super::setup::{self, DELETED_KEYS, DELETED_PREFIX, VALUE_BYTES};
use super::{Ending, Target};
use crate::grpc::watch_prefix;
use crate::inject::links::{Cut, Links, Shape};

/// Longer than any time for which the member tolerates a stalled call.
const PAUSE_TIME: Duration = Duration::from_secs(7);
/// A steady reader reads this much, and then rests for [`READ_INTERVAL`].
const READ_BYTES: usize = 256 << 10;
const READ_INTERVAL: Duration = Duration::from_millis(25);

/// What happens to the member while clients read large responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Compaction,
    /// A compaction during the NOSPACE alarm.
    Alarm,
    /// SIGTERM.
    Stop,
}

/// Returns a link of this rate to the member, and the member as clients reach it through the link.
async fn link(target: &Target, bytes_per_second: u64) -> (Links, Target) {
    let port = target.endpoint.rsplit(':').next();
    let port = port.and_then(|port| port.parse().ok());
    let links = Links::start(&[port.expect("the endpoint has a port")]).await;
    links.set_shape(Shape {
        bytes_per_second,
        round_trip: Duration::from_millis(10),
    });
    let linked = Target {
        endpoint: format!("127.0.0.1:{}", links.port(0)),
        ..target.clone()
    };
    (links, linked)
}

/// Starts `count` copies of a call on each of `connections` new connections.
async fn start_all(
    target: &Target,
    connections: usize,
    count: usize,
    request: &Request,
) -> Result<JoinSet<Ending>, Ending> {
    let mut running = JoinSet::new();
    for _ in 0..connections {
        let connection = Connection::open(target, Backpressure::Socket).await?;
        // After its first response, the client knows the server's settings.
        let mut first = connection
            .start(Request::new("KV/Range", &range(0)))
            .await?;
        first.read(usize::MAX).await;
        for _ in 0..count {
            let mut call = connection.start(request.clone()).await?;
            running.spawn(async move { call.read(usize::MAX).await });
        }
    }
    Ok(running)
}

fn put(bytes: usize) -> Request {
    Request::new("KV/Put", &setup::put("import", bytes))
}

pub(super) async fn import_over_shared_link(target: &Target) -> Result<Vec<Ending>, Ending> {
    let (_links, target) = link(target, 12_000_000).await;
    let running = start_all(&target, 4, 150, &put(150_000)).await?;
    Ok(running.join_all().await)
}

pub(super) async fn many_small_puts(target: &Target) -> Result<Vec<Ending>, Ending> {
    let running = start_all(target, 1, 3000, &put(40_000)).await?;
    Ok(running.join_all().await)
}

pub(super) async fn paused_import(target: &Target) -> Result<Vec<Ending>, Ending> {
    pause(target, 100, &put(1_000_000)).await
}

pub(super) async fn paused_reader(target: &Target) -> Result<Vec<Ending>, Ending> {
    pause(target, 2000, &Request::new("KV/Range", &range(5))).await
}

pub(super) async fn paused_large_gets(target: &Target) -> Result<Vec<Ending>, Ending> {
    let writing = start_all(target, 1, 1, &put(1_000_000)).await?;
    let mut endings = writing.join_all().await;
    let get = pb::RangeRequest {
        key: "import".into(),
        ..pb::RangeRequest::default()
    };
    endings.extend(pause(target, 150, &Request::new("KV/Range", &get)).await?);
    Ok(endings)
}

/// Starts more calls at once than fit into the member's memory, and pauses after the first response.
async fn pause(target: &Target, count: usize, request: &Request) -> Result<Vec<Ending>, Ending> {
    let (links, target) = link(target, 100_000_000).await;
    let mut running = start_all(&target, 1, count, request).await?;
    let first = running.join_next().await.and_then(Result::ok);
    links.cut(None, 0, Cut::Stall);
    sleep(PAUSE_TIME).await;
    links.heal();
    Ok(first.into_iter().chain(running.join_all().await).collect())
}

/// Reads about 20 MB at a steady rate, in a list, a stream, and with the previous pairs of a deletion
/// and of its watcher. `event` happens after the first bytes of each.
pub(super) async fn steady_readers(target: &Target, event: Event) -> Result<Vec<Ending>, Ending> {
    let create = pb::WatchCreateRequest {
        prev_kv: true,
        ..watch_prefix(DELETED_PREFIX, 0)
    };
    let delete = pb::DeleteRangeRequest {
        key: create.key.clone(),
        range_end: create.range_end.clone(),
        prev_kv: true,
    };
    let all = range(DELETED_KEYS);
    let mut requests = match event {
        // As in etcd, a stop ends watches, and a compaction ends a RangeStream.
        Event::Stop => vec![Request::new("KV/RangeStream", &all)],
        Event::Compaction | Event::Alarm => vec![watch(create)],
    };
    requests.extend([
        Request::new("KV/Range", &all),
        Request::new("KV/DeleteRange", &delete),
    ]);
    let connection = Connection::open(target, Backpressure::StreamWindow).await?;
    let mut calls = Vec::new();
    for request in requests {
        let mut call = connection.start(request).await?;
        call.read(1).await;
        calls.push(call);
    }
    // The watcher's first response only confirms it, so its events begin here.
    calls[0].read(READ_BYTES).await;
    let caused = cause(target, event).await;
    caused.map_err(|status| Ending::Unexpected(format!("{event:?} failed: {status}")))?;
    let ends = |number| number > 0 || event == Event::Stop;
    let read = |(number, call)| read_steadily(call, ends(number));
    let running: JoinSet<_> = calls.into_iter().enumerate().map(read).collect();
    Ok(running.join_all().await)
}

async fn cause(target: &Target, event: Event) -> Result<(), tonic::Status> {
    if event == Event::Stop {
        let pid = Pid::from_raw(target.pid as i32).expect("the member runs");
        return rustix::process::kill_process(pid, Signal::TERM)
            .map_err(|error| tonic::Status::internal(error.to_string()));
    }
    let mut clients = target.clients();
    if event == Event::Alarm {
        let status = clients.maintenance.status(pb::StatusRequest {}).await?;
        let alarm = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Activate as i32,
            member_id: status.into_inner().header.unwrap_or_default().member_id,
            alarm: pb::AlarmType::Nospace as i32,
        };
        clients.maintenance.alarm(alarm).await?;
    }
    let revision = clients.revision().await?;
    clients.compact(revision, true).await.map(drop)
}

/// Reads nearly all of a response at a steady rate, and then its status if it `ends`.
async fn read_steadily(mut call: Call, ends: bool) -> Ending {
    while call.bytes_read() + 2 * READ_BYTES < DELETED_KEYS * VALUE_BYTES {
        let before = call.bytes_read();
        match call.read(READ_BYTES).await {
            Ending::Served if call.bytes_read() > before => sleep(READ_INTERVAL).await,
            Ending::Served => return Ending::Unexpected("a response was too short".to_owned()),
            other => return other,
        }
    }
    call.read(if ends { usize::MAX } else { READ_BYTES }).await
}
