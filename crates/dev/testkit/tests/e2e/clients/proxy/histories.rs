//! Seeded test: several clients run random watch operations through one proxy while a writer
//! changes the keys and restarts the member. Each client must observe a history that a member could
//! have given it.

use std::collections::BTreeMap;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::mvccpb::event::EventType;
use pb::watch_create_request::FilterType;
use primitives::Rng;
use testkit::grpc::{Clients, WatchStream, watch_key, watch_prefix};
use testkit::proxy::{Kind, Proxy};
use testkit::server::Server;
use testkit::{own, wait};
use tokio::sync::watch;

const KEYS: [&str; 3] = ["k0", "k1", "k2"];
const COMPACT_REVISION: i64 = 5;
const LAST_REVISION: i64 = 400;
const RESTART_REVISION: i64 = 300;
/// Revisions whose values are large enough, together, to overflow the queue of a stalled client.
const LARGE_REVISIONS: std::ops::Range<i64> = 100..160;
const LARGE_VALUE_BYTES: usize = 256 << 10;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The change that each revision made.
type History = BTreeMap<i64, (&'static str, EventType)>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Reader,
    /// Does not read while the large values are written.
    Stalled,
    /// Also watches compacted and future revisions, and sends oversized keys on other streams.
    Misbehaving,
}

/// Everything that one client requested and received.
#[derive(Default)]
struct Transcript {
    creates: BTreeMap<i64, pb::WatchCreateRequest>,
    responses: Vec<pb::WatchResponse>,
}

async fn write(
    server: &mut Server,
    mut rng: Rng,
    revision: watch::Sender<i64>,
    history: &mut History,
) {
    let mut clients = Clients::new(&server.url());
    for next in COMPACT_REVISION + 1..=LAST_REVISION {
        if next == RESTART_REVISION {
            server.kill();
            tokio::task::block_in_place(|| server.restart()).unwrap();
            clients = Clients::new(&server.url());
        }
        let key = rng.pick(&KEYS);
        let last_change = history.values().rfind(|change| change.0 == key);
        let exists = last_change.is_some_and(|change| change.1 == EventType::Put);
        let (written, kind) = if LARGE_REVISIONS.contains(&next) {
            (
                clients.put(key, &"v".repeat(LARGE_VALUE_BYTES)).await,
                EventType::Put,
            )
        } else if exists && rng.chance(20) {
            (clients.delete(key).await, EventType::Delete)
        } else {
            (clients.put(key, "v").await, EventType::Put)
        };
        assert_eq!(written.unwrap(), next);
        history.insert(next, (key, kind));
        revision.send_replace(next);
    }
}

fn random_create(rng: &mut Rng, role: Role, now: i64) -> pb::WatchCreateRequest {
    let start = match rng.below(6) {
        0 => (now - rng.between(0, 8)).max(COMPACT_REVISION),
        1 => (now + 1).min(LAST_REVISION),
        2 if role == Role::Misbehaving => COMPACT_REVISION - 2,
        3 if role == Role::Misbehaving => 1_000_000,
        _ => 0,
    };
    let mut create = match rng.below(4) {
        0 => watch_prefix("k", start),
        1 => watch_key("quiet", start),
        _ => watch_key(rng.pick(&KEYS), start),
    };
    if rng.chance(15) {
        create.filters.push(FilterType::Noput.into());
    }
    create
}

async fn send_oversized_key(clients: &Clients) {
    let oversized = watch_key(&"k".repeat(2200 << 10), 0);
    let result = match WatchStream::open(clients, oversized).await {
        Ok(mut stream) => stream.next(wait::TIMEOUT).await,
        Err(status) => Err(status),
    };
    assert_eq!(result.unwrap_err().code(), tonic::Code::ResourceExhausted);
}

async fn run_client(
    clients: Clients,
    role: Role,
    mut rng: Rng,
    mut revision: watch::Receiver<i64>,
) -> Transcript {
    let first = pb::WatchCreateRequest {
        watch_id: 1,
        ..watch_prefix("k", 0)
    };
    let mut stream = WatchStream::open(&clients, first.clone()).await.unwrap();
    let mut transcript = Transcript::default();
    transcript.creates.insert(1, first);
    let mut live: Vec<i64> = Vec::new();
    while revision.changed().await.is_ok() {
        let now = *revision.borrow();
        if role == Role::Stalled && LARGE_REVISIONS.contains(&now) {
            continue;
        }
        match rng.below(8) {
            0 | 1 if live.len() < 4 => {
                let watch_id = transcript.creates.len() as i64 + 1;
                let create = pb::WatchCreateRequest {
                    watch_id,
                    ..random_create(&mut rng, role, now)
                };
                stream.create(create.clone()).await;
                transcript.creates.insert(watch_id, create);
                live.push(watch_id);
            }
            2 if !live.is_empty() => stream.cancel(live.swap_remove(rng.below(live.len()))).await,
            3 | 4 => stream.progress().await,
            5 if role == Role::Misbehaving && rng.chance(10) => send_oversized_key(&clients).await,
            _ => {}
        }
        while let Some(response) = stream.next(Duration::ZERO).await.unwrap() {
            transcript.responses.push(response);
        }
    }
    if role == Role::Misbehaving {
        // Its watchers rightly suppress its own progress responses.
        for id in live {
            stream.cancel(id).await;
        }
    }
    read_to_end(&mut stream, &mut transcript).await;
    transcript
}

