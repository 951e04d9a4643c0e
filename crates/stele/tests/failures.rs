//! Panics and storage failures stop one server with a typed reason, and its log events reach the
//! host's subscriber.
//!
//! A subscriber runs on the thread that logs, so it can raise a panic in any of a server's threads.
//! Every test here sets one: `tracing` disables an event for all threads if its first use is on a
//! thread without a subscriber.

// The tests use real files.
#![allow(clippy::disallowed_methods)]

use std::fmt::{self, Write as _};
use std::path::Path;
use std::sync::{Arc, Mutex};

use client::api::etcdserverpb::{CompactionRequest, DefragmentRequest};
use client::{Client, get, put};
use stele::{Builder, Cluster, Error, Server, StopReason};
use tracing::field::Field;
use tracing::subscriber::DefaultGuard;
use tracing::{Event, Metadata, Subscriber, span};

/// A subscriber that records events, and panics once on the event that it is armed for.
#[derive(Clone, Default)]
struct Host(Arc<Mutex<HostState>>);

#[derive(Default)]
struct HostState {
    /// Each event as `thread: name=value …`.
    lines: Vec<String>,
    panic_on: Option<&'static str>,
}

impl Host {
    fn install() -> (Self, DefaultGuard) {
        let host = Self::default();
        (host.clone(), tracing::subscriber::set_default(host))
    }

    fn panic_on(&self, text: &'static str) {
        self.0.lock().unwrap().panic_on = Some(text);
    }
}

impl Subscriber for Host {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= tracing::Level::DEBUG
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = format!("{}:", std::thread::current().name().unwrap_or_default());
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            write!(line, " {field}={value:?}").unwrap();
        });
        let mut state = self.0.lock().unwrap();
        let trigger = state.panic_on.take_if(|text| line.contains(*text));
        state.lines.push(line);
        drop(state);
        assert!(trigger.is_none(), "injected");
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

async fn start(dir: &Path) -> (Server, Client) {
    let builder = Builder::test().data_dir(dir).set("snapshot-count", 5);
    let server = builder.start().await.unwrap();
    server.ready().await.unwrap();
    let client = server.client().await.unwrap();
    (server, client)
}

/// Uses many of a server's threads until it stops.
async fn load_until_stopped(server: &Server) -> StopReason {
    let load = async {
        loop {
            let client = server.client().await.unwrap();
            let written = client.put(put("load", vec![0; 100 << 10])).await;
            let revision = written.map_or(0, |put| put.header.unwrap().revision);
            // Any of these calls can fail, because the server is about to stop.
            let physical = true;
            let _ = client
                .compact(CompactionRequest { revision, physical })
                .await;
            let _ = client.defragment(DefragmentRequest::default()).await;
        }
    };
    tokio::select! {
        reason = server.stopped() => reason,
        reason = load => reason,
    }
}

/// Stands for the threads that share the Ready loop or the applier. After a panic there, the others
/// panic on the poisoned lock, and any of them may report first.
const SHARED: &str = "";

fn assert_injected(reason: &StopReason, expected_thread: &str) {
    let StopReason::Panic { thread, message } = reason else {
        panic!("{expected_thread}: {reason:?}");
    };
    let is_injected = thread.starts_with(expected_thread) && message == "injected";
    assert!(is_injected || expected_thread == SHARED, "{reason:?}");
}

#[tokio::test]
async fn panic_stops_only_its_server_and_loses_no_write() {
    let (host, _guard) = Host::install();
    let bystander = Builder::test().start().await.unwrap();
    bystander.ready().await.unwrap();
    for (thread, event) in [
        ("frontend", "a client has connected"),
        ("compaction", "finished scheduled compaction"),
        ("defrag", "defrag: message="),
        ("background", "saved snapshot to disk"),
        (SHARED, "triggering snapshot"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let (server, client) = start(dir.path()).await;
        client.put(put("kept", "value")).await.unwrap();
        host.panic_on(event);
        assert_injected(&load_until_stopped(&server).await, thread);

        let (_again, client) = start(dir.path()).await;
        assert_eq!(client.range(get("kept")).await.unwrap().count, 1);
    }
    let client = bystander.client().await.unwrap();
    client.put(put("key", "value")).await.unwrap();
}

#[tokio::test]
async fn panic_during_the_start_is_returned() {
    let (host, _guard) = Host::install();
    for (thread, event) in [
        ("server", "bootstrapping raft"),
        ("server", "started as single-node"),
        ("server", "serving peer traffic"),
        ("server", "ready to serve client requests"),
        ("apply", "added member"),
        (SHARED, "became leader"),
    ] {
        host.panic_on(event);
        let reason = match Builder::test().start().await {
            Ok(server) => server.stopped().await,
            Err(Error::Stopped(reason)) => reason,
            Err(other) => panic!("{other}"),
        };
        assert_injected(&reason, thread);
    }
}

#[tokio::test]
async fn cluster_outlives_a_panic_in_a_peer_task() {
    let (host, _guard) = Host::install();
    let mut cluster = Cluster::start(3).await.unwrap();
    cluster.members()[0].abort().await;
    // Any of the three members may be the first to log this.
    host.panic_on("established TCP streaming connection");
    let (reason, index) = match cluster.restart(0).await.map(drop) {
        Ok(()) => {
            let stops = cluster.members().iter().map(|m| Box::pin(m.stopped()));
            let (reason, index, _) = futures_util::future::select_all(stops).await;
            (reason, index)
        }
        Err(Error::Stopped(reason)) => (reason, 0),
        Err(other) => panic!("{other}"),
    };
    assert_injected(&reason, "peer");
    let restarted = cluster.restart(index).await.unwrap();
    restarted.ready().await.unwrap();
}

#[tokio::test]
async fn failed_wal_write_is_a_storage_failure() {
    let _guard = Host::install();
    let dir = tempfile::tempdir().unwrap();
    let (server, _) = start(dir.path()).await;
    // The next segment cannot be created.
    std::fs::rename(dir.path().join("member/wal"), dir.path().join("moved")).unwrap();
    let reason = load_until_stopped(&server).await;
    assert!(matches!(reason, StopReason::Storage(_)), "{reason:?}");
}

#[tokio::test]
async fn data_marked_as_diverged_is_reported_as_corruption() {
    let _guard = Host::install();
    let dir = tempfile::tempdir().unwrap();
    drop(start(dir.path()).await);
    let dirs = bootstrap::DataDir::new(dir.path(), None);
    dirs.mark_diverged(&disk::RealFs, "hashes differ").unwrap();
    let error = Builder::test().data_dir(dir.path()).start().await;
    assert!(
        matches!(&error, Err(Error::Stopped(StopReason::Corruption(text))) if text.contains("hashes differ")),
        "{error:?}"
    );
}

#[tokio::test]
async fn events_reach_the_subscriber_of_the_host() {
    let (host, _guard) = Host::install();
    let dir = tempfile::tempdir().unwrap();
    drop(start(dir.path()).await);
    let log = host.0.lock().unwrap().lines.join("\n");
    for expected in [
        "server: message=starting an etcd server fields={\"etcd-version\":",
        "listen-peer-urls=[\"http://127.0.0.1:",
        "background: message=published local member",
        "server: message=closed etcd server",
    ] {
        assert!(log.contains(expected), "{expected} is not in:\n{log}");
    }
}
