//! Metrics compared with etcd 3.7.3. Each etcd metric has a counterpart with the same name, type,
//! labels and buckets, which counts the same events. The queries of etcd's dashboard find their
//! series.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::time::Duration;

use api::etcdserverpb as pb;
use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::scrape::{self, Family, scrape};
use testkit::{Cluster, Etcdctl, Server, need, own, wait, web};

type Families = BTreeMap<String, Family>;

/// Prefixes of Stele's own metrics, which are not compared (docs/operating/monitoring.md).
const IGNORED_PREFIXES: [&str; 1] = ["stele_"];

/// Labels whose values differ between any two servers.
const MASKED_LABELS: [&str; 7] = [
    "Local",
    "Remote",
    "To",
    "From",
    "server_go_version",
    "server_version",
    "version",
];

fn mask(name: &str, value: &str) -> String {
    if MASKED_LABELS.contains(&name) && value != "0" {
        "*".to_owned()
    } else {
        value.to_owned()
    }
}

/// Returns a description of each difference between the metric families of two servers.
fn differences(ours: &Families, real: &Families, only: impl Fn(&str) -> bool) -> String {
    let mut out = String::new();
    let names: BTreeSet<&String> = ours.keys().chain(real.keys()).collect();
    for name in names {
        if IGNORED_PREFIXES
            .iter()
            .any(|prefix| name.starts_with(prefix))
            || !only(name)
        {
            continue;
        }
        let (Some(ours), Some(real)) = (ours.get(name), real.get(name)) else {
            let _ = writeln!(
                out,
                "{name}: only {}",
                if ours.contains_key(name) {
                    "ours"
                } else {
                    "real"
                }
            );
            continue;
        };
        let mut compare = |aspect: &str, ours: String, real: String| {
            if ours != real {
                let _ = writeln!(out, "{name}: {aspect}\n  ours {ours}\n  real {real}");
            }
        };
        compare("type", ours.kind.clone(), real.kind.clone());
        compare(
            "buckets",
            format!("{:?}", ours.bounds()),
            format!("{:?}", real.bounds()),
        );
        // Ignore the harness's own client, which sends no API version.
        let by_etcdctl = |labels: &scrape::Labels| !labels.values().any(|value| value == "unknown");
        let labels = |family: &Family| -> BTreeSet<scrape::Labels> {
            family.labels(mask).into_iter().filter(by_etcdctl).collect()
        };
        let ours = labels(ours);
        let real = labels(real);
        let only_ours: Vec<_> = ours.difference(&real).collect();
        let only_real: Vec<_> = real.difference(&ours).collect();
        if !only_ours.is_empty() || !only_real.is_empty() {
            let _ = writeln!(
                out,
                "{name}: labels\n  only ours {only_ours:?}\n  only real {only_real:?}"
            );
        }
    }
    out
}

