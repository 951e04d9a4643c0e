//! Regression tests for bugs from etcd's issue tracker. Each test is named after its issue.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request as Op;
use testkit::grpc::{Clients, Credentials, WatchStream, watch_key, watch_prefix};
use testkit::load::{Ledger, Load, LoadConfig};
use testkit::{Cluster, Server, own, wait};
use tonic::Code;

fn revision_of(event: &api::mvccpb::Event) -> i64 {
    event.kv.as_ref().map_or(0, api::RawKv::mod_revision)
}

const DELETE: i32 = 1;

/// Returns a value that takes much longer to write to the WAL than to acknowledge.
fn long_value() -> String {
    "v".repeat(1_000_000)
}

fn put(key: &str, value: &str) -> pb::RequestOp {
    let request = pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..Default::default()
    };
    pb::RequestOp {
        request: Some(Op::RequestPut(request)),
    }
}

/// 13766: after a crash, the consistent index was ahead of or behind the data, so entries were lost
/// or applied twice. A server that is killed repeatedly must have the same history as one that is
/// not.
#[tokio::test]
async fn issue_13766_index_and_data_stay_together() {
    let args = ["--backend-batch-interval=30ms", "--backend-batch-limit=7"];
    let mut killed = Server::builder(own::etcd()).args(&args).start().unwrap();
    let reference = Server::fresh(own::etcd());
    let mut theirs = Clients::new(&reference.url());
    for iteration in 0..6 {
        let mut ours = Clients::new(&killed.url());
        for clients in [&mut ours, &mut theirs] {
            clients.grant(100 + iteration, 1000).await.unwrap();
            for number in 0..20 {
                let put = |key: String| pb::RequestOp {
                    request: Some(Op::RequestPut(pb::PutRequest {
                        key: key.into(),
                        value: format!("{iteration}").into(),
                        lease: 100 + iteration,
                        ..Default::default()
                    })),
                };
                let request = pb::TxnRequest {
                    success: vec![put(format!("a{number}")), put(format!("b{number}"))],
                    ..Default::default()
                };
                clients.kv.txn(request).await.unwrap();
                clients
                    .delete(&format!("a{}", (number + 7) % 20))
                    .await
                    .unwrap();
            }
        }
        killed.kill();
        killed.restart().unwrap();
    }
    let mut ours = Clients::new(&killed.url());
    assert_eq!(
        ours.hash_kv(0).await.unwrap(),
        theirs.hash_kv(0).await.unwrap()
    );
    for iteration in 0..6 {
        assert_eq!(
            ours.time_to_live(100 + iteration).await.unwrap().2,
            theirs.time_to_live(100 + iteration).await.unwrap().2
        );
    }
}

/// 14370: a single member acknowledged a write before it was in the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn issue_14370_a_write_is_in_the_log_before_it_is_acknowledged() {
    // Nothing is committed to the database file during the test.
    let args = [
        "--backend-batch-interval=1h",
        "--backend-batch-limit=1000000",
    ];
    let mut server = Server::builder(own::etcd()).args(&args).start().unwrap();
    let value = long_value();
    for _ in 0..10 {
        let clients = Clients::new(&server.url());
        let writes: Vec<_> = (0..4)
            .map(|key| {
                let mut clients = clients.clone();
                let value = value.clone();
                tokio::spawn(async move { clients.put(&format!("key{key}"), &value).await })
            })
            .collect();
        let mut written = Vec::new();
        for write in writes {
            written.push(write.await.unwrap().unwrap());
        }
        server.kill();
        server.restart().unwrap();
        let mut clients = Clients::new(&server.url());
        for (key, revision) in written.into_iter().enumerate() {
            let (kv, _) = clients.get(&format!("key{key}"), 0).await.unwrap();
            let kv = kv.expect("the acknowledged write");
            assert_eq!(kv.mod_revision, revision);
            assert!(kv.value == value);
        }
    }
}

