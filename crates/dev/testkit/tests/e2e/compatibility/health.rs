//! `/health`, `/livez` and `/readyz` respond byte for byte like etcd 3.7.3: when healthy, with
//! alarms, on a learner and without a leader.

use std::path::{Path, PathBuf};
use std::time::Duration;

use api::etcdserverpb::{AlarmRequest, AlarmType, alarm_request::AlarmAction};
use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::{Cluster, Server, need, own, wait, web};

/// Sends a request and returns what monitoring tools use: status, some headers and the body. The
/// body lines are sorted, because checks run in any order.
fn probe(server: &Server, method: &str, path: &str) -> String {
    let response = web::send(&server.endpoint(), method, path, &[]);
    let headers = ["content-type", "x-content-type-options", "allow"];
    let headers = headers.map(|name| response.header(name).unwrap_or_default().to_owned());
    let text = response.text();
    let mut lines: Vec<&str> = text.split('\n').collect();
    lines.sort_unstable();
    format!("{method} {path}: {} {headers:?} {lines:?}", response.status)
}

fn probe_all(server: &Server) -> Vec<String> {
    let mut responses = Vec::new();
    for path in [
        "/health",
        "/health?serializable=true",
        "/health?serializable=TRUE",
        "/health?exclude=NOSPACE",
        "/health?exclude=CORRUPT",
        "/health?exclude=NOSPACE&exclude=CORRUPT",
        "/health?exclude=&exclude=NOSPACE,CORRUPT",
        "/health?exclude=nospace&serializable=true",
        "/health/",
        "/livez",
        "/livez?verbose",
        "/livez?verbose=false",
        "/livez/serializable_read",
        "/livez/serializable_read?verbose",
        "/livez/linearizable_read",
        "/livez/",
        "/livez?exclude=serializable_read",
        "/livez?exclude=serializable_read&verbose",
        "/livez?exclude=nothing&verbose",
        "/readyz",
        "/readyz?verbose",
        "/readyz/data_corruption",
        "/readyz/data_corruption?verbose",
        "/readyz/serializable_read",
        "/readyz/linearizable_read",
        "/readyz/non_learner",
        "/readyz/nothing",
        "/readyz?exclude=data_corruption",
        "/readyz?exclude=data_corruption&exclude=linearizable_read&verbose",
        "/readyz?exclude=data_corruption&exclude=linearizable_read&exclude=non_learner&exclude=serializable_read",
        "/readyz?exclude=non_learner,linearizable_read&verbose",
        "/readyz/non_learner?exclude=non_learner&verbose",
    ] {
        responses.push(probe(server, "GET", path));
    }
    for path in [
        "/health",
        "/livez",
        "/readyz?verbose",
        "/readyz/non_learner",
    ] {
        for method in ["POST", "PUT"] {
            responses.push(probe(server, method, path));
        }
    }
    responses
}

/// Runs `state` with Stele and with etcd, and asserts equal responses.
fn assert_same(state: impl Fn(&Path) -> Vec<String> + Sync) {
    let real: PathBuf = need!(interop::etcd(Version::V37));
    let (ours, real) = std::thread::scope(|scope| {
        let ours = scope.spawn(|| state(&own::etcd()));
        let real = scope.spawn(|| state(&real));
        (ours.join(), real.join())
    });
    let ours = ours.expect("the Stele run succeeds");
    let real = real.expect("the etcd run succeeds");
    let different: Vec<_> = ours.iter().zip(&real).filter(|(a, b)| a != b).collect();
    assert!(
        ours.len() == real.len() && different.is_empty(),
        "{different:#?}"
    );
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
}

fn raise(server: &Server, alarm: AlarmType) {
    alarm_action(server, AlarmAction::Activate, alarm);
}

fn alarm_action(server: &Server, action: AlarmAction, alarm: AlarmType) {
    runtime().block_on(async {
        let request = AlarmRequest {
            action: action as i32,
            member_id: 0,
            alarm: alarm as i32,
        };
        let mut clients = Clients::new(&server.url());
        clients.maintenance.alarm(request).await.unwrap();
    });
}

#[test]
fn healthy_member_matches_etcd() {
    assert_same(|binary| probe_all(&Server::fresh(binary)));
}

#[test]
fn member_with_alarms_matches_etcd() {
    assert_same(|binary| {
        let server = Server::fresh(binary);
        raise(&server, AlarmType::Nospace);
        let mut responses = probe_all(&server);
        // With two active alarms, etcd reports either one.
        alarm_action(&server, AlarmAction::Deactivate, AlarmType::Nospace);
        raise(&server, AlarmType::Corrupt);
        responses.extend(probe_all(&server));
        responses
    });
}

#[test]
fn learner_matches_etcd() {
    assert_same(|binary| {
        let mut cluster = Cluster::start(&[binary], &[]);
        runtime().block_on(cluster.join(0, binary, true));
        let learner = &cluster.servers[1];
        wait::until(wait::TIMEOUT, || {
            let response = web::try_send(&learner.endpoint(), "GET", "/health", &[]);
            response
                .is_ok_and(|response| response.status == 200)
                .then_some(())
        })
        .expect("a learner is healthy");
        probe_all(learner)
    });
}

/// A check that needs quorum waits for the request timeout, seven seconds by default.
#[test]
fn member_without_leader_matches_etcd() {
    assert_same(|binary| {
        let mut cluster = Cluster::start(&[binary, binary], &[]);
        wait::until(wait::TIMEOUT, || {
            let response = web::get(&cluster.servers[0].endpoint(), "/version");
            let text = response.text();
            text.contains(r#""storage":"3.7.0""#).then_some(())
        })
        .expect("the cluster has a version");
        cluster.servers[1].kill();
        let survivor = &cluster.servers[0];
        wait::until(wait::TIMEOUT, || {
            std::thread::sleep(Duration::from_millis(100));
            let response = web::get(&survivor.endpoint(), "/health");
            response.text().contains("RAFT NO LEADER").then_some(())
        })
        .expect("the missing leader is reported");
        [
            "/health",
            "/health?serializable=true",
            "/livez?verbose",
            "/readyz?exclude=linearizable_read&verbose",
            "/readyz?verbose",
            "/version",
        ]
        .map(|path| probe(survivor, "GET", path))
        .into()
    });
}

#[test]
fn a_learner_can_be_defragmented() {
    let ours = own::etcd();
    let mut cluster = Cluster::start(&[&ours], &[]);
    runtime().block_on(async {
        cluster.join(0, &ours, true).await;
        let mut clients = Clients::new(&cluster.servers[1].url());
        let request = api::etcdserverpb::DefragmentRequest {};
        clients.maintenance.defragment(request).await.unwrap();
    });
}

/// A probe during a rolling restart must not report a fault that no client would see.
#[test]
fn restarted_follower_is_ready_from_first_response() {
    let ours = own::etcd();
    let mut cluster = Cluster::start(&[&ours, &ours, &ours], &[]);
    let leader = runtime().block_on(cluster.leader());
    let follower = &mut cluster.servers[(leader + 1) % 3];
    for _ in 0..3 {
        follower.stop();
        follower.respawn();
        let endpoint = follower.endpoint();
        let first = wait::until(wait::TIMEOUT, || {
            web::try_send(&endpoint, "GET", "/readyz?verbose", &[]).ok()
        })
        .expect("its port opens");
        assert_eq!(first.status, 200, "{}", first.text());
        assert!(
            !follower.log().contains("leader changed"),
            "{}",
            follower.log()
        );
    }
}
