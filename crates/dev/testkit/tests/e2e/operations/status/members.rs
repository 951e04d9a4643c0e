//! Members that are absent, cut off or slow, and the loss of the quorum.

use std::time::Duration;

use testkit::grpc::Clients;
use testkit::inject::links::{Cut, Shape};
use testkit::{Builder, Cluster, Version, interop, need, own};
use tokio::task::{JoinSet, block_in_place};

use super::{FLAGS, Operator, contains, names_of, start, three};
use crate::operations::console::MutualTls;
use crate::operations::{enable_auth, json};

/// Starts clients that write until the result is dropped.
fn writers(url: &str, count: usize, bytes: usize, pause: Duration) -> JoinSet<()> {
    let mut writers = JoinSet::new();
    for _ in 0..count {
        let mut clients = Clients::new(url);
        let value = "v".repeat(bytes);
        writers.spawn(async move {
            loop {
                // Writes fail during the faults.
                let _ = clients.put("/busy/key", &value).await;
                tokio::time::sleep(pause).await;
            }
        });
    }
    writers
}

#[tokio::test(flavor = "multi_thread")]
async fn a_healthy_cluster_has_no_finding_and_gets_no_entry() {
    let mut cluster = start(&three(), &["--election-timeout=3000"]);
    let operator = Operator::at(&cluster.servers[0]);
    operator.sees(&[]);
    let raft_state = || {
        let status = &json(&operator.etcdctl, &["endpoint", "status"])[0]["Status"];
        (status["raftIndex"].clone(), status["raftTerm"].clone())
    };
    // The members also write after their start, and after an election.
    let is_unchanged = || {
        let before = raft_state();
        let output = operator.run(&["status"]);
        (output.code == 0 && raft_state() == before).then(|| output.out())
    };
    let printed = testkit::wait::until(testkit::wait::TIMEOUT, is_unchanged).unwrap();
    assert!(printed.starts_with("Healthy: 3 of 3 voters"), "{printed}");
    assert!(printed.contains("\nm3  ") && printed.contains("Not checked: whether the disks"));

    let _load = writers(&cluster.servers[1].url(), 4, 100, Duration::from_millis(10));
    for server in &mut cluster.servers {
        server.stop();
        server.restart().unwrap();
    }
    operator.wait_for("no finding under load", |status| {
        names_of(status).is_empty() && status["load"]["requests"].as_u64() > Some(0)
    });
}