/// 14571: a member that received users in a snapshot rejected their writes, and diverged from the
/// others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn issue_14571_users_received_in_a_snapshot_can_write() {
    let args = ["--snapshot-count=10", "--snapshot-catchup-entries=1"];
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &args);
    let absent = (cluster.leader().await + 1) % 3;
    cluster.servers[absent].kill();
    let mut root = Clients::new(&cluster.servers[cluster.leader().await].url());
    for name in ["root", "alice"] {
        let user = pb::AuthUserAddRequest {
            name: name.into(),
            password: "pw".into(),
            ..Default::default()
        };
        root.auth.user_add(user).await.unwrap();
        let role = pb::AuthRoleAddRequest { name: name.into() };
        root.auth.role_add(role).await.unwrap();
        let grant = pb::AuthUserGrantRoleRequest {
            user: name.into(),
            role: name.into(),
        };
        root.auth.user_grant_role(grant).await.unwrap();
    }
    let permission = api::authpb::Permission {
        perm_type: api::authpb::permission::Type::Readwrite as i32,
        key: "a".into(),
        range_end: "b".into(),
    };
    let grant = pb::AuthRoleGrantPermissionRequest {
        name: "alice".into(),
        perm: Some(permission),
    };
    root.auth.role_grant_permission(grant).await.unwrap();
    let enable = pb::AuthEnableRequest {};
    root.auth.auth_enable(enable).await.unwrap();

    let mut alice = login(&root, "alice").await;
    let write = async |alice: &mut Clients, from: usize| {
        for number in from..from + 40 {
            alice.put(&format!("a{number}"), "v").await.unwrap();
            // The members that know alice reject this, so all members must.
            let rejected = alice.put("b", "v").await.unwrap_err();
            assert_eq!(rejected.code(), Code::PermissionDenied, "{rejected}");
        }
    };
    write(&mut alice, 0).await;
    cluster.servers[absent].restart().unwrap();
    let log = &cluster.servers[absent];
    let applied = wait::until(wait::TIMEOUT, || {
        log.log().contains("applied snapshot").then_some(())
    });
    applied.expect("the member caught up from a snapshot");
    write(&mut alice, 40).await;
    // The permissions are read from the database this time.
    cluster.servers[absent].restart().unwrap();
    write(&mut alice, 80).await;
    let mut root = login(&root, "root").await;
    let disable = pb::AuthDisableRequest {};
    root.auth.auth_disable(disable).await.unwrap();
    cluster.assert_same_history().await;
}

async fn login(clients: &Clients, name: &str) -> Clients {
    let request = pb::AuthenticateRequest {
        name: name.into(),
        password: "pw".into(),
    };
    let response = clients.auth.clone().authenticate(request).await.unwrap();
    clients.with(Credentials::token(&response.into_inner().token))
}

/// 14685: a kill during defragmentation left a database that lost writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn issue_14685_a_kill_during_defragmentation() {
    // Many commits happen during each defragmentation.
    let args = ["--backend-batch-interval=2ms", "--backend-batch-limit=20"];
    let mut server = Server::builder(own::etcd()).args(&args).start().unwrap();
    let mut ledger = Ledger::default();
    for iteration in 0..8 {
        let load = Load::start(&server.url(), LoadConfig::default(), &ledger);
        let mut side = Clients::new(&server.url());
        let defrag = tokio::spawn(async move {
            while side
                .maintenance
                .defragment(pb::DefragmentRequest {})
                .await
                .is_ok()
            {}
        });
        tokio::time::sleep(Duration::from_millis(60 + iteration * 25)).await;
        server.kill();
        defrag.await.unwrap();
        load.stop(&mut ledger).await;
        server.restart().unwrap();
        let violations = ledger.check(&server.url()).await;
        assert!(violations.is_empty(), "{violations:#?}");
    }
}

