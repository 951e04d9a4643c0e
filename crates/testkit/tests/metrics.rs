//! Every metric of real etcd 3.7.3 has its counterpart of the same name, type, help, labels and buckets, and counts
//! the same things; and the queries of upstream's dashboard find what they look for.

#![allow(clippy::disallowed_methods)]

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::scrape::{self, Family, scrape};
use testkit::{Cluster, Server, need, own, wait, web};

type Families = BTreeMap<String, Family>;

/// Prefixes of what is not compared: what is ours alone (docs/operating/monitoring.md).
const APART: [&str; 1] = ["stele_"];

/// Labels whose values differ between any two servers.
const MASKED: [&str; 7] = [
    "Local",
    "Remote",
    "To",
    "From",
    "server_go_version",
    "server_version",
    "version",
];

fn mask(name: &str, value: &str) -> String {
    if MASKED.contains(&name) && value != "0" {
        "*".to_owned()
    } else {
        value.to_owned()
    }
}

/// What differs between the families of two servers, one line each.
fn differences(ours: &Families, real: &Families, only: impl Fn(&str) -> bool) -> String {
    let mut out = String::new();
    let names: BTreeSet<&String> = ours.keys().chain(real.keys()).collect();
    for name in names {
        if APART.iter().any(|prefix| name.starts_with(prefix)) || !only(name) {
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
        let mut compare = |what: &str, ours: String, real: String| {
            if ours != real {
                let _ = writeln!(out, "{name}: {what}\n  ours {ours}\n  real {real}");
            }
        };
        compare("help", ours.help.clone(), real.help.clone());
        compare("type", ours.kind.clone(), real.kind.clone());
        compare(
            "buckets",
            format!("{:?}", ours.bounds()),
            format!("{:?}", real.bounds()),
        );
        // The question whether the server is there yet comes from a client that does not tell its version.
        let by_etcdctl = |labels: &scrape::Labels| !labels.values().any(|value| value == "unknown");
        let labels = |family: &Family| -> BTreeSet<scrape::Labels> {
            family.labels(mask).into_iter().filter(by_etcdctl).collect()
        };
        let (ours, real) = (labels(ours), labels(real));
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

/// Some of everything a client can ask one member.
fn work(server: &Server, etcdctl: &Path) {
    // After a hundred entries real etcd writes its members into a store of its own, and counts that.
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
    let ctl = server.etcdctl(etcdctl);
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
        // Refused. Also what asks real etcd whether it is ready may have been, on a busy machine.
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
        // Nobody, and this member, which is no learner.
        "member promote 5",
        "member promote b71f75320dc06a6c",
    ] {
        // Some are refused, which counts, too.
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
    let mut watch = ctl.command(["watch", "a", "--rev=5"]).spawn().unwrap();
    let events = "etcd_debugging_mvcc_events_total";
    let seen = wait::until(wait::PATIENCE, || {
        let seen = total(&scrape(&server.endpoint()), events) > 0.0;
        seen.then_some(())
    });
    watch.kill().unwrap();
    watch.wait().unwrap();
    assert!(seen.is_some(), "no event was sent");
    for path in [
        "/health",
        "/livez",
        "/readyz?verbose",
        "/readyz/non_learner",
    ] {
        assert_eq!(web::get(&server.endpoint(), path).status, 200);
    }
}

fn total(families: &Families, name: &str) -> f64 {
    families
        .get(name)
        .map_or(0.0, |family| family.samples.values().sum())
}

/// The numbers of a server that the same work must leave behind. Counts of durations are numbers, too.
fn numbers(families: &Families) -> BTreeMap<String, f64> {
    const WANTED: [&str; 28] = [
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
    for name in WANTED {
        let Some(family) = families.get(name) else {
            continue;
        };
        for ((sample, labels), value) in &family.samples {
            let told = labels.values().all(|value| value != "unknown");
            if !sample.ends_with("_bucket") && !sample.ends_with("_sum") && told {
                out.insert(format!("{sample}{labels:?}"), *value);
            }
        }
    }
    out
}

/// What was added to the numbers.
fn added(before: &Families, after: &Families) -> BTreeMap<String, f64> {
    let before = numbers(before);
    let mut after = numbers(after);
    for (name, value) in &mut after {
        *value -= before.get(name).copied().unwrap_or(0.0);
    }
    after
}

/// What a server tells once it has done what it does by itself after its start: it sets the cluster's version.
fn settled(server: &Server) -> Families {
    let look = || {
        let families = scrape(&server.endpoint());
        let set = numbers(&families)
            .into_iter()
            .filter(|(name, count)| name.contains("ClusterVersionSet") && *count > 0.0);
        // Applied and answered.
        (set.count() == 2).then_some(families)
    };
    wait::until(wait::PATIENCE, look).expect("the cluster has a version")
}

#[test]
fn a_member_tells_what_etcd_tells() {
    let real = need!(interop::etcd(Version::V37));
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let scrape_after_work = |program: &Path| {
        let server = Server::builder(program)
            .arg("--metrics=extensive")
            .start()
            .unwrap_or_else(|error| panic!("{error}"));
        let before = settled(&server);
        work(&server, &etcdctl);
        (before, scrape(&server.endpoint()))
    };
    let (ours, real) = (scrape_after_work(&own::etcd()), scrape_after_work(&real));
    let different = differences(&ours.1, &real.1, |_| true);
    assert!(different.is_empty(), "{different}");
    let (ours, real) = (added(&ours.0, &ours.1), added(&real.0, &real.1));
    let different: Vec<_> = ours
        .iter()
        .filter(|(name, value)| real.get(*name) != Some(value))
        .map(|(name, value)| (name, value, real.get(name)))
        .collect();
    assert!(
        ours.len() == real.len() && different.is_empty(),
        "{different:#?}"
    );
}

#[test]
fn durations_of_calls_are_told_only_if_asked_for() {
    let families = scrape(&Server::fresh(own::etcd()).endpoint());
    assert!(!families.contains_key("grpc_server_handling_seconds"));
    assert!(families.contains_key("grpc_server_handled_total"));
}

/// A cluster in which one member was away for so long that it is sent the database.
fn shaken(program: &Path) -> Vec<Families> {
    let few = ["--snapshot-count=10", "--snapshot-catchup-entries=5"];
    let mut cluster = Cluster::start(&[program, program, program], &few);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let leader = runtime.block_on(cluster.leader());
    let away = (leader + 1) % 3;
    cluster.servers[away].stop();
    runtime.block_on(async {
        let mut clients = Clients::new(&cluster.servers[leader].url());
        // The log is cut every hundred entries.
        for count in 0..250 {
            clients.put(&format!("k{count}"), "v").await.unwrap();
        }
    });
    cluster.servers[away].restart().unwrap();
    // The first round trips are told after five seconds.
    wait::until(wait::PATIENCE, || {
        let families = scrape(&cluster.servers[leader].endpoint());
        let sent = total(&families, "etcd_network_snapshot_send_success") > 0.0;
        let told = families.contains_key("etcd_network_peer_round_trip_time_seconds");
        (sent && told).then_some(())
    })
    .expect("a snapshot is sent and round trips are told");
    wait::until(wait::PATIENCE, || {
        let families = scrape(&cluster.servers[away].endpoint());
        let index = |name: &str| total(&families, &format!("etcd_server_proposals_{name}_total"));
        let told = families.contains_key("etcd_network_peer_round_trip_time_seconds");
        (told && index("applied") > 250.0).then_some(())
    })
    .expect("the member catches up");
    std::thread::sleep(Duration::from_millis(200));
    [leader, away]
        .map(|at| scrape(&cluster.servers[at].endpoint()))
        .into()
}

#[test]
fn members_tell_of_each_other_what_etcds_tell_and_dashboards_find_it() {
    let real = need!(interop::etcd(Version::V37));
    let (ours, real) = (shaken(&own::etcd()), shaken(&real));
    let network = |name: &str| {
        // How often a connection failed is a matter of luck.
        name.starts_with("etcd_network_")
            && !name.ends_with("peer_received_failures_total")
            && !name.ends_with("disconnected_peers_total")
            && !name.ends_with("peer_sent_failures_total")
    };
    for (ours, real) in ours.iter().zip(&real) {
        let different = differences(ours, real, network);
        assert!(different.is_empty(), "{different}");
    }
    for query in DASHBOARD {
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
        assert!(found, "nothing answers {query}");
    }
}

/// What upstream's dashboard and alerts select.
const DASHBOARD: [&str; 27] = [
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