/// Sends some requests of every kind to one member.
fn run_workload(server: &Server, etcdctl: &Path) {
    // After 100 entries, etcd writes its members to the v2 store and counts those writes.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let mut clients = Clients::new(&server.url());
        for _ in 0..110 {
            clients.put("a", "v").await.unwrap();
        }
    });
    let mut ctl = server.etcdctl(etcdctl);
    // A command that times out on a busy machine would be counted on only one of the servers.
    for name in ["ETCDCTL_DIAL_TIMEOUT", "ETCDCTL_COMMAND_TIMEOUT"] {
        ctl.env.push((name.to_owned(), "1m".to_owned()));
    }
    for line in [
        "put a 1",
        "get a",
        "get a --consistency=s",
        "put a 2 --prev-kv",
        "put a --ignore-value 3",
        "get nothing",
        "del a --prev-kv",
        "del nothing",
        "put b 2",
        "put c 2",
        "del b d",
        "put a 3",
        "compaction 3 --physical",
        "compaction 3",
        "get a --rev=999",
        "put a 4 --lease=77",
        "lease list",
        "user add u:p",
        "role add r",
        "user grant-role u r",
        "user get u",
        "alarm list",
        "member list",
        "endpoint status",
        "endpoint hashkv",
        "snapshot save backup.db",
        "defrag",
        "move-leader 1",
        // An unknown member, then this member, which is not a learner.
        "member promote 5",
        "member promote b71f75320dc06a6c",
    ] {
        // Some commands fail, which is counted too.
        ctl.run(line.split(' '));
    }
    ctl.run_with_input(["put", "a", "--ignore-value"], b"");
    for txn in [
        "mod(\"a\") > \"0\"\n\nput b 3\nget a\n\n\n",
        "\nget b\nget a\n\n\n",
        "mod(\"a\") > \"0\"\nmod(\"b\") > \"0\"\n\nget a\n\n\n",
        "\ndel b\n\n\n",
    ] {
        ctl.run_with_input(["txn"], txn.as_bytes());
    }
    let granted = ctl.ok(&["lease", "grant", "600"]);
    let lease = granted.split(' ').nth(1).expect("a lease has an id");
    ctl.ok(&["put", "l", "v", &format!("--lease={lease}")]);
    ctl.ok(&["lease", "keep-alive", "--once", lease]);
    ctl.ok(&["lease", "timetolive", lease]);
    ctl.ok(&["lease", "revoke", lease]);
    watch_history(&ctl);
    for path in [
        "/health",
        "/livez",
        "/readyz?verbose",
        "/readyz/non_learner",
    ] {
        assert_eq!(web::get(&server.endpoint(), path).status, 200);
    }
}

/// Watches the history of a key until its last event has arrived.
fn watch_history(ctl: &Etcdctl) {
    ctl.ok(&["put", "a", "last"]);
    let mut watch = ctl.command(["watch", "a", "--rev=5"]).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let has_last_event = lines.any(|line| line.unwrap() == "last");
    watch.kill().unwrap();
    watch.wait().unwrap();
    assert!(has_last_event, "the watch ended early");
}

fn total(families: &Families, name: &str) -> f64 {
    families
        .get(name)
        .map_or(0.0, |family| family.samples.values().sum())
}

/// Returns the samples that the same workload must leave equal on both servers, including histogram
/// counts.
fn comparable_samples(families: &Families) -> BTreeMap<String, f64> {
    const COMPARED_METRICS: [&str; 28] = [
        "etcd_debugging_store_reads_total",
        "etcd_debugging_store_writes_total",
        "etcd_server_learner_promote_failures",
        "etcd_server_learner_promote_successes",
        "etcd_mvcc_put_total",
        "etcd_mvcc_delete_total",
        "etcd_mvcc_range_total",
        "etcd_mvcc_txn_total",
        "etcd_mvcc_hash_rev_duration_seconds",
        "etcd_debugging_auth_revision",
        "etcd_debugging_mvcc_compact_revision",
        "etcd_debugging_mvcc_current_revision",
        "etcd_debugging_mvcc_keys_total",
        "etcd_debugging_mvcc_total_put_size_in_bytes",
        "etcd_debugging_mvcc_events_total",
        "etcd_debugging_mvcc_db_compaction_keys_total",
        "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
        "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
        "etcd_debugging_lease_granted_total",
        "etcd_debugging_lease_revoked_total",
        "etcd_debugging_lease_renewed_total",
        "etcd_debugging_lease_ttl_total",
        "etcd_server_apply_duration_seconds",
        "etcd_server_range_duration_seconds",
        "etcd_server_request_duration_seconds",
        "etcd_server_client_requests_total",
        "etcd_server_healthchecks_total",
        "etcd_disk_backend_defrag_duration_seconds",
    ];
    let mut out = BTreeMap::new();
    for name in COMPARED_METRICS {
        let Some(family) = families.get(name) else {
            continue;
        };
        for ((sample, labels), value) in &family.samples {
            let has_version = labels.values().all(|value| value != "unknown");
            if !sample.ends_with("_bucket") && !sample.ends_with("_sum") && has_version {
                out.insert(format!("{sample}{labels:?}"), *value);
            }
        }
    }
    out
}

/// Returns the increase of each sample between two scrapes.
fn increases(before: &Families, after: &Families) -> BTreeMap<String, f64> {
    let before = comparable_samples(before);
    let mut after = comparable_samples(after);
    for (name, value) in &mut after {
        *value -= before.get(name).copied().unwrap_or(0.0);
    }
    after
}

