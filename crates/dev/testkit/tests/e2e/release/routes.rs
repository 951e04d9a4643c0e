//! The released HTTP routes still exist. The `manual` crate checks all interfaces that have a table.

use testkit::{cache, own, web};

use crate::auto_join::Site;

/// Other tests check what the routes do. A route may go only if the changelog names it.
const CLIENT_ROUTES: &[&str] = &[
    "/console/",
    "/console/api/session",
    "/debug/pprof/",
    "/debug/requests",
    "/debug/vars",
    "/health",
    "/livez",
    "/livez/serializable_read",
    "/metrics",
    "/readyz",
    "/readyz/data_corruption",
    "/readyz/linearizable_read",
    "/readyz/non_learner",
    "/readyz/serializable_read",
    "/v3/kv/range",
    "/v3beta/kv/range",
    "/version",
];
const PEER_ROUTES: &[&str] = &[
    "/downgrade/enabled",
    "/leases",
    "/leases/batch",
    "/leases/internal",
    "/members",
    "/members/auto-join",
    "/members/auto-join/request",
    "/members/backup",
    "/members/digests",
    "/members/given-up",
    "/members/hashkv",
    "/members/promote/1",
    "/members/records/0",
    "/members/space",
    "/members/top",
    "/members/vitals",
    "/raft",
    "/raft/probing",
    "/raft/snapshot",
    "/raft/stream/message/1",
    "/version",
];

#[test]
fn released_routes_are_served() {
    const NOT_FOUND: u16 = 404;
    let flags = [
        "--auto-join",
        "--enable-console",
        "--enable-pprof",
        "--log-level=debug",
    ];
    let mut server = Site::new(1, "http").spawn_as(&own::etcd(), 0, &flags);
    server.wait_ready().unwrap();
    let ports = [
        (server.endpoint(), CLIENT_ROUTES),
        (server.peer_endpoint(), PEER_ROUTES),
    ];
    let changelog = std::fs::read_to_string(cache::workspace().join("CHANGELOG.md")).unwrap();
    let newest = changelog.split("\n## ").nth(1).unwrap();
    let is_named = |path: &str| newest.contains(&format!("`{path}`"));
    for (endpoint, routes) in ports {
        // A route that needs another method or a header rejects the request with another status.
        let is_missing = |path: &str| web::get(&endpoint, path).status == NOT_FOUND;
        assert!(is_missing("/members/no-such-route"));
        let missing = routes.iter().filter(|path| is_missing(path));
        let unnamed: Vec<_> = missing.filter(|path| !is_named(path)).collect();
        assert!(unnamed.is_empty(), "{unnamed:?}");
    }
}
