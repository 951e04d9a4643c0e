//! Automatic compaction: what it leaves and when, by our server and by real etcd 3.7 side by side.

#![allow(clippy::disallowed_methods)]

use std::path::{Path, PathBuf};
use std::time::Duration;

use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::{Server, Skip, need, own};
use tokio::time::Instant;

fn both() -> Result<[PathBuf; 2], Skip> {
    Ok([own::etcd(), interop::etcd(Version::V37)?])
}

/// A cut of the history.
#[derive(Debug)]
struct Cut {
    revision: i64,
    /// How old the oldest revision is that was kept.
    age: Duration,
}

/// Writes all the time and sees history being cut.
async fn watch_cuts(program: &Path, args: &[&str], time: Duration) -> (Vec<Cut>, String) {
    let builder = Server::builder(program).args(args);
    let server =
        tokio::task::block_in_place(|| builder.start()).unwrap_or_else(|error| panic!("{error}"));
    let mut clients = Clients::new(&server.url());
    let start = Instant::now();
    let mut written: Vec<(i64, Duration)> = Vec::new();
    let mut cuts: Vec<Cut> = Vec::new();
    while start.elapsed() < time {
        let revision = clients.put("k", "v").await.unwrap();
        written.push((revision, start.elapsed()));
        let compacted = clients.hash_kv(0).await.unwrap().compact_revision;
        if compacted > cuts.last().map_or(0, |cut| cut.revision) {
            let at = start.elapsed();
            let made = written.iter().find(|(revision, _)| *revision >= compacted);
            cuts.push(Cut {
                revision: compacted,
                age: at.saturating_sub(made.map_or(Duration::ZERO, |(_, time)| *time)),
            });
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    (cuts, server.log())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_period_of_history_is_kept() {
    const PERIOD: Duration = Duration::from_secs(3);
    let args = [
        "--auto-compaction-mode=periodic",
        "--auto-compaction-retention=3s",
    ];
    let [ours, theirs] = need!(both());
    let time = Duration::from_secs(11);
    let sides = tokio::join!(
        watch_cuts(&ours, &args, time),
        watch_cuts(&theirs, &args, time)
    );
    for (cuts, log) in [&sides.0, &sides.1] {
        assert!((2..=4).contains(&cuts.len()), "{cuts:?}");
        // A first sample may be from before the writes.
        for cut in cuts.iter().filter(|cut| cut.revision > 1) {
            assert!(cut.age > PERIOD / 2 && cut.age < PERIOD * 2, "{cuts:?}");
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

/// An idle store is compacted to its end and then left alone.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn an_idle_store_is_left_alone() {
    for program in need!(both()) {
        let builder = Server::builder(&program).arg("--auto-compaction-retention=1s");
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
        server.log_with("starting auto periodic compaction\",\"revision\":21,");
        let begun = || {
            let log = server.log();
            log.matches("starting auto periodic compaction").count()
        };
        // The next one would come after a second.
        let before = begun();
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(begun(), before, "{program:?}");
    }
}

/// Only every five minutes, so only in long mode.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_number_of_revisions_is_kept() {
    if std::env::var_os("STELE_LONG").is_none() {
        return;
    }
    let args = [
        "--auto-compaction-mode=revision",
        "--auto-compaction-retention=100",
    ];
    let [ours, theirs] = need!(both());
    let time = Duration::from_secs(315);
    let sides = tokio::join!(
        watch_cuts(&ours, &args, time),
        watch_cuts(&theirs, &args, time)
    );
    for (cuts, log) in [&sides.0, &sides.1] {
        assert_eq!(cuts.len(), 1, "{cuts:?}");
        // A hundred writes, 20 ms apart at least.
        assert!(cuts[0].age > Duration::from_millis(1900), "{cuts:?}");
        assert!(cuts[0].age < Duration::from_secs(20), "{cuts:?}");
        assert!(log.contains("starting auto revision compaction"));
        assert!(log.contains("completed auto revision compaction"));
    }
}