/// Scrapes a server once it has set the cluster version, the last thing that it does by itself
/// after startup.
fn scrape_when_settled(server: &Server) -> Families {
    let try_scrape = || {
        let families = scrape(&server.endpoint());
        let set = comparable_samples(&families)
            .into_iter()
            .filter(|(name, count)| name.contains("ClusterVersionSet") && *count > 0.0);
        // Both the apply and the request are counted.
        (set.count() == 2).then_some(families)
    };
    wait::until(wait::TIMEOUT, try_scrape).expect("the cluster has a version")
}

/// Describes each sample whose increase differs between the servers.
fn unequal_increases(ours: &BTreeMap<String, f64>, real: &BTreeMap<String, f64>) -> String {
    let mut out = String::new();
    let names: BTreeSet<&String> = ours.keys().chain(real.keys()).collect();
    for name in names {
        let ours = ours.get(name);
        let real = real.get(name);
        if ours != real {
            let _ = writeln!(out, "{name}: ours {ours:?}, real {real:?}");
        }
    }
    out
}

#[test]
fn single_member_metrics_match_etcd() {
    let real = need!(interop::etcd(Version::V37));
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let start_and_work = |binary: &Path| {
        // `start` would probe with reads, which a slow server counts after they were abandoned.
        let server = Server::builder(binary).arg("--metrics=extensive").spawn();
        server.wait_for_log("ready to serve client requests");
        let before = scrape_when_settled(&server);
        run_workload(&server, &etcdctl);
        (server, before)
    };
    let (ours, ours_before) = start_and_work(&own::etcd());
    let (real, real_before) = start_and_work(&real);
    let compare = || {
        let ours = scrape(&ours.endpoint());
        let real = scrape(&real.endpoint());
        let ours_increases = increases(&ours_before, &ours);
        let real_increases = increases(&real_before, &real);
        differences(&ours, &real, |_| true) + &unequal_increases(&ours_increases, &real_increases)
    };
    // A server may count a request after it has responded.
    let agreed = wait::until(wait::TIMEOUT, || compare().is_empty().then_some(()));
    assert!(agreed.is_some(), "{}", compare());
}

#[test]
fn grpc_latency_histogram_is_off_by_default() {
    let families = scrape(&Server::fresh(own::etcd()).endpoint());
    assert!(!families.contains_key("grpc_server_handling_seconds"));
    assert!(families.contains_key("grpc_server_handled_total"));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_member_reports_an_alarm_until_it_is_disarmed() {
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    cluster.move_leader(0).await;
    let alarm = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate.into(),
        member_id: cluster.member_id(1).await,
        alarm: pb::AlarmType::Nospace.into(),
    };
    let wait_for_alarms = |cluster: &Cluster, expected: usize| {
        for server in &cluster.servers {
            wait::until(wait::TIMEOUT, || {
                let families = scrape(&server.endpoint());
                let family = families.get("etcd_debugging_server_alarms");
                let samples = family.into_iter().flat_map(|it| it.samples.values());
                (samples.filter(|value| **value > 0.0).count() == expected).then_some(())
            })
            .unwrap_or_else(|| panic!("{} lacks {expected} alarms", server.endpoint()));
        }
    };
    let mut clients = Clients::new(&cluster.servers[0].url());
    clients.maintenance.alarm(alarm).await.unwrap();
    wait_for_alarms(&cluster, 1);

    cluster.servers[2].stop();
    cluster.servers[2].restart().unwrap();
    wait_for_alarms(&cluster, 1);

    let etcdctl = cluster.servers[0].etcdctl(own::etcdctl());
    etcdctl.ok(&["alarm", "disarm"]);
    wait_for_alarms(&cluster, 0);
}

