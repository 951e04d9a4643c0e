//! Maintenance near the quota, which may delay writes but raises no alarm.

use std::time::Duration;

use api::etcdserverpb::{self as pb, alarm_request::AlarmAction, request_op::Request};
use primitives::Rng;
use testkit::grpc::Clients;
use testkit::inject::links::Cut;
use testkit::{Builder, Cluster, Server, own, scrape, wait, web};

use super::corruption::{eventually, metric};
use super::leadership::renew;
use super::slow_commits::{DATABASE, STALLED_COMPACTION, file_size, fill, start};

/// Puts values of these sizes in one transaction, and returns its revision.
async fn put_all(clients: &mut Clients, records: &[(String, usize)]) -> i64 {
    let put = |(key, size): &(String, usize)| pb::RequestOp {
        request: Some(Request::RequestPut(client::put(
            key.clone(),
            "x".repeat(*size),
        ))),
    };
    let txn = pb::TxnRequest {
        success: records.iter().map(put).collect(),
        ..Default::default()
    };
    let response = clients.kv.txn(txn).await.unwrap().into_inner();
    response.header.unwrap().revision
}

async fn alarms(clients: &mut Clients) -> Vec<pb::AlarmMember> {
    let response = clients.maintenance.alarm(pb::AlarmRequest::default()).await;
    response.unwrap().into_inner().alarms
}

fn restart_with_quota(server: &mut Server, bytes: i64) -> Clients {
    server.add_arg(&format!("--quota-backend-bytes={bytes}"));
    server.restart().unwrap();
    Clients::new(&server.url())
}

/// Compacts a drawn mixture of records, while a client writes as much again as the room that is left.
/// It compacts after each eighth of that, so a member that waited for its compactions would have room.
async fn compact_mixture(seed: u64) {
    let mut rng = Rng::new(seed);
    let large = 20_000 + rng.below(60_000_usize);
    // The size of each record of a group, and whether it is kept.
    let group = match seed % 3 {
        0 => [(rng.below(400), false), (large, true), (300, true)],
        1 => [(2100, false), (2100, true), (2100, rng.chance(50))],
        _ => [true, false, rng.chance(50)].map(|is_kept| (rng.pick(&[300, 2100, large]), is_kept)),
    };
    let sync = Duration::from_millis(10 + rng.below(50_u64));
    let percent = rng.between(60, 85);
    println!("seed {seed}: {group:?}, syncs of {sync:?}, {percent}% of the quota");

    // The request timeout follows the election timeout.
    let (mut server, mut clients) = start(&["--election-timeout=20000"]);
    let group_bytes: usize = group.iter().map(|(size, _)| size + 1000).sum();
    let groups = (400_000 / group_bytes).min(40);
    let mut revision = 0;
    for round in 0..14_000_000 / (groups * group_bytes) {
        let records = group.iter().cycle().take(3 * groups).enumerate();
        let records = records.map(|(at, (size, is_kept))| {
            let version = if *is_kept { round } else { 0 };
            (format!("{version}/{at}"), *size)
        });
        revision = put_all(&mut clients, &records.collect::<Vec<_>>()).await;
    }
    let before = file_size(&mut clients).await;
    let quota = before * 100 / percent;
    let mut clients = restart_with_quota(&mut server, quota);
    server.syncs().delay(DATABASE, sync);

    let page_count = (quota - before) as usize / 8 / 4096;
    let overwrites: Vec<_> = (0..page_count)
        .map(|at| (format!("hot/{at}"), 2100))
        .collect();
    for _ in 0..8 {
        clients.compact(revision, false).await.unwrap();
        for part in overwrites.chunks(50) {
            revision = put_all(&mut clients, part).await;
        }
    }
    clients.compact(revision, true).await.unwrap();
    let after = file_size(&mut clients).await;
    assert!(after < quota, "{before} to {after} of {quota}");
    assert_eq!(alarms(&mut clients).await, []);
}

#[tokio::test]
async fn compactions_of_any_mixture_stay_within_the_quota() {
    let is_long = std::env::var_os("STELE_LONG").is_some_and(|value| value == "1");
    for seed in 0..if is_long { 60 } else { 3 } {
        compact_mixture(seed).await;
    }
}

