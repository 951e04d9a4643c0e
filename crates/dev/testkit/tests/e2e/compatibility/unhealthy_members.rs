//! Terms, indexes, TTLs and counters of members that lag, are cut off, or have a hung disk.
//!
//! The other comparisons mask these values, which differ between any two runs. Here, etcd and Stele
//! must both keep the same relations between them.

use std::path::Path;

use api::etcdserverpb as pb;
use testkit::inject::links::Cut;
use testkit::interop::{self, Version};
use testkit::raw::http::{self, Connection};
use testkit::{Builder, Cluster, Server, need, own, scrape};

use crate::faults::corruption::{clients, eventually, metric, put, status};

const FAILED: &str = "etcd_server_proposals_failed_total";
const HAS_LEADER: &str = "etcd_server_has_leader";

/// Plays a scenario with etcd, which proves its assertions right, and then with Stele.
async fn compare(scenario: impl AsyncFn(&Path)) {
    for binary in [need!(interop::etcd(Version::V37)), own::etcd()] {
        println!("with {}", binary.display());
        scenario(&binary).await;
    }
}

async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    eventually(async || condition().await.then_some(()).ok_or(what)).await;
}

/// Every term and index that a member reports.
#[derive(Debug, PartialEq)]
struct Report {
    /// In the status, in its header, and in the headers of a serializable read and a member list.
    terms: [u64; 4],
    /// The commit index in the status and in the metrics.
    committed: [u64; 2],
    /// The applied index in the status and in the metrics.
    applied: [u64; 2],
}

impl Report {
    async fn of(server: &Server) -> Self {
        let status = status(server).await;
        let read = pb::RangeRequest {
            key: "k".into(),
            serializable: true,
            ..Default::default()
        };
        let mut clients = clients(server);
        let read = clients.kv.range(read).await.unwrap().into_inner();
        let list = pb::MemberListRequest::default();
        let list = clients
            .cluster
            .member_list(list)
            .await
            .unwrap()
            .into_inner();
        let term = |header: Option<pb::ResponseHeader>| header.unwrap().raft_term;
        let gauge = |name| metric(server, &format!("etcd_server_proposals_{name}_total"));
        Self {
            terms: [
                status.raft_term,
                term(status.header),
                term(read.header),
                term(list.header),
            ],
            committed: [status.raft_index, gauge("committed")],
            applied: [status.raft_applied_index, gauge("applied")],
        }
    }

    /// Returns the report of an idle member whose last entry has this term and index.
    fn at(term: u64, index: u64) -> Self {
        Self {
            terms: [term; 4],
            committed: [index; 2],
            applied: [index; 2],
        }
    }
}

/// Waits until the members report one term and one index everywhere, and returns these.
async fn settle(servers: &[Server]) -> (u64, u64) {
    eventually(async || {
        let first = status(&servers[0]).await;
        let expected = Report::at(first.raft_term, first.raft_index);
        for server in servers {
            let report = Report::of(server).await;
            if report != expected {
                return Err(report);
            }
        }
        Ok((first.raft_term, first.raft_index))
    })
    .await
}