/// 15220: a progress response reported a revision before that revision's events were sent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn issue_15220_progress_never_overtakes_events() {
    let server = Server::fresh(own::etcd());
    let clients = Clients::new(&server.url());
    let mut stream = WatchStream::open(&clients, watch_prefix("k", 0))
        .await
        .unwrap();
    let created = stream.expect().await;
    let mut seen = created.header.unwrap().revision;
    let mut writer = clients.clone();
    let writing = tokio::spawn(async move {
        let mut last = 0;
        for number in 0..600 {
            last = writer.put(&format!("k{}", number % 9), "v").await.unwrap();
        }
        last
    });
    let mut progress_count = 0;
    while !writing.is_finished() || progress_count == 0 {
        stream.progress().await;
        while let Some(response) = stream.next(Duration::from_millis(2)).await.unwrap() {
            for event in &response.events {
                // Every revision has an event here, so there must be no gaps.
                assert_eq!(revision_of(event), seen + 1);
                seen += 1;
            }
            if response.events.is_empty() {
                progress_count += 1;
                let reported = response.header.unwrap().revision;
                assert_eq!(
                    reported, seen,
                    "progress {reported}, but events up to {seen}"
                );
            }
        }
    }
    let last = writing.await.unwrap();
    while seen < last {
        for event in &stream.expect().await.events {
            assert_eq!(revision_of(event), seen + 1);
            seen += 1;
        }
    }
}

/// 15220 for an unsynced watcher: its history spans several responses, and the client requests
/// progress throughout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn issue_15220_progress_waits_for_history() {
    let server = Server::fresh(own::etcd());
    let mut clients = Clients::new(&server.url());
    let value = "v".repeat(100_000);
    let mut last = 0;
    for _ in 0..80 {
        last = clients.put("k", &value).await.unwrap();
    }
    let first = last - 79;
    let mut stream = WatchStream::open(&clients, watch_key("k", first))
        .await
        .unwrap();
    stream.progress().await;
    assert!(stream.expect().await.created);
    let mut seen = first - 1;
    loop {
        stream.progress().await;
        let response = stream.expect().await;
        for event in &response.events {
            assert_eq!(revision_of(event), seen + 1);
            seen += 1;
        }
        if response.events.is_empty() {
            let reported = response.header.unwrap().revision;
            assert_eq!(
                reported, seen,
                "progress {reported}, but events up to {seen}"
            );
            return;
        }
    }
}

/// 17507: an unsynced watcher without matching events got a progress response before its history
/// had been read.
#[tokio::test]
async fn issue_17507_progress_of_unsynced_watcher_without_events() {
    let server = Server::fresh(own::etcd());
    let mut clients = Clients::new(&server.url());
    for iteration in 0..10 {
        let other = clients.put("other", "1").await.unwrap();
        let mut stream = WatchStream::open(&clients, watch_key("quiet", other))
            .await
            .unwrap();
        stream.progress().await;
        assert!(stream.expect().await.created);
        // The first request may be dropped while the history is read. A later one must get a
        // response.
        let mut progress = None;
        for _ in 0..50 {
            if let Some(response) = stream.next(Duration::from_millis(100)).await.unwrap() {
                progress = Some(response);
                break;
            }
            stream.progress().await;
        }
        let progress = progress.expect("a progress response");
        assert!(progress.events.is_empty());
        assert_eq!(progress.watch_id, -1);
        assert!(progress.header.unwrap().revision >= other);
        let written = clients.put("quiet", &iteration.to_string()).await.unwrap();
        loop {
            let response = stream.expect().await;
            if let Some(event) = response.events.first() {
                assert_eq!(revision_of(event), written);
                break;
            }
            assert!(response.header.unwrap().revision <= written);
        }
    }
}

