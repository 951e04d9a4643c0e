//! Watches deliver every event exactly once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::time::Duration;

use client::api::etcdserverpb as pb;
use client::{Client, Watch, get_prefix, put};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{TIMEOUT, client_of, cluster, kill_each, start};

fn watch_of(prefix: &str, start_revision: i64) -> pb::WatchCreateRequest {
    let range = get_prefix(prefix.to_owned());
    pb::WatchCreateRequest {
        key: range.key,
        range_end: range.range_end,
        start_revision,
        ..Default::default()
    }
}

/// State shared by the writer and the watchers of a test.
#[derive(Default)]
struct Progress {
    stop: AtomicBool,
    written: AtomicUsize,
    /// The last revision that each watch has seen.
    seen: Vec<AtomicI64>,
}

/// Writes until `stop` is set, and compacts the history that all watches have seen. Returns the
/// number of acknowledged writes.
async fn write(client: &Client, progress: &Progress) -> usize {
    let mut number = 0;
    while !progress.stop.load(Ordering::Relaxed) {
        let key = format!("k/{}", number % 7);
        if client.put(put(key, number.to_string())).await.is_err() {
            // The write may have been applied. Repeat it anyway.
            continue;
        }
        number += 1;
        progress.written.store(number, Ordering::Relaxed);
        if number.is_multiple_of(50) {
            let seen = progress
                .seen
                .iter()
                .map(|seen| seen.load(Ordering::Relaxed));
            let revision = seen.min().unwrap_or(0);
            let physical = false;
            // The member may be killed, or the revision may be compacted already.
            let _ = client
                .compact(pb::CompactionRequest { revision, physical })
                .await;
        }
    }
    while client.put(put("k/end", "end")).await.is_err() {}
    number
}

/// Returns the revision and sequence number of every write, up to the end marker.
async fn read(mut watch: Watch, progress: &Progress, at: usize) -> Vec<(i64, usize)> {
    let mut seen: Vec<(i64, usize)> = Vec::new();
    while seen.last().is_none_or(|(_, number)| *number != usize::MAX) {
        let next = timeout(TIMEOUT * 3, watch.next())
            .await
            .expect("events arrive");
        for event in next.unwrap().unwrap().events {
            let kv = event.kv.unwrap();
            let value = String::from_utf8(kv.value().to_vec()).unwrap();
            seen.push((kv.mod_revision(), value.parse().unwrap_or(usize::MAX)));
            progress.seen[at].store(kv.mod_revision(), Ordering::Relaxed);
        }
    }
    seen
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_have_no_gaps_or_duplicates_while_members_are_killed() {
    const WATCHES: usize = 20;
    let (mut cluster, client) = cluster().await;
    let watcher = client.watcher();
    let progress = Arc::new(Progress {
        seen: (0..WATCHES).map(|_| AtomicI64::new(0)).collect(),
        ..Default::default()
    });
    let mut reading = JoinSet::new();
    for at in 0..WATCHES {
        let watch = watcher.watch(watch_of("k/", 1)).await.unwrap();
        let progress = Arc::clone(&progress);
        reading.spawn(async move { read(watch, &progress, at).await });
    }
    let killing = async {
        kill_each(&mut cluster, async || {
            let before = progress.written.load(Ordering::Relaxed);
            while progress.written.load(Ordering::Relaxed) < before + 60 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        })
        .await;
        progress.stop.store(true, Ordering::Relaxed);
    };
    let writer = client.with_timeout(TIMEOUT);
    let ((), last) = tokio::join!(killing, write(&writer, &progress));
    let all = reading.join_all().await;
    let first = &all[0];
    let in_order = first.windows(2).all(|pair| pair[0].0 < pair[1].0);
    assert!(in_order, "once, in order");
    let mut numbers: Vec<usize> = first.iter().map(|(_, number)| *number).collect();
    numbers.dedup();
    // The last write before the end marker may have been applied without an acknowledgement.
    numbers.truncate(last);
    assert_eq!(numbers, (0..last).collect::<Vec<_>>());
    assert!(all.iter().all(|seen| seen == first), "all see the same");
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_watch_blocks_no_other_and_outlasts_a_compaction() {
    const PUTS: i64 = 300;
    let server = start(&[]);
    let client = client_of(&server).await;
    let watcher = client.watcher();
    let mut slow = watcher.watch(watch_of("k", 0)).await.unwrap();
    let mut quick = watcher.watch(watch_of("k", 0)).await.unwrap();
    for number in 0..PUTS {
        client.put(put("k", number.to_string())).await.unwrap();
        let events = timeout(TIMEOUT, quick.next())
            .await
            .unwrap()
            .unwrap()
            .unwrap()
            .events;
        assert_eq!(events.len(), 1);
    }
    let compaction = pb::CompactionRequest {
        revision: quick.revision() + PUTS,
        physical: true,
    };
    client.compact(compaction).await.unwrap();
    let mut revision = slow.revision();
    while revision < quick.revision() + PUTS {
        let response = timeout(TIMEOUT, slow.next()).await.unwrap();
        let response = response.unwrap().unwrap();
        for event in response.events {
            revision += 1;
            assert_eq!(event.kv.unwrap().mod_revision(), revision);
        }
        let header = response.header.unwrap().revision;
        assert_eq!(header, revision, "the header is ahead of the events");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn progress_errors_and_fragments_match_go_client() {
    let server = start(&["--max-request-bytes=4000000"]);
    let client = client_of(&server).await;
    let mut revision = 0;
    for _ in 0..5 {
        let response = client.put(put("k", vec![b'x'; 700_000])).await.unwrap();
        revision = response.header.unwrap().revision;
    }
    let request = pb::WatchCreateRequest {
        fragment: true,
        ..watch_of("k", 1)
    };
    let watcher = client.watcher();
    let mut watch = watcher.watch(request).await.unwrap();
    let mut seen = 0;
    while seen < 5 {
        let response = timeout(TIMEOUT, watch.next())
            .await
            .unwrap()
            .unwrap()
            .unwrap();
        assert!(!response.fragment);
        seen += response.events.len();
    }
    watcher.request_progress();
    let response = timeout(TIMEOUT, watch.next())
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    assert!(response.events.is_empty());
    assert_eq!(response.header.unwrap().revision, revision);

    let request = pb::CompactionRequest {
        revision,
        physical: true,
    };
    client.compact(request).await.unwrap();
    let mut late = watcher.watch(watch_of("k", 2)).await.unwrap();
    let error = timeout(TIMEOUT, late.next()).await.unwrap().unwrap_err();
    assert_eq!(
        error.to_string(),
        "etcdserver: mvcc: required revision has been compacted"
    );
    assert!(error.is(&client::api::Error::Compacted));
    // The first watch is unaffected.
    client.put(put("k", "y")).await.unwrap();
    assert_eq!(
        timeout(TIMEOUT, watch.next())
            .await
            .unwrap()
            .unwrap()
            .unwrap()
            .events
            .len(),
        1
    );
}