#[test]
fn absent_members_and_a_lost_quorum_beside_etcd() {
    let etcd = need!(interop::etcd(Version::V37));
    let mut cluster = start(&[etcd, own::etcd(), own::etcd()], &[]);
    let operator = Operator::at(&cluster.servers[0]);
    operator.sees(&["migration_unfinished"]);

    cluster.servers[1].kill();
    operator.finds("member_down", &["m2"], "One more failure loses the quorum");
    cluster.servers[2].pause();
    operator.finds(
        "quorum_lost",
        &["m2", "m3"],
        "m2 is down and m3 is hung or starting",
    );
    Operator::at(&cluster.servers[2]).sees(&["no_response"]);

    cluster.servers[2].resume();
    let replacement = &operator.finds("member_down", &["m2"], "member add")["otherwise"];
    operator.wait_for("a new member", |status| {
        // Members reject changes for five seconds after they have connected.
        let is_done = names_of(status).contains(&"member_unstarted");
        if !is_done {
            let mut step = replacement.clone();
            step["command"] = step["command"].as_str().unwrap().replace(" &&", "").into();
            operator.paste(&step);
        }
        is_done
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn cut_distant_and_thin_links() {
    // The expected findings depend on who leads, so a busy machine must not cause an election.
    let cluster = Cluster::start_linked(
        &three(),
        &[&FLAGS[..], &["--election-timeout=5000"]].concat(),
    )
    .await;
    for index in 0..3 {
        cluster
            .links()
            .identify(index, cluster.member_id(index).await);
    }
    let id = cluster.member_id(2).await;
    cluster.move_leader(0).await;
    let operator = Operator::at(&cluster.servers[2]);
    let finds = |name| block_in_place(|| operator.finds(name, &["m3"], ""));
    cluster.links().isolate(2, id, Cut::Reset);
    finds("member_cut_off");
    cluster.links().heal();

    cluster.move_leader(0).await;
    let other = cluster.member_id(1).await;
    cluster
        .links()
        .set_cuts([(Some(id), 1, Cut::Reset), (Some(other), 2, Cut::Reset)]);
    block_in_place(|| operator.finds("link_down", &["m2", "m3"], ""));
    cluster.links().heal();

    let set_shape = |bytes_per_second, millis| {
        let round_trip = Duration::from_millis(millis);
        for other in 0..2 {
            cluster.links().set_pair_shape(
                [other, 2],
                Shape {
                    bytes_per_second,
                    round_trip,
                },
            );
        }
    };
    set_shape(0, 400);
    finds("slow_link");
    set_shape(100_000, 0);
    // With many writers and long pauses, the rate hardly depends on the speed of the machine.
    let load = writers(
        &cluster.servers[0].url(),
        20,
        5000,
        Duration::from_millis(400),
    );
    finds("member_lagging");
    drop(load);
    set_shape(0, 0);
    block_in_place(|| operator.sees(&[]));
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_and_hanging_disks() {
    let cluster = Cluster::start_with(&three(), &["--election-timeout=3000"], Builder::syncs);
    cluster.move_leader(0).await;
    let operator = Operator::at(&cluster.servers[1]);
    let _load = writers(&cluster.servers[0].url(), 1, 1, Duration::from_millis(20));
    // On a busy machine, the other disks may be slow too.
    let about = |name: &str, title: &str| {
        let is_it = |it: &&serde_json::Value| it["name"] == name && contains(&it["title"], title);
        let find =
            |status: &serde_json::Value| status["findings"].as_array()?.iter().find(is_it).cloned();
        find(&block_in_place(|| {
            operator.wait_for(name, |status| find(status).is_some())
        }))
        .unwrap()
    };
    cluster.servers[0]
        .syncs()
        .delay("wal", Duration::from_millis(150));
    // The command is empty once another member leads, and while no other one is fit to.
    let has_moved = || {
        let slow = about("slow_disk", "m1");
        (slow["command"] == "" || operator.paste(&slow).code == 0).then_some(())
    };
    testkit::wait::until(testkit::wait::TIMEOUT, has_moved).unwrap();
    cluster.servers[0].syncs().clear();

    cluster.servers[2].syncs().hang("wal");
    about("member_stuck", "m3 is stuck: its disk hangs");
    for server in &cluster.servers {
        server.syncs().hang("wal");
    }
    operator.wait_for("writes_stalled", |status| {
        names_of(status).contains(&"writes_stalled")
    });
    for server in &cluster.servers {
        server.syncs().clear();
    }
    operator.wait_for("the end of the stall", |status| {
        names_of(status).iter().all(|name| *name == "slow_disk")
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flapping_leader() {
    let mut cluster = start(&three(), &[]);
    let operator = Operator::at(&cluster.servers[0]);
    let elections = |cluster: &Cluster| {
        let metrics = testkit::web::get(&cluster.servers[0].endpoint(), "/metrics").text();
        let count = metrics
            .lines()
            .find_map(|line| line.strip_prefix("stele_recent_elections "));
        count.unwrap().parse::<usize>().unwrap()
    };
    for round in 0..200 {
        if elections(&cluster) >= 4 {
            break;
        }
        cluster.move_leader(round % 2).await;
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    operator.wait_for("flapping", |status| {
        names_of(status).contains(&"leader_flapping")
    });
    // The finding would also end after 30 seconds.
    for server in &mut cluster.servers {
        server.stop();
        server.restart().unwrap();
    }
    operator.sees(&[]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_floods_a_member() {
    let cluster = start(&[own::etcd()], &[]);
    let url = cluster.servers[0].url();
    Clients::new(&url)
        .put("/large/key", &"v".repeat(1_000_000))
        .await
        .unwrap();
    let mut readers = JoinSet::new();
    for _ in 0..64 {
        let mut clients = Clients::new(&url);
        readers.spawn(async move {
            let request = api::etcdserverpb::RangeRequest {
                key: "/large/key".into(),
                ..Default::default()
            };
            loop {
                // Reads can time out under the flood.
                let _ = clients.kv.range(request.clone()).await;
            }
        });
    }
    let mut operator = Operator::at(&cluster.servers[0]);
    operator.flags.push("--command-timeout=30s".into());
    let flood = block_in_place(|| operator.finds("flood", &["m1"], "on /large/"));
    assert!(contains(&flood["title"], "127.0.0.1"), "{flood}");
    block_in_place(|| operator.reads(&flood, "/large/"));
    readers.shutdown().await;
    operator.sees(&["single_member"]);
}

#[test]
fn with_tls_and_passwords_it_needs_neither_root_nor_a_quorum() {
    let tls = MutualTls::new();
    let args = [
        &FLAGS[..],
        &tls.server_flags(),
        &["--quota-backend-bytes=2000000"],
    ]
    .concat();
    let mut cluster = Cluster::start_with(&three(), &args, Builder::secure_clients);
    let url = cluster.servers[0].url();
    let etcdctl = tls.etcdctl(&url);
    let value = "x".repeat(100_000);
    // The certificate's name is that of the user ann.
    enable_auth(&etcdctl);
    let is_full = || {
        etcdctl
            .run(["put", "/app/payroll", &value])
            .err()
            .contains("space exceeded")
    };
    testkit::wait::until(testkit::wait::TIMEOUT, || is_full().then_some(())).unwrap();
    let mut operator = Operator::at(&cluster.servers[0]);
    operator.flags = tls.client.client_flags().to_vec();
    operator.flags.push(format!("--cacert={}", tls.ca));
    let status = operator.wait_for("advice for root", |status| {
        names_of(status) == ["no_space"] && contains(&status["findings"], "with the root role")
    });
    assert!(
        !contains(&status, "payroll") && contains(&status["unchecked"], "root"),
        "{status}"
    );

    // The printed commands have the flags, and work despite the variable.
    operator.etcdctl.endpoint = None;
    operator.etcdctl.env.push(("ETCDCTL_ENDPOINTS".into(), url));
    operator.flags.push("--user=root:secret".into());
    operator.wait_for("the key", |status| contains(status, "/app/payroll"));
    operator
        .etcdctl
        .env
        .push(("ETCDCTL_PASSWORD".into(), "secret".into()));
    *operator.flags.last_mut().unwrap() = "--user=root".into();
    operator.repairs("no_space");

    // The login fails, but the certificate is enough for the member list.
    cluster.servers[1].kill();
    cluster.servers[2].kill();
    operator.finds("quorum_lost", &["m2", "m3"], "m2 is down");
}

#[test]
fn without_a_login_it_speaks_only_for_the_given_endpoints() {
    let mut cluster = start(&three(), &["--election-timeout=3000"]);
    let mut operator = Operator::at(&cluster.servers[0]);
    enable_auth(&operator.etcdctl);
    operator.flags.push("--user=root:secret".into());
    cluster.servers[1].kill();
    cluster.servers[2].kill();
    let status = operator.sees(&["no_leader"]);
    assert!(contains(&status["unchecked"], "login"), "{status}");
    assert!(contains(&status["summary"], "not be asked"), "{status}");
    let urls: Vec<_> = cluster.servers.iter().map(testkit::Server::url).collect();
    operator.etcdctl.endpoint = Some(urls.join(","));
    operator.sees(&["quorum_lost"]);
}