/// 15271: a watch that was resumed after a crash went back in time. The events that a watcher sees
/// across kills must equal those of a single watch afterwards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn issue_15271_a_resumed_watch_never_goes_back_in_revision() {
    let mut server = Server::fresh(own::etcd());
    let mut ledger = Ledger::default();
    let mut seen: Vec<(i64, i32, bytes::Bytes, bytes::Bytes)> = Vec::new();
    let take = |seen: &mut Vec<_>, response: &pb::WatchResponse| {
        for event in &response.events {
            let kv = event.kv.clone().unwrap_or_default();
            seen.push((kv.mod_revision(), event.r#type, kv.key(), kv.value()));
        }
    };
    for iteration in 0..5 {
        let clients = Clients::new(&server.url());
        let next = seen.last().map_or(2, |event| event.0 + 1);
        let mut stream = WatchStream::open(&clients, watch_prefix("load/", next))
            .await
            .unwrap();
        let load = Load::start(&server.url(), LoadConfig::default(), &ledger);
        let end = tokio::time::Instant::now() + Duration::from_millis(150 + iteration * 30);
        while tokio::time::Instant::now() < end {
            if let Ok(Some(response)) = stream.next(Duration::from_millis(20)).await {
                take(&mut seen, &response);
            }
        }
        server.kill();
        // Events in flight are still delivered.
        while let Ok(Some(response)) = stream.next(Duration::from_millis(200)).await {
            take(&mut seen, &response);
        }
        load.stop(&mut ledger).await;
        server.restart().unwrap();
        let violations = ledger.check(&server.url()).await;
        assert!(violations.is_empty(), "{violations:#?}");
        let last = seen.last().map_or(0, |event| event.0);
        assert!(
            last <= ledger.highest(),
            "an event of {last} after which the store is at {}",
            ledger.highest()
        );
    }
    let clients = Clients::new(&server.url());
    let mut whole = Vec::new();
    let mut stream = WatchStream::open(&clients, watch_prefix("load/", 2))
        .await
        .unwrap();
    while whole.len() < seen.len() {
        let response = stream.expect().await;
        take(&mut whole, &response);
    }
    for (resumed, whole) in seen.iter().zip(&whole) {
        assert_eq!(resumed, whole);
    }
}

/// The root cause of 15271: a watcher saw a write that was not yet in the WAL, and its revision was
/// later reused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn issue_15271_nothing_is_shown_before_it_is_in_the_log() {
    let mut server = Server::fresh(own::etcd());
    let value = long_value();
    for _ in 0..15 {
        let mut clients = Clients::new(&server.url());
        let mut stream = WatchStream::open(&clients, watch_key("short", 0))
            .await
            .unwrap();
        assert!(stream.expect().await.created);
        let request = pb::TxnRequest {
            success: vec![put("long", &value), put("short", "v")],
            ..Default::default()
        };
        let writing = tokio::spawn(async move { clients.kv.txn(request).await });
        let shown = revision_of(&stream.expect().await.events[0]);
        server.kill();
        // Whether the write was acknowledged does not matter.
        let _ = writing.await.unwrap();
        server.restart().unwrap();
        let revision = Clients::new(&server.url()).revision().await.unwrap();
        assert!(revision >= shown, "{shown} was shown, {revision} is left");
    }
}

/// 17529: slow watchers lost events.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn issue_17529_slow_watchers_lose_nothing() {
    let server = Server::fresh(own::etcd());
    let mut clients = Clients::new(&server.url());
    const WATCHERS: usize = 40;
    const PUTS: usize = 300;
    let slow = Clients::new(&server.url());
    let mut request = watch_prefix("k", 0);
    request.prev_kv = true;
    let mut stream = WatchStream::open(&slow, request.clone()).await.unwrap();
    for _ in 1..WATCHERS {
        stream.create(request.clone()).await;
    }
    for _ in 0..WATCHERS {
        assert!(stream.expect().await.created);
    }
    // The stream is not read meanwhile, and 40 × 300 events of 2 × 2 KiB exceed every buffer.
    let value = "v".repeat(2000);
    let mut first = 0;
    let mut last = 0;
    for number in 0..PUTS {
        last = clients
            .put(&format!("k{}", number % 5), &value)
            .await
            .unwrap();
        first = if number == 0 { last } else { first };
    }
    let mut seen = [first - 1; WATCHERS];
    while seen.iter().any(|revision| *revision < last) {
        let response = stream.expect().await;
        assert!(!response.canceled, "{response:?}");
        let known = &mut seen[response.watch_id as usize];
        for event in &response.events {
            assert_eq!(
                revision_of(event),
                *known + 1,
                "watch {}",
                response.watch_id
            );
            *known += 1;
            let create = *known < first + 5;
            assert_eq!(event.prev_kv.is_none(), create);
        }
    }
}

