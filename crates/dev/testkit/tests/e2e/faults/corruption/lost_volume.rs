//! Members that restart under their old ID with an empty data directory.

use std::path::PathBuf;

use testkit::interop::{self, Version};
use testkit::{Cluster, Server, need, own};

use super::{clients, errors_until, eventually, put, value};

/// Kills a member, deletes its data and configures it to join, as Helm charts do.
fn wipe(server: &mut Server) {
    server.kill();
    std::fs::remove_dir_all(server.data_dir()).unwrap();
    server.add_arg("--initial-cluster-state=existing");
}

/// Returns a cluster in which only member 0 has the key `acknowledged`, and is down. Member 1 lags
/// and runs. Member 2 is wiped and down.
async fn with_the_only_copy_down(lagging: PathBuf) -> Cluster {
    let mut cluster = Cluster::start(&[own::etcd(), lagging, own::etcd()], &[]);
    cluster.move_leader(0).await;
    // The lagging member must have stored that the others have started.
    value(&cluster.servers[1], "k").await;
    cluster.servers[1].stop();
    put(&mut clients(&cluster.servers[0]), "acknowledged", "yes").await;
    cluster.servers[0].kill();
    wipe(&mut cluster.servers[2]);
    cluster.servers[1].respawn();
    await_campaigns(&cluster.servers[1], 1).await;
    cluster
}

/// Waits until a member has started `count` more pre-votes.
pub(super) async fn await_campaigns(server: &Server, count: usize) {
    let campaigns = || server.log().matches("sent MsgPreVote request").count() / 2;
    let wanted = campaigns() + count;
    eventually(async || (campaigns() >= wanted).then_some(()).ok_or("no campaign")).await;
}

async fn elects_no_lagging_member(lagging: PathBuf) {
    let mut cluster = with_the_only_copy_down(lagging).await;
    // The second start is an ordinary restart.
    for _ in 0..2 {
        cluster.servers[2].kill();
        cluster.servers[2].respawn();
        cluster.servers[2].wait_for_log("--integrity-report-only lets it vote");
        await_campaigns(&cluster.servers[1], 2).await;
    }
    cluster.servers[0].restart().unwrap();
    for server in &cluster.servers {
        assert_eq!(value(server, "acknowledged").await.as_deref(), Some("yes"));
    }
    errors_until(&cluster.servers[2], <[String]>::is_empty).await;
    cluster.servers[0].kill();
    put(&mut clients(&cluster.servers[2]), "with-its-vote", "yes").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_member_elects_no_lagging_member() {
    elects_no_lagging_member(own::etcd()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_member_elects_no_lagging_etcd_member() {
    elects_no_lagging_member(need!(interop::etcd(Version::V37))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn report_only_lets_a_wiped_member_restore_the_quorum() {
    let mut cluster = with_the_only_copy_down(own::etcd()).await;
    cluster.servers[2].add_arg("--integrity-report-only");
    cluster.servers[2].restart().unwrap();
    put(&mut clients(&cluster.servers[2]), "k", "v").await;
}

/// Wipes the last member of a cluster whose other members keep running.
async fn recovers_by_itself(others: &[PathBuf]) {
    let last = others.len();
    let mut cluster = Cluster::start(&[others, &[own::etcd()]].concat(), &[]);
    cluster.move_leader(0).await;
    put(&mut clients(&cluster.servers[0]), "k", "before").await;
    wipe(&mut cluster.servers[last]);
    cluster.servers[last].restart().unwrap();
    let wiped = &cluster.servers[last];
    wiped.wait_for_log("caught up with the leader's log; voting again");
    assert_eq!(value(wiped, "k").await.as_deref(), Some("before"));
    put(&mut clients(wiped), "k", "after").await;
    cluster.assert_same_history().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_member_catches_up_with_a_running_cluster() {
    recovers_by_itself(&[own::etcd(), own::etcd()]).await;
    let etcd = need!(interop::etcd(Version::V37));
    recovers_by_itself(&[etcd.clone(), etcd]).await;
}

/// The volume may only have failed to mount, and would later elect a leader without the newer writes.
#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_one_of_two_voters_votes_only_when_the_operator_says_so() {
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd()], &[]);
    put(&mut clients(&cluster.servers[0]), "k", "before").await;
    wipe(&mut cluster.servers[1]);
    cluster.servers[1].respawn();
    cluster.servers[1].wait_for_log("--integrity-report-only lets it vote");
    await_campaigns(&cluster.servers[0], 1).await;
    assert!(!cluster.servers[1].log().contains("voting again"));
    cluster.servers[1].add_arg("--integrity-report-only");
    cluster.servers[1].restart().unwrap();
    let restored = value(&cluster.servers[1], "k").await;
    assert_eq!(restored.as_deref(), Some("before"));
}

/// The two running members of three are a quorum only with its vote.
#[tokio::test(flavor = "multi_thread")]
async fn a_newly_added_member_votes_at_once() {
    let two = [own::etcd(), own::etcd()];
    let mut cluster = Cluster::start(&two, &["--strict-reconfig-check=false"]);
    cluster.move_leader(0).await;
    cluster.add(0, &own::etcd(), false).await;
    cluster.servers[2].wait_for_log("starting local member");
    // The follower must know that the addition is committed.
    put(&mut clients(&cluster.servers[1]), "k", "before").await;
    cluster.servers[0].kill();
    let added = &cluster.servers[2];
    put(&mut clients(added), "k", "after").await;
    assert!(!added.log().contains("voting again"));
}