/// Runs a cluster in which one member lags enough to receive a snapshot. Returns the metrics of the
/// leader and of that member.
fn metrics_after_snapshot(binary: &Path) -> Vec<Families> {
    let args = ["--snapshot-count=10", "--snapshot-catchup-entries=5"];
    let mut cluster = Cluster::start(&[binary, binary, binary], &args);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let leader = runtime.block_on(cluster.leader());
    let lagging = (leader + 1) % 3;
    cluster.servers[lagging].stop();
    runtime.block_on(async {
        let mut clients = Clients::new(&cluster.servers[leader].url());
        // The log is compacted every 100 entries.
        for count in 0..250 {
            clients.put(&format!("k{count}"), "v").await.unwrap();
        }
    });
    cluster.servers[lagging].restart().unwrap();
    // The first round-trip times are reported after five seconds.
    wait::until(wait::TIMEOUT, || {
        let families = scrape(&cluster.servers[leader].endpoint());
        let sent = total(&families, "etcd_network_snapshot_send_success") > 0.0;
        let has_round_trips = families.contains_key("etcd_network_peer_round_trip_time_seconds");
        (sent && has_round_trips).then_some(())
    })
    .expect("a snapshot is sent and round trips are reported");
    wait::until(wait::TIMEOUT, || {
        let families = scrape(&cluster.servers[lagging].endpoint());
        let index = |name: &str| total(&families, &format!("etcd_server_proposals_{name}_total"));
        let has_round_trips = families.contains_key("etcd_network_peer_round_trip_time_seconds");
        (has_round_trips && index("applied") > 250.0).then_some(())
    })
    .expect("the member catches up");
    std::thread::sleep(Duration::from_millis(200));
    [leader, lagging]
        .map(|at| scrape(&cluster.servers[at].endpoint()))
        .into()
}

#[test]
fn peer_metrics_match_etcd_and_dashboard_series_exist() {
    let real = need!(interop::etcd(Version::V37));
    let ours = metrics_after_snapshot(&own::etcd());
    let real = metrics_after_snapshot(&real);
    let network = |name: &str| {
        // The number of connection failures varies between runs.
        name.starts_with("etcd_network_")
            && !name.ends_with("peer_received_failures_total")
            && !name.ends_with("disconnected_peers_total")
            && !name.ends_with("peer_sent_failures_total")
    };
    for (ours, real) in ours.iter().zip(&real) {
        let different = differences(ours, real, network);
        assert!(different.is_empty(), "{different}");
    }
    for query in DASHBOARD_SELECTORS {
        let (name, labels) = query.split_once('{').unwrap_or((query, ""));
        let labels: Vec<(&str, &str)> = labels
            .trim_end_matches('}')
            .split(',')
            .filter_map(|pair| pair.split_once('='))
            .collect();
        let found =
            ours[0]
                .values()
                .flat_map(|family| &family.samples)
                .any(|((sample, has), _)| {
                    sample == name
                        && labels
                            .iter()
                            .all(|(label, value)| has.get(*label).is_some_and(|v| v == value))
                });
        assert!(found, "no series matches {query}");
    }
}

/// The series that etcd's dashboard and alerts select.
const DASHBOARD_SELECTORS: [&str; 27] = [
    "etcd_server_has_leader",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_heartbeat_send_failures_total",
    "etcd_server_proposals_failed_total",
    "etcd_server_proposals_pending",
    "etcd_server_proposals_committed_total",
    "etcd_server_proposals_applied_total",
    "etcd_server_quota_backend_bytes",
    "etcd_server_slow_apply_total",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_debugging_mvcc_watcher_total",
    "etcd_debugging_mvcc_slow_watcher_total",
    "etcd_disk_wal_fsync_duration_seconds_bucket",
    "etcd_disk_backend_commit_duration_seconds_bucket",
    "etcd_debugging_snap_save_total_duration_seconds_sum",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_network_client_grpc_sent_bytes_total",
    "etcd_network_peer_received_bytes_total",
    "etcd_network_peer_sent_bytes_total",
    "etcd_network_peer_round_trip_time_seconds_bucket",
    "grpc_server_started_total{grpc_type=unary}",
    "grpc_server_started_total{grpc_service=etcdserverpb.Watch,grpc_type=bidi_stream}",
    "grpc_server_started_total{grpc_service=etcdserverpb.Lease,grpc_type=bidi_stream}",
    "grpc_server_handled_total{grpc_type=unary,grpc_code=Unavailable}",
    "process_resident_memory_bytes",
    "process_open_fds",
];