/// 17780: the revision went back after a crash during a compaction that removed the newest
/// revisions, which were tombstones.
#[tokio::test]
async fn issue_17780_the_revision_survives_a_crash_in_compaction() {
    let mut server = Server::builder(own::etcd())
        .args(&[
            "--compaction-batch-limit=10",
            "--compaction-sleep-interval=5ms",
        ])
        .start()
        .unwrap();
    for iteration in 0..8_u64 {
        let mut clients = Clients::new(&server.url());
        for number in 0..30 {
            clients.put(&format!("k{number}"), "v").await.unwrap();
        }
        let mut last = 0;
        for number in 0..30 {
            last = clients.delete(&format!("k{number}")).await.unwrap();
        }
        if iteration % 2 == 0 {
            // Half of these are complete when the server is killed.
            clients.compact(last, iteration % 4 == 0).await.unwrap();
        } else {
            let mut other = clients.clone();
            let compacting = tokio::spawn(async move { other.compact(last, true).await });
            tokio::time::sleep(Duration::from_millis(iteration * 6)).await;
            compacting.abort();
        }
        server.kill();
        server.restart().unwrap();
        let mut clients = Clients::new(&server.url());
        assert_eq!(
            clients.revision().await.unwrap(),
            last,
            "iteration {iteration}"
        );
        assert_eq!(clients.put("next", "1").await.unwrap(), last + 1);
    }
}

