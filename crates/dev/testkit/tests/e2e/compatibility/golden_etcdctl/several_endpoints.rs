//! Commands that address several endpoints one by one.

use testkit::cluster::Cluster;
use testkit::etcdctl::Etcdctl;
use testkit::ports::Port;
use testkit::proxy::{Kind, Proxy};
use testkit::{Server, own, wait};

#[test]
fn endpoint_lists_are_trimmed() {
    let server = Server::fresh(own::etcd());
    let list = format!(" {0}, {0} ,", server.url());
    let client = Etcdctl::new(own::etcdctl(), &list);
    for line in ["endpoint health", "endpoint status", "defrag"] {
        let out = client.run(line.split(' ')).ok();
        assert_eq!(out.lines().count(), 2, "{line}: {out}");
    }
    for kind in [Kind::Gateway, Kind::Grpc] {
        let proxy = Proxy::start(&own::etcd(), kind, std::slice::from_ref(&list), &[]);
        proxy.etcdctl(&own::etcdctl()).ok(&["put", "a", "1"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_with_a_user_continue_past_a_dead_member_and_a_learner() {
    let mut cluster = Cluster::start(&[own::etcd()], &["--bcrypt-cost=4"]);
    cluster.join(0, &own::etcd(), true).await;
    let leader = format!("{:x}", cluster.member_id(0).await);
    let [voter, learner] = [0, 1].map(|at| cluster.servers[at].endpoint());
    let admin = cluster.servers[0].etcdctl(own::etcdctl());
    admin.ok(&["user", "add", "root:pw"]);
    admin.ok(&["auth", "enable"]);
    let login = "--user=root:pw";
    let both = Etcdctl::new(own::etcdctl(), format!("{learner},{voter}"));
    let has_status = || (both.run([login, "endpoint", "status"]).code == 0).then_some(());
    wait::until(wait::TIMEOUT, has_status).expect("the learner accepts a voter's token");

    let port = Port::reserve();
    let dead = format!("127.0.0.1:{}", port.number());
    let client = Etcdctl::new(own::etcdctl(), format!("{dead},{learner},{voter}"));
    let lines: [(&[&str], &str, i32); 4] = [
        (&["endpoint", "status"], &voter, 1),
        (&["endpoint", "hashkv"], &voter, 1),
        (&["defrag"], &voter, 1),
        (&["move-leader", &leader], "Leadership transferred", 0),
    ];
    std::thread::scope(|scope| {
        for (line, want, code) in lines {
            let client = &client;
            let dead = &dead;
            scope.spawn(move || {
                // The live members must respond within the timeouts on a busy machine, too.
                let flags = [login, "--dial-timeout=5s", "--command-timeout=60s"];
                let output = client.run(flags.iter().chain(line));
                let out = output.out();
                let err = output.err();
                assert!(out.contains(want), "{line:?}: {out}{err}");
                let reports = |line: &str| line.starts_with("Failed") && line.contains(dead);
                assert!(err.lines().any(reports), "{line:?}: {err}");
                assert_eq!(output.code, code, "{line:?}: {err}");
            });
        }
    });
}
