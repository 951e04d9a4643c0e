//! Rolling upgrade from an earlier Stele release, with `--auto-join` and backups.

use std::time::Duration;

use rustix::process::Signal;
use testkit::checked::{CheckedLoad, Config, read_keys};
use testkit::grpc::Clients;
use testkit::{Cluster, cache, own};

use super::{LogCounts, replace, wait_for_voter};
use crate::backups::{Backup, back_up};

const RESPONSES_PER_STEP: u64 = 300;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier release: just upgrade-test DIR"]
async fn keeps_writes_replacements_and_backups() {
    let dir = std::env::var_os("STELE_EARLIER_RELEASE").expect("STELE_EARLIER_RELEASE is set");
    let earlier = cache::workspace().join(dir).join("etcd");
    let backup = Backup::directory();
    // As in the production checklist of 0.1.2, the members have no choice of encryption.
    let [url, interval] = backup.undecided_flags();
    let args = [
        &url,
        &interval,
        "--auto-join",
        // A replacement then needs a snapshot from the leader.
        "--snapshot-count=100",
        "--snapshot-catchup-entries=20",
    ];
    let mut cluster = Cluster::start(&[&earlier; 3], &args);
    back_up(&cluster.servers[0], &[]);
    let config = Config {
        pause: Duration::from_millis(100),
        resumes_from_headers: false,
        ..Config::default()
    };
    let load = CheckedLoad::start(&cluster, config.clone()).await;
    let mut logs = LogCounts::default();
    let mut revisions = Vec::new();
    let mut checkpoint = async |cluster: &Cluster, step: &str| {
        load.wait_for_responses(RESPONSES_PER_STEP).await;
        cluster.assert_same_history().await;
        let status = back_up(&cluster.servers[0], &[]);
        println!("{step}: {status}");
        revisions.push(status["revision"].as_i64().unwrap());
    };
    checkpoint(&cluster, "before the upgrade").await;
    // The replacements: a new member under an old leader, an old one under a new leader, and one
    // after the upgrade.
    for (upgraded, leader, wiped) in [(0, 1, 0), (1, 0, 2), (2, 2, 1)] {
        let server = &mut cluster.servers[upgraded];
        logs.stop(server, Signal::TERM);
        server.respawn_as(own::etcd());
        wait_for_voter(server).await;
        checkpoint(&cluster, &format!("upgraded member {upgraded}")).await;

        cluster.move_leader(leader).await;
        let id = cluster.member_id(wiped).await;
        logs.stop(&mut cluster.servers[wiped], Signal::KILL);
        // Only a joiner of the Stele release in `DIR` accepts clients while it is a learner.
        let is_earlier = cluster.servers[wiped].binary() == earlier;
        load.allow_learner(is_earlier.then_some(wiped));
        replace(&mut cluster, wiped).await;
        assert_ne!(cluster.member_id(wiped).await, id);
        checkpoint(&cluster, &format!("replaced member {wiped}")).await;
        load.allow_learner(None);
    }
    let report = load.stop().await;
    logs.finish(cluster);
    report.assert_valid();

    print!("{}", backup.run("verify", &[]).ok());
    let list = backup.json("list", &[]);
    assert_eq!(list["histories"].as_array().unwrap().len(), 1, "{list}");
    for revision in revisions {
        let flag = format!("--to-revision={revision}");
        let server = backup.serve(&[&flag], &own::etcdutl(), &own::etcd());
        let found = read_keys(&mut Clients::new(&server.url()), &config.prefix, revision).await;
        assert_eq!(found.unwrap(), report.keys_at(revision), "{revision}");
        println!("restored revision {revision}");
    }
}