/// 18089: a watch from the compacted revision missed the deletion at that revision.
#[tokio::test]
async fn issue_18089_a_watch_from_the_compacted_revision_shows_its_deletion() {
    let mut server = Server::fresh(own::etcd());
    let mut clients = Clients::new(&server.url());
    for value in ["2", "3", "4"] {
        clients.put("k", value).await.unwrap();
    }
    let deleted = clients.delete("k").await.unwrap();
    let after = clients.put("k", "6").await.unwrap();
    clients.compact(deleted, true).await.unwrap();
    for restart in [false, true] {
        if restart {
            server.kill();
            server.restart().unwrap();
        }
        let clients = Clients::new(&server.url());
        let mut stream = WatchStream::open(&clients, watch_key("k", deleted))
            .await
            .unwrap();
        assert!(stream.expect().await.created);
        let mut events = Vec::new();
        while events.len() < 2 {
            events.extend(stream.expect().await.events);
        }
        assert_eq!(
            (revision_of(&events[0]), events[0].r#type),
            (deleted, DELETE)
        );
        assert_eq!((revision_of(&events[1]), events[1].r#type), (after, 0));
    }
}

/// 19179: like 18089, but the watch is opened while the compaction is running.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn issue_19179_watch_concurrent_with_compaction_of_its_revision() {
    let server = Server::fresh(own::etcd());
    let mut clients = Clients::new(&server.url());
    for iteration in 0..25 {
        let key = format!("k{iteration}");
        clients.put(&key, "v").await.unwrap();
        let deleted = clients.delete(&key).await.unwrap();
        let mut other = clients.clone();
        let compacting =
            tokio::spawn(async move { other.compact(deleted, iteration % 2 == 0).await });
        let mut stream = WatchStream::open(&clients, watch_key(&key, deleted))
            .await
            .unwrap();
        compacting.await.unwrap().unwrap();
        assert!(stream.expect().await.created);
        let response = stream.expect().await;
        let event = response.events.first().expect("the deletion");
        assert_eq!((revision_of(event), event.r#type), (deleted, DELETE));
    }
}

/// 18055: two snapshots in quick succession. This test takes a snapshot every few entries and kills
/// the server.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn issue_18055_snapshots_in_quick_succession() {
    let mut server = Server::builder(own::etcd())
        .args(&["--snapshot-count=3", "--snapshot-catchup-entries=1"])
        .start()
        .unwrap();
    let mut ledger = Ledger::default();
    for iteration in 0..6 {
        let load = Load::start(&server.url(), LoadConfig::default(), &ledger);
        tokio::time::sleep(Duration::from_millis(100 + 20 * iteration)).await;
        server.kill();
        load.stop(&mut ledger).await;
        server.restart().unwrap();
        let violations = ledger.check(&server.url()).await;
        assert!(violations.is_empty(), "{violations:#?}");
    }
}

/// 18667: a transaction that read a compacted revision applied its puts on some members only. It
/// must have no effect, also on replay.
#[tokio::test]
async fn issue_18667_txn_reading_compacted_revision_has_no_effect() {
    let mut server = Server::fresh(own::etcd());
    let mut clients = Clients::new(&server.url());
    for number in 0..10 {
        clients.put("k", &number.to_string()).await.unwrap();
    }
    clients.compact(8, true).await.unwrap();
    let before = clients.hash_kv(0).await.unwrap();
    for (revision, text) in [(3, "compacted"), (1000, "future")] {
        let nested = pb::TxnRequest {
            success: vec![range("k", revision)],
            ..Default::default()
        };
        let reads = [
            range("k", revision),
            pb::RequestOp {
                request: Some(Op::RequestTxn(nested)),
            },
        ];
        for read in reads {
            let put = Op::RequestPut(pb::PutRequest {
                key: "must-not-be".into(),
                value: "x".into(),
                ..Default::default()
            });
            let put = pb::RequestOp { request: Some(put) };
            for success in [vec![read.clone(), put.clone()], vec![put, read.clone()]] {
                let request = pb::TxnRequest {
                    success,
                    ..Default::default()
                };
                let rejected = clients.kv.txn(request).await.unwrap_err();
                assert_eq!(rejected.code(), Code::OutOfRange);
                assert!(rejected.message().contains(text), "{rejected:?}");
            }
        }
    }
    assert_eq!(clients.hash_kv(0).await.unwrap(), before);
    server.kill();
    server.restart().unwrap();
    assert_eq!(
        Clients::new(&server.url()).hash_kv(0).await.unwrap(),
        before
    );
}

fn range(key: &'static str, revision: i64) -> pb::RequestOp {
    let request = pb::RangeRequest {
        key: key.into(),
        revision,
        ..Default::default()
    };
    pb::RequestOp {
        request: Some(Op::RequestRange(request)),
    }
}

/// 20221: a watcher of a future revision received events and progress from before that revision.
#[tokio::test]
async fn issue_20221_watch_of_future_revision_gets_nothing_earlier() {
    let server = Server::builder(own::etcd())
        .args(&["--watch-progress-notify-interval=100ms"])
        .start()
        .unwrap();
    let mut clients = Clients::new(&server.url());
    let now = clients.put("k", "0").await.unwrap();
    let start = now + 20;
    let mut request = watch_key("k", start);
    request.progress_notify = true;
    let mut stream = WatchStream::open(&clients, request).await.unwrap();
    assert!(stream.expect().await.created);
    for number in 0..30 {
        clients.put("k", &number.to_string()).await.unwrap();
        stream.progress().await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let mut next = start;
    while next <= now + 30 {
        let response = stream.expect().await;
        let revision = response.header.unwrap().revision;
        assert!(
            revision >= start - 1,
            "got revision {revision}, but the watch starts at {start}"
        );
        for event in &response.events {
            assert_eq!(revision_of(event), next);
            next += 1;
        }
    }
}

/// 20418: a leader that had been paused served stale reads before it learned of the new leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn issue_20418_a_paused_leader_does_not_read_stale() {
    const READERS: usize = 16;
    let cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    let mut served = 0;
    // A put that has failed may be applied much later, so each round has its own key.
    for key in ["a", "b", "c"] {
        let old = cluster.leader().await;
        let mut readers = Vec::new();
        for _ in 0..READERS {
            let mut clients = Clients::new(&cluster.servers[old].url());
            clients.put(key, "old").await.unwrap();
            readers.push(clients);
        }
        cluster.servers[old].pause();
        let mut writer = Clients::new(&cluster.servers[(old + 1) % 3].url());
        let start = Instant::now();
        while let Err(error) = writer.put(key, "new").await {
            assert!(start.elapsed() < wait::TIMEOUT, "{error}");
        }
        // These reads start after the write was acknowledged, and are queued at the old leader when
        // it resumes.
        let reads = readers
            .into_iter()
            .map(|mut clients| tokio::spawn(async move { clients.get(key, 0).await }));
        let reads: Vec<_> = reads.collect();
        tokio::time::sleep(Duration::from_millis(200)).await;
        cluster.servers[old].resume();
        for read in reads {
            if let Ok((kv, _)) = read.await.unwrap() {
                assert_eq!(kv.expect("the key").value, "new");
                served += 1;
            }
        }
    }
    assert_ne!(served, 0, "no read succeeded");
}

/// Reads a snapshot slowly, so that the database changes meanwhile. Returns the errors of a bbolt
/// consistency check on it.
async fn save_slowly(clients: &mut Clients) -> Vec<String> {
    let snapshot = clients.maintenance.snapshot(pb::SnapshotRequest {}).await;
    let mut snapshot = snapshot.unwrap().into_inner();
    let mut bytes = Vec::new();
    while let Some(chunk) = snapshot.message().await.unwrap() {
        bytes.extend_from_slice(&chunk.blob);
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    // Strip the checksum that follows the database.
    bytes.truncate(bytes.len() / 512 * 512);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    std::fs::write(&path, bytes).unwrap();
    let options = bbolt::Options {
        read_only: true,
        ..Default::default()
    };
    let db = bbolt::Db::open(Arc::new(disk::RealFs), &path, options).unwrap();
    let errors = db.read().unwrap().check();
    errors.iter().map(|error| format!("{error:?}")).collect()
}

/// Returns the store's revision, and the keys of a [`Load`] at `revision` (0 for the latest).
async fn read_load(clients: &mut Clients, revision: i64) -> (i64, Vec<api::mvccpb::KeyValue>) {
    let request = pb::RangeRequest {
        key: "load/".into(),
        range_end: "load0".into(),
        revision,
        ..Default::default()
    };
    let response = clients.kv.range(request).await.unwrap().into_inner();
    let pairs = response.kvs.iter().map(api::RawKv::to_kv).collect();
    (response.header.unwrap().revision, pairs)
}

/// 20271: reads of the database file concurrent with writes, defragmentation and snapshots found
/// pages of the wrong type.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn issue_20271_reads_concurrent_with_page_moves() {
    let server = Server::builder(own::etcd())
        .args(&["--backend-batch-interval=5ms", "--backend-batch-limit=20"])
        .start()
        .unwrap();
    let mut ledger = Ledger::default();
    let load = Load::start(&server.url(), LoadConfig::default(), &ledger);
    let mut clients = Clients::new(&server.url());
    // More data than the buffers between the server and a slow client can hold.
    let value = "v".repeat(100_000);
    for number in 0..80 {
        clients.put(&format!("big{number}"), &value).await.unwrap();
    }
    let mut reader = Clients::new(&server.url());
    for iteration in 0..8 {
        let (revision, expected) = read_load(&mut reader, 0).await;
        assert!(!expected.is_empty(), "the load has written nothing");
        // Once overwritten, the records come from the file, not from memory.
        let overwritten = load.acknowledged() + 200;
        let start = Instant::now();
        while load.acknowledged() < overwritten {
            assert!(start.elapsed() < wait::TIMEOUT, "the load has stalled");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let is_done = Cell::new(false);
        let moves = async {
            if iteration % 2 == 0 {
                clients.compact(revision, false).await.unwrap();
                let request = pb::DefragmentRequest {};
                clients.maintenance.defragment(request).await.unwrap();
            } else {
                let errors = save_slowly(&mut clients).await;
                assert!(errors.is_empty(), "{errors:#?}");
            }
            is_done.set(true);
        };
        let reads = async {
            let mut is_last = false;
            while !is_last {
                is_last = is_done.get();
                assert_eq!(read_load(&mut reader, revision).await.1, expected);
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::join!(moves, reads);
    }
    load.stop(&mut ledger).await;
    let violations = ledger.check(&server.url()).await;
    assert!(violations.is_empty(), "{violations:#?}");
}
