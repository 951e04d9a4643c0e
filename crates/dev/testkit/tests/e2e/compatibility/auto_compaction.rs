//! Automatic compaction: retained history and timing, compared between Stele and etcd 3.7.

use std::path::{Path, PathBuf};
use std::time::Duration;

use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::{Server, Skip, need, own};
use tokio::time::Instant;

fn both_binaries() -> Result<[PathBuf; 2], Skip> {
    Ok([own::etcd(), interop::etcd(Version::V37)?])
}

/// An observed compaction.
#[derive(Debug)]
struct Compaction {
    revision: i64,
    /// Age of the oldest retained revision.
    age: Duration,
}

/// Writes continuously for `time`. Returns the observed compactions and the server log.
async fn observe_compactions(
    binary: &Path,
    args: &[&str],
    time: Duration,
) -> (Vec<Compaction>, String) {
    let builder = Server::builder(binary).args(args);
    let server =
        tokio::task::block_in_place(|| builder.start()).unwrap_or_else(|error| panic!("{error}"));
    let mut clients = Clients::new(&server.url());
    let start = Instant::now();
    let mut written: Vec<(i64, Duration)> = Vec::new();
    let mut compactions: Vec<Compaction> = Vec::new();
    while start.elapsed() < time {
        let revision = clients.put("k", "v").await.unwrap();
        written.push((revision, start.elapsed()));
        let compacted = clients.hash_kv(0).await.unwrap().compact_revision;
        if compacted
            > compactions
                .last()
                .map_or(0, |compaction| compaction.revision)
        {
            let at = start.elapsed();
            let made = written.iter().find(|(revision, _)| *revision >= compacted);
            compactions.push(Compaction {
                revision: compacted,
                age: at.saturating_sub(made.map_or(Duration::ZERO, |(_, time)| *time)),
            });
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    (compactions, server.log())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn periodic_mode_retains_one_period() {
    const PERIOD: Duration = Duration::from_secs(3);
    let args = [
        "--auto-compaction-mode=periodic",
        "--auto-compaction-retention=3s",
    ];
    let [ours, theirs] = need!(both_binaries());
    let time = Duration::from_secs(11);
    let sides = tokio::join!(
        observe_compactions(&ours, &args, time),
        observe_compactions(&theirs, &args, time)
    );
    for (compactions, log) in [&sides.0, &sides.1] {
        assert!((2..=4).contains(&compactions.len()), "{compactions:?}");
        // The compactor's first sample may predate the writes.
        for compaction in compactions
            .iter()
            .filter(|compaction| compaction.revision > 1)
        {
            assert!(
                compaction.age > PERIOD / 2 && compaction.age < PERIOD * 2,
                "{compactions:?}"
            );
        }
        for message in [
            "starting auto periodic compaction",
            "completed auto periodic compaction",
            "\"compact-period\":\"3s\"",
        ] {
            assert!(log.contains(message), "{message}");
        }
    }
}

/// An idle store is compacted up to its current revision, and not again.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn idle_store_is_not_compacted_repeatedly() {
    for binary in need!(both_binaries()) {
        let builder = Server::builder(&binary).arg("--auto-compaction-retention=1s");
        let server = tokio::task::block_in_place(|| builder.start()).unwrap();
        let mut clients = Clients::new(&server.url());
        for _ in 0..20 {
            clients.put("k", "v").await.unwrap();
        }
        let compacted = async {
            while clients.hash_kv(0).await.unwrap().compact_revision < 21 {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), compacted)
            .await
            .expect("a compaction of everything");
        server.wait_for_log("starting auto periodic compaction\",\"revision\":21,");
        let started = || {
            let log = server.log();
            log.matches("starting auto periodic compaction").count()
        };
        // Another compaction would start after one second.
        let before = started();
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(started(), before, "{binary:?}");
    }
}

/// Revision mode compacts only every five minutes, so this runs only with `STELE_LONG`.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn revision_mode_retains_configured_count() {
    if std::env::var_os("STELE_LONG").is_none() {
        return;
    }
    let args = [
        "--auto-compaction-mode=revision",
        "--auto-compaction-retention=100",
    ];
    let [ours, theirs] = need!(both_binaries());
    let time = Duration::from_secs(315);
    let sides = tokio::join!(
        observe_compactions(&ours, &args, time),
        observe_compactions(&theirs, &args, time)
    );
    for (compactions, log) in [&sides.0, &sides.1] {
        assert_eq!(compactions.len(), 1, "{compactions:?}");
        // 100 writes, at least 20 ms apart.
        assert!(
            compactions[0].age > Duration::from_millis(1900),
            "{compactions:?}"
        );
        assert!(
            compactions[0].age < Duration::from_secs(20),
            "{compactions:?}"
        );
        assert!(log.contains("starting auto revision compaction"));
        assert!(log.contains("completed auto revision compaction"));
    }
}