/// Starts a cluster in which member 0 leads, and returns it with the ID of member 2.
async fn start(binary: &Path, args: &[&str]) -> (Cluster, u64) {
    let cluster = Cluster::start_linked_with(&[binary; 3], args, Builder::syncs).await;
    cluster.move_leader(0).await;
    put(&mut clients(&cluster.servers[2]), "k", "v").await;
    let id = cluster.member_id(2).await;
    (cluster, id)
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_member_reports_the_term_and_index_of_its_data() {
    compare(async |binary| {
        let (cluster, id) = start(binary, &[]).await;
        let (healthy, lagging) = cluster.servers.split_at(2);
        // Heartbeats still pass, so the member learns of each new term.
        cluster.links().isolate(2, id, Cut::LargePackets);
        put(&mut clients(&healthy[0]), "k", &"v".repeat(20_000)).await;
        let (old_term, missed_index) = settle(healthy).await;
        until("a new term", async || {
            cluster
                .move_leader(usize::from(cluster.leader().await == 0))
                .await;
            settle(healthy).await.0 > old_term
        })
        .await;
        until("the member knows the new leader", async || {
            let leader = status(&healthy[0]).await.leader;
            leader != 0 && status(&lagging[0]).await.leader == leader
        })
        .await;

        let (term, index) = settle(lagging).await;
        assert!(term <= old_term && index < missed_index, "{term}, {index}");
        cluster.links().heal();
        let (term, index) = settle(&cluster.servers).await;
        assert!(term > old_term && index > missed_index, "{term}, {index}");
    })
    .await;
}

/// Returns the term in which a member has last campaigned, or 0.
fn last_campaign(server: &Server) -> u64 {
    let log = server.log();
    let term = log.rsplit_once("became candidate at term ");
    let digits = term.and_then(|(_, rest)| rest.split(|c: char| !c.is_ascii_digit()).next());
    digits.and_then(|digits| digits.parse().ok()).unwrap_or(0)
}

/// Returns the sum of the series of a metric that are labelled with member `id`.
fn metric_of_peer(server: &Server, name: &str, id: u64) -> f64 {
    let metrics = scrape::scrape(&server.endpoint());
    let samples = metrics.get(name).into_iter().flat_map(|it| &it.samples);
    let id = format!("{id:x}");
    let own = samples.filter(|((_, labels), _)| labels.values().any(|value| *value == id));
    own.map(|(_, value)| value).sum()
}

/// Checks that a member without a leader counts the writes that their clients give up.
async fn assert_counts_lost_writes(server: &Server) {
    let before = metric(server, FAILED);
    let tool = server.etcdctl(own::etcdctl());
    until("a write with a deadline has failed", async || {
        let write = || tool.run(["--command-timeout=1s", "put", "k", "lost"]);
        assert_ne!(tokio::task::block_in_place(write).code, 0);
        metric(server, FAILED) > before
    })
    .await;

    let before = metric(server, FAILED);
    let mut json = Connection::open(&server.endpoint());
    json.send(&http::request(
        "POST",
        "/v3/kv/put",
        "",
        br#"{"key":"aw=="}"#,
    ));
    until("a write without a deadline has failed", async || {
        assert_eq!(metric(server, "etcd_server_proposals_pending"), 0);
        metric(server, FAILED) > before
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn isolated_member_keeps_its_term_and_counts_failed_writes() {
    compare(async |binary| {
        // Without a pre-vote, the member begins a new term with each campaign.
        let (cluster, id) = start(binary, &["--pre-vote=false"]).await;
        let (healthy, isolated) = cluster.servers.split_at(2);
        settle(&cluster.servers).await;
        let earlier = last_campaign(&isolated[0]);
        cluster.links().isolate(2, id, Cut::Reset);
        until("a campaign without a result", async || {
            last_campaign(&isolated[0]) > earlier && metric(&isolated[0], HAS_LEADER) == 0
        })
        .await;
        until("no proposal is pending", async || {
            metric(&isolated[0], "etcd_server_proposals_pending") == 0
        })
        .await;
        assert_counts_lost_writes(&isolated[0]).await;
        assert!(settle(isolated).await.0 < last_campaign(&isolated[0]));

        // etcd's alert for a member that is down needs this counter to keep rising.
        let count = |name| {
            healthy
                .iter()
                .map(|it| metric_of_peer(it, name, id))
                .sum::<f64>()
        };
        let unsent = || count("etcd_network_peer_sent_failures_total");
        let before = unsent();
        until("further messages are lost", async || unsent() > before).await;
        assert!(count("etcd_network_peer_received_failures_total") < 1.0);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_return_of_a_flapping_link_counts_as_a_leader_change() {
    compare(async |binary| {
        let (cluster, id) = start(binary, &[]).await;
        let member = &cluster.servers[2];
        let changes = || metric(member, "etcd_server_leader_changes_seen_total");
        for _ in 0..2 {
            cluster.links().isolate(2, id, Cut::Stall);
            until("no leader", async || metric(member, HAS_LEADER) == 0).await;
            let before = changes();
            cluster.links().heal();
            until("the return counts", async || changes() > before).await;
            settle(&cluster.servers).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commit_index_stops_with_the_wal() {
    compare(async |binary| {
        let (cluster, _) = start(binary, &[]).await;
        let [healthy, hung] = [0, 2].map(|at| &cluster.servers[at]);
        hung.syncs().hang(".wal");
        eventually(async || {
            put(&mut clients(healthy), "k", "v").await;
            let report = Report::of(hung).await;
            let applied = report.applied[0];
            let is_behind = applied + 10 < status(healthy).await.raft_index;
            let has_stopped = report.committed.iter().all(|index| *index <= applied);
            (is_behind && has_stopped).then_some(()).ok_or(report)
        })
        .await;
        hung.syncs().clear();
        settle(&cluster.servers).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_that_cannot_be_revoked_has_a_negative_ttl() {
    compare(async |binary| {
        let server = Server::builder(binary).syncs().start().unwrap();
        let mut clients = clients(&server);
        eventually(async || {
            let (ttl, granted_ttl, _) = clients.time_to_live(1).await.unwrap();
            // On a slow machine, the lease can be gone before the WAL hangs.
            if granted_ttl == 0 {
                server.syncs().clear();
                clients.grant(1, 2).await.unwrap();
                server.syncs().hang(".wal");
            }
            (granted_ttl > 0 && ttl < 0).then_some(()).ok_or(ttl)
        })
        .await;
    })
    .await;
}