/// Reads until a progress response promises the whole history.
async fn read_to_end(stream: &mut WatchStream, transcript: &mut Transcript) {
    loop {
        let Some(response) = stream.next(POLL_INTERVAL).await.unwrap() else {
            stream.progress().await;
            continue;
        };
        let done = response.watch_id == -1 && response.header.unwrap().revision == LAST_REVISION;
        transcript.responses.push(response);
        if done {
            return;
        }
    }
}

/// A live watcher as its client sees it.
struct Expected {
    /// The revisions of the events that it has yet to receive, last first.
    remaining: Vec<i64>,
    last_received: i64,
}

fn expected(create: &pb::WatchCreateRequest, created_at: i64, history: &History) -> Expected {
    let start = match create.start_revision {
        0 => created_at + 1,
        start => start,
    };
    let matches = |(key, kind): &(&str, EventType)| {
        (!create.range_end.is_empty() || create.key == key.as_bytes())
            && (create.filters.is_empty() || *kind == EventType::Delete)
    };
    let changes = history.range(start..).filter(|(_, change)| matches(change));
    Expected {
        remaining: changes.map(|(revision, _)| *revision).rev().collect(),
        last_received: 0,
    }
}

fn check(transcript: &Transcript, history: &History, context: &str) {
    let mut live = BTreeMap::new();
    for response in &transcript.responses {
        let id = response.watch_id;
        let revision = response.header.unwrap().revision;
        if response.created {
            assert!(!response.canceled, "{context}: {response:?}");
            let watcher = expected(&transcript.creates[&id], revision, history);
            assert!(
                live.insert(id, watcher).is_none(),
                "{context}: {id} created twice"
            );
        } else if response.canceled {
            let compacted = (1..COMPACT_REVISION).contains(&transcript.creates[&id].start_revision);
            assert!(
                compacted || response.compact_revision == 0,
                "{context}: {response:?}"
            );
            live.remove(&id);
        } else if id == -1 {
            for (id, watcher) in &live {
                let next = watcher.remaining.last().copied().unwrap_or(i64::MAX);
                let allowed = watcher.last_received..next;
                assert!(
                    allowed.contains(&revision),
                    "{context}: progress {revision}, watcher {id} allows {allowed:?}"
                );
            }
        }
        for event in &response.events {
            let watcher = live.get_mut(&id).expect(context);
            let kv = event.kv.as_ref().unwrap();
            watcher.last_received = kv.mod_revision();
            assert_eq!(
                watcher.remaining.pop(),
                Some(kv.mod_revision()),
                "{context}: watcher {id}"
            );
            let (key, kind) = history[&kv.mod_revision()];
            assert_eq!(
                (kv.key_slice(), event.r#type()),
                (key.as_bytes(), kind),
                "{context}"
            );
        }
    }
    assert!(
        live.contains_key(&1),
        "{context}: the first watcher has ended"
    );
}

async fn run_seed(seed: u64) {
    let mut rng = Rng::new(seed);
    let mut server = Server::fresh(own::etcd());
    let proxy = Proxy::start(&own::etcd(), Kind::Grpc, &[server.endpoint()], &[]);
    let mut clients = proxy.clients();
    let mut history = History::new();
    for _ in 1..COMPACT_REVISION {
        history.insert(
            clients.put(KEYS[0], "v").await.unwrap(),
            (KEYS[0], EventType::Put),
        );
    }
    clients.compact(COMPACT_REVISION, true).await.unwrap();
    let (revision, observed) = watch::channel(COMPACT_REVISION);
    let roles = [
        Role::Reader,
        Role::Reader,
        Role::Reader,
        Role::Stalled,
        Role::Misbehaving,
    ];
    let tasks = roles.map(|role| {
        tokio::spawn(run_client(
            proxy.clients(),
            role,
            Rng::new(rng.bits()),
            observed.clone(),
        ))
    });
    write(&mut server, rng, revision, &mut history).await;
    for (number, task) in tasks.into_iter().enumerate() {
        let context = format!("seed {seed}, client {number}");
        let transcript = tokio::time::timeout(wait::TIMEOUT, task).await;
        check(
            &transcript.expect(&context).expect(&context),
            &history,
            &context,
        );
    }
}

/// `STELE_SEED=n` runs another seed.
#[tokio::test(flavor = "multi_thread")]
async fn each_client_observes_a_history_that_a_member_could_give() {
    let seed = std::env::var("STELE_SEED").map_or(1, |seed| seed.parse().unwrap());
    run_seed(seed).await;
}