/// The slow WAL delays the alarm, but not a write that is refused before its proposal.
#[tokio::test]
async fn the_alarm_is_active_when_its_write_fails() {
    for bytes in [1_200_000, 200_000] {
        let (server, mut clients) = start(&["--quota-backend-bytes=1000000"]);
        server.syncs().delay("/wal", Duration::from_millis(200));
        let value = "x".repeat(bytes);
        while clients.put("key", &value).await.is_ok() {}
        assert_eq!(web::get(&server.endpoint(), "/health").status, 503);
    }
}

/// Sends 16 puts at once, and returns when all of them have failed.
async fn refused_burst(clients: &Clients, bytes: usize) {
    let mut puts = tokio::task::JoinSet::new();
    for _ in 0..16 {
        let mut kv = clients.kv.clone();
        let put = client::put("key", "x".repeat(bytes));
        puts.spawn(async move { kv.put(put).await });
    }
    assert!(puts.join_all().await.iter().all(Result::is_err));
}

/// The slow WAL would keep queued activations waiting until after the disarm.
#[tokio::test]
async fn a_disarmed_alarm_does_not_return_without_a_write() {
    let (server, mut clients) = start(&["--quota-backend-bytes=100000"]);
    server.syncs().delay("/wal", Duration::from_millis(50));
    refused_burst(&clients, 100_000).await;
    let [alarm] = alarms(&mut clients).await[..] else {
        panic!("the burst has not raised one alarm");
    };
    let disarm = pb::AlarmRequest {
        action: AlarmAction::Deactivate as i32,
        member_id: alarm.member_id,
        alarm: alarm.alarm,
    };
    clients.maintenance.alarm(disarm).await.unwrap();
    // Each listing is an entry of its own, so a queued activation would come between them.
    for _ in 0..3 {
        assert_eq!(alarms(&mut clients).await, []);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_that_an_isolated_member_refused_raise_no_alarm_later() {
    let flags = ["--quota-backend-bytes=1000000"];
    let cluster = Cluster::start_linked(&vec![own::etcd(); 3], &flags).await;
    let follower = (cluster.leader().await + 1) % 3;
    let id = cluster.member_id(follower).await;
    let server = &cluster.servers[follower];
    let mut clients = Clients::new(&server.url());
    cluster.links().isolate(follower, id, Cut::Reset);
    let lacks_leader = || (metric(server, "etcd_server_has_leader") == 0).then_some(());
    assert!(wait::until(wait::TIMEOUT, lacks_leader).is_some());
    refused_burst(&clients, 1_000_000).await;
    cluster.links().heal();
    let has_leader = || (metric(server, "etcd_server_has_leader") == 1).then_some(());
    assert!(wait::until(wait::TIMEOUT, has_leader).is_some());
    for _ in 0..3 {
        clients.put("key", "small").await.unwrap();
    }
    assert_eq!(alarms(&mut clients).await, []);
}

/// One deletion already rewrites more than a commit may, so a smaller batch would gain nothing.
#[tokio::test]
async fn small_deletions_between_large_values_share_their_commits() {
    const GAPS: u64 = 8;
    let (mut server, mut clients) = start(&[]);
    let small: Vec<_> = (0..100).map(|at| (format!("hot/{at}"), 10)).collect();
    let mut revision = 0;
    for gap in 0..GAPS {
        put_all(&mut clients, &[(format!("live/{gap}"), 1_400_000)]).await;
        for _ in 0..5 {
            revision = put_all(&mut clients, &small).await;
        }
    }
    let quota = file_size(&mut clients).await;
    let mut clients = restart_with_quota(&mut server, quota);
    clients.compact(revision, true).await.unwrap();
    let name = "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds";
    let count = (format!("{name}_count"), scrape::Labels::new());
    let commits = scrape::scrape(&server.endpoint())[name].samples[&count] as u64;
    assert!((1..=5 * GAPS).contains(&commits), "{commits} commits");
}

/// Removes the keys below `folder` from the file, and returns their number.
async fn delete_and_compact(clients: &mut Clients, folder: &str) -> i64 {
    let deletion = pb::DeleteRangeRequest {
        range_end: format!("{folder}0").into(),
        ..client::delete(format!("{folder}/"))
    };
    let deletion = clients.kv.delete_range(deletion).await.unwrap();
    let revision = clients.revision().await.unwrap();
    clients.compact(revision, true).await.unwrap();
    deletion.get_ref().deleted
}

/// Fills three quarters of the quota with values of 15 KB, and replaces those that `is_deleted` picks by
/// larger ones. etcd needs more than this quota.
async fn replace_by_larger_values(mut is_deleted: impl FnMut(usize) -> bool) {
    const QUOTA: i64 = 28_000_000;
    let (_server, mut clients) = start(&[&format!("--quota-backend-bytes={QUOTA}")]);
    let record = |number| {
        let prefix = if is_deleted(number) {
            "deleted"
        } else {
            "kept"
        };
        (format!("{prefix}/{number}"), 15_000)
    };
    let records: Vec<_> = (0..1280).map(record).collect();
    for part in records.chunks(50) {
        put_all(&mut clients, part).await;
    }
    let deleted = delete_and_compact(&mut clients, "deleted").await;
    for number in 0..deleted * 15_000 / 200_000 {
        put_all(&mut clients, &[(number.to_string(), 200_000)]).await;
    }
    assert!(file_size(&mut clients).await < QUOTA);
    assert_eq!(alarms(&mut clients).await, []);
}

#[tokio::test]
async fn larger_values_reuse_the_space_of_scattered_large_ones() {
    let mut rng = Rng::new(0);
    replace_by_larger_values(|_| rng.chance(50)).await;
    replace_by_larger_values(|number| number % 4 == 1).await;
}

#[tokio::test]
async fn small_records_are_merged_when_their_large_neighbors_go_one_by_one() {
    const JOBS: usize = 400;
    let (_server, mut clients) = start(&[]);
    for job in 0..JOBS {
        let records = [
            ("job", 200),
            ("index", 200),
            ("input", 16_000),
            ("result", 16_000),
        ];
        let records = records.map(|(folder, size)| (format!("{folder}/{job}"), size));
        put_all(&mut clients, &records).await;
    }
    delete_and_compact(&mut clients, "input").await;
    delete_and_compact(&mut clients, "result").await;
    clients.flush_to_disk().await.unwrap();
    let status = clients.maintenance.status(pb::StatusRequest::default());
    let in_use = status.await.unwrap().get_ref().db_size_in_use as usize;
    assert!(in_use < JOBS * 2048, "{in_use} bytes");
}

/// etcd stays 13% below this quota.
#[tokio::test]
async fn holes_and_partly_used_pages_together_raise_no_alarm() {
    let (_server, mut clients) = start(&["--quota-backend-bytes=40265318"]);
    let record = |number: usize| {
        let folder = ["deleted", "kept"][number % 2];
        (format!("{folder}/{number}"), 15_000)
    };
    for part in (0..400).map(record).collect::<Vec<_>>().chunks(50) {
        put_all(&mut clients, part).await;
    }
    delete_and_compact(&mut clients, "deleted").await;
    let larger = (0..1400).map(|number| (format!("larger/{number}"), 22_200));
    for part in larger.collect::<Vec<_>>().chunks(50) {
        put_all(&mut clients, part).await;
    }
    assert!(file_size(&mut clients).await < 40_265_318);
    assert_eq!(alarms(&mut clients).await, []);
}

#[tokio::test]
async fn burst_into_free_pages_waits_for_no_commit() {
    let (mut server, mut clients) = start(&["--backend-batch-interval=1h"]);
    let revision = fill(&mut clients, 12).await;
    clients.compact(revision, true).await.unwrap();
    let size = file_size(&mut clients).await;
    let mut clients = restart_with_quota(&mut server, size + 100_000);
    clients.flush_to_disk().await.unwrap();
    server.syncs().hang(DATABASE);
    for number in 0..16 {
        put_all(&mut clients, &[(number.to_string(), 500_000)]).await;
    }
    server.syncs().clear();
    assert_eq!(file_size(&mut clients).await, size);
}

/// Writes 12 MB to one key, with a compaction after each put.
async fn churn(mut clients: Clients) {
    for _ in 0..30 {
        let revision = clients.put("key", &"x".repeat(400_000)).await.unwrap();
        clients.compact(revision, false).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn defragmenting_leader_delays_forwarded_writes_but_serves_all_else() {
    let flags = ["--quota-backend-bytes=8000000", "--election-timeout=5000"];
    let cluster = Cluster::start_with(&vec![own::etcd(); 2], &flags, Builder::syncs);
    let at = cluster.leader().await;
    let leader = &cluster.servers[at];
    let mut clients = Clients::new(&leader.url());
    clients.grant(1, 1000).await.unwrap();
    leader.syncs().hang("snap/db.tmp");
    let mut operator = clients.clone();
    let defrag = tokio::spawn(async move {
        operator
            .maintenance
            .defragment(pb::DefragmentRequest {})
            .await
    });
    leader.wait_for_log("defragmenting");
    let writer = tokio::spawn(churn(Clients::new(&cluster.servers[1 - at].url())));

    // The writer comes to a halt during these rounds.
    let mut unchanged_rounds = 0;
    while unchanged_rounds < 10 {
        let before = clients.revision().await.unwrap();
        clients
            .kv
            .delete_range(client::delete("missing"))
            .await
            .unwrap();
        assert_eq!(renew(clients.clone(), 1).await.unwrap(), 1000);
        tokio::time::sleep(Duration::from_millis(100)).await;
        let has_halted = before > 10 && clients.revision().await.unwrap() == before;
        unchanged_rounds = if has_halted { unchanged_rounds + 1 } else { 0 };
        assert!(!writer.is_finished());
    }
    assert!(file_size(&mut clients).await < 8_000_000);
    leader.syncs().clear();
    defrag.await.unwrap().unwrap();
    writer.await.unwrap();
    assert_eq!(alarms(&mut clients).await, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_whose_database_hangs_near_the_quota_does_not_stop_its_followers() {
    let flags = ["--quota-backend-bytes=8000000"];
    let cluster = Cluster::start_with(&vec![own::etcd(); 3], &flags, Builder::syncs);
    let at = cluster.leader().await;
    cluster.servers[at].syncs().hang(DATABASE);
    let mut clients = Clients::new(&cluster.servers[(at + 1) % 3].url());
    for _ in 0..25 {
        // A request can fail when the leader steps aside.
        eventually(async || {
            let revision = clients.put("key", &"x".repeat(400_000)).await?;
            clients.compact(revision, false).await
        })
        .await;
    }
    cluster.servers[at].syncs().clear();
    let mut local = Clients::new(&cluster.servers[at].url());
    eventually(async || local.put("key", "small").await).await;
    assert!(!cluster.servers[at].log().contains("raising alarm"));
}

/// Member 1 is still compacting at the disarm, which grows its file further.
#[tokio::test(flavor = "multi_thread")]
async fn disarm_holds_while_clients_retry_and_a_member_still_compacts() {
    let flags = ["--quota-backend-bytes=4000000", "--election-timeout=3000"];
    let mut cluster = Cluster::start(&vec![own::etcd(); 2], &flags);
    for flag in STALLED_COMPACTION {
        cluster.servers[1].add_arg(flag);
    }
    cluster.servers[1].restart().unwrap();
    cluster.move_leader(0).await;
    let mut both = [0, 1].map(|at| Clients::new(&cluster.servers[at].url()));
    let value = "x".repeat(100_000);
    while both[0].put("key", &value).await.is_ok() {}
    // The files differ a little, but neither has room for this.
    let large = "x".repeat(1_400_000);
    while alarms(&mut both[0]).await.len() < 2 {
        for clients in &mut both {
            let _ = clients.put("key", &large).await;
        }
    }
    let revision = both[0].revision().await.unwrap();
    both[0].compact(revision, true).await.unwrap();
    for alarm in alarms(&mut both[0]).await {
        for clients in &mut both {
            clients.revision().await.unwrap();
            clients.put("key", &value).await.unwrap_err();
        }
        let disarm = pb::AlarmRequest {
            action: AlarmAction::Deactivate as i32,
            member_id: alarm.member_id,
            alarm: alarm.alarm,
        };
        both[0].maintenance.alarm(disarm).await.unwrap();
    }
    for clients in &mut both {
        clients.revision().await.unwrap();
        clients.put("key", &value).await.unwrap();
    }
    assert_eq!(alarms(&mut both[0]).await, []);
}
